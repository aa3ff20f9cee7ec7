//! The Ottla broker: a Kafka node, broker and controller in one process.
//!
//! A request passes through `net` (framing, memory limits, ordering), `api::dispatch` (decoding and encoding)
//! and `api::<api>` (one file for each API). The handler authorizes it with [`ottla_security`], and then
//! calls `partition`, `coordinator` or [`ottla_controller`]. `node` starts and stops them all.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests and simulations are drivers"))]

#[expect(clippy::disallowed_methods, reason = "serves HTTP and the admin port")]
pub mod admin;
#[expect(clippy::disallowed_methods, reason = "handlers read clocks, and wait")]
pub mod api;
pub mod backup;
#[expect(clippy::disallowed_methods, reason = "wraps the blocking pool")]
mod blocking;
#[expect(clippy::disallowed_methods, reason = "runs the heartbeat task, and waits for metadata")]
pub mod broker;
#[expect(clippy::disallowed_methods, reason = "runs throttled threads")]
pub mod cleaner;
pub mod cli;
pub mod client_metrics;
#[expect(clippy::disallowed_methods, reason = "sends requests from tasks, with timeouts")]
mod cluster_client;
mod configuration;
pub mod coordinator;
pub mod fetch_session;
pub mod memory;
#[expect(clippy::disallowed_methods, reason = "connections and their timeouts")]
pub mod net;
#[expect(clippy::disallowed_methods, reason = "starts and stops all tasks")]
pub mod node;
pub mod partition;
pub mod quota;
pub mod replication;
pub mod request;
#[expect(clippy::disallowed_methods, reason = "persists state, writes DLQ records, and waits")]
pub mod share_leader;
#[expect(clippy::disallowed_methods, reason = "a task waits for signals")]
pub mod signals;
#[cfg(test)]
mod simulation;
pub mod storage;
pub mod telemetry;
pub mod tiering;
#[expect(clippy::disallowed_methods, reason = "drivers sleep here")]
mod timer;
#[expect(clippy::disallowed_methods, reason = "sends and retries inter-broker requests")]
pub mod transaction_rpc;

pub use ottla_config as config;
