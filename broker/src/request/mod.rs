//! The context of a request: its sender, its connection, and the errors that close the connection without a
//! response.

mod audited_commits;
#[expect(clippy::disallowed_methods, reason = "charges a request to its quota as a handler does")]
mod context;
mod fatal_error;
mod lifetime;

pub use context::RequestContext;
pub use fatal_error::FatalRequestError;
pub use lifetime::ConnectionState;
