//! Fault injection for tests, including simulated power loss. Other crates enable it with the `testing`
//! feature.

#[cfg(any(test, feature = "testing"))]
mod crash;
#[cfg(any(test, feature = "testing"))]
mod faulty_disk;
mod hooks;
#[cfg(any(test, feature = "testing"))]
mod rng;

#[cfg(any(test, feature = "testing"))]
pub use faulty_disk::FaultyDisk;
#[cfg(not(any(test, feature = "testing")))]
pub(crate) use hooks::LogInvariant;
pub(crate) use hooks::is_enforced;
#[cfg(any(test, feature = "testing"))]
pub use hooks::{LogInvariant, with_invariant_disabled};
#[cfg(any(test, feature = "testing"))]
pub use rng::Rng;
