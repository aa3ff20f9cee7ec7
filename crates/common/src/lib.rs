//! Types that the broker shares with the security, controller and coordinator crates.
//! The operator also uses `memory_limit`.
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests drive the code with real clocks and tasks")
)]

#[expect(clippy::disallowed_methods, reason = "the clocks")]
pub mod clock;
pub mod fault_injection;
#[expect(clippy::disallowed_methods, reason = "reads the cgroup's files")]
pub mod memory_limit;
pub mod peer;
pub mod placement;
mod random;
pub mod transaction;

pub use random::random_uuid;
