//! TLS keys and certificates, reloaded when their files change.

mod client;
mod leaf;
mod node;
mod server;

pub use super::reload::Reloadable;
pub(super) use client::ClientTlsStores;
pub(super) use leaf::LeafCertificate;
pub use node::NodeTls;
pub use server::{Stores, TlsError};
