//! Hosts the state machines of [`ottla_coordinators`]: one task for each partition of an internal topic that
//! this broker leads.
//!
//! ```text
//! api ─▶ routes ─▶ task ─▶ Runtime ─▶ StateMachine: decides, and applies its own records
//!                            │  ▲
//!                            ▼  │ responses wait for the high watermark
//!                            log
//! ```

#[expect(clippy::disallowed_methods, reason = "timestamps appended records")]
pub(crate) mod log;
mod routes;
#[expect(clippy::disallowed_methods, reason = "waits on behalf of request handlers")]
mod stall;
#[expect(clippy::disallowed_methods, reason = "drives a runtime")]
pub(crate) mod task;
#[expect(clippy::disallowed_methods, reason = "rate-limits a warning")]
mod topic;

pub use routes::Coordinator;
pub use topic::{create_internal_topic, internal_topic};
