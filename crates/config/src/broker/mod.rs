//! Validates a node's settings and builds its [`crate::Config`], at startup and after dynamic changes.

pub(crate) mod build;
pub(crate) mod client_racks;
pub(crate) mod conflicts;
pub(crate) mod http;
pub(crate) mod node;
pub(crate) mod reconfigure;
pub(crate) mod safeguards;
pub(crate) mod security_reload;
pub(crate) mod validation;
