//! TLS: keys and certificates from files, and settings that follow them.

mod client;
mod leaf;
mod node;
mod server;

pub use super::reload::InForce;
pub(super) use client::Believed;
pub(super) use leaf::Leaf;
pub use node::NodeTls;
pub use server::{Stores, TlsError};
