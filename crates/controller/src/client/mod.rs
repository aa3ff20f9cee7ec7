//! Sends requests to the active controller, on this node or another.

#[expect(clippy::disallowed_methods, reason = "calls the active controller")]
pub(crate) mod channel;
pub(crate) mod forwarding;
