//! The Kubernetes API server of the operator's and of Kafka Connect's simulation.
//!
//! [`Store`] holds the objects, and carries out reads and writes. [`WatchCache`] serves watches and stale
//! reads. [`serve`] passes the requests of a `kube::Client` to a [`Simulation`], which adds its faults and
//! its admission rules. Nothing here reads a clock or draws a random number.
//!
//! Schemas, defaults other than that of `status`, RBAC and the merging of lists are not modeled.

#![expect(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "only tests use this crate, and a request that it cannot handle should fail them"
)]

mod fields;
pub mod kinds;
mod object;
mod read;
mod rejection;
mod request;
mod server;
mod store;
#[cfg(test)]
mod tests;
mod watch;
mod write;

pub use object::{Key, Object, items, text, timestamp};
pub use read::Page;
pub use rejection::Rejection;
pub use request::{ApiRequest, matches_label_selector};
pub use server::{Simulation, serve};
pub use store::{Actor, Change, Store, WriteResult};
pub use watch::WatchCache;
