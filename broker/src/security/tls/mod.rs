//! TLS: keys and certificates from files, settings that follow them, and who a certificate is.

mod client;
mod leaf;
mod name;
mod node;
mod server;

pub use super::reload::InForce;
pub(super) use client::Believed;
pub(super) use leaf::Leaf;
pub use name::{MappingRules, common_name, subject};
pub use node::NodeTls;
pub use ottla_client::stores::read as read_store;
pub use server::{Stores, TlsError};
