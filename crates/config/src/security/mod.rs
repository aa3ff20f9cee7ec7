//! Settings for TLS, authentication and authorization.

pub(crate) mod authorizer;
pub(crate) mod inter_node;
pub(crate) mod key_checks;
pub(crate) mod oauth;
pub(crate) mod sasl;
pub(crate) mod ssl;
