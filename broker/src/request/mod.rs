//! What is known about a request before it is handled: who sends it, over which connection, and why it may
//! get no answer.

#[expect(clippy::disallowed_methods, reason = "charges a request to its quota as a handler does")]
mod context;
mod lifetime;
mod refusal;

pub use context::RequestContext;
pub use lifetime::Lifetime;
pub use refusal::Refusal;
