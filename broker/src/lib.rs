//! The Ottla broker: a Kafka node, broker and controller in one process.
//!
//! A request passes through `net` (frame, budget, order), `api::dispatch` (decode, authorise, encode) and
//! `api::<api>` (one file for each API). That file asks `partition`, `coordinator` or `controller`. `node`
//! starts and stops them all.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests and simulations are drivers"))]

#[expect(clippy::disallowed_methods, reason = "serves HTTP and the admin port")]
pub mod admin;
#[expect(clippy::disallowed_methods, reason = "handlers read clocks, and wait")]
pub mod api;
#[expect(clippy::disallowed_methods, reason = "the way to the blocking pool")]
mod blocking;
#[expect(clippy::disallowed_methods, reason = "the tasks of a member of the cluster")]
pub mod broker;
#[expect(clippy::disallowed_methods, reason = "threads that pace themselves")]
pub mod cleaner;
pub mod cli;
pub mod client_metrics;
#[expect(clippy::disallowed_methods, reason = "the clocks")]
pub mod clock;
mod configuration;
pub mod controller;
pub mod coordinator;
pub mod fetch_session;
pub mod group;
#[expect(clippy::disallowed_methods, reason = "connections and their timeouts")]
pub mod net;
#[expect(clippy::disallowed_methods, reason = "starts and stops all tasks")]
pub mod node;
#[expect(clippy::disallowed_methods, reason = "a task sends what waits")]
mod outbox;
pub mod partition;
pub mod quota;
pub mod replication;
pub mod request;
#[expect(clippy::disallowed_methods, reason = "reads keys, and asks token providers")]
pub mod security;
pub mod share;
#[expect(clippy::disallowed_methods, reason = "stores states, sends dead letters, and waits")]
pub mod sharing;
#[expect(clippy::disallowed_methods, reason = "a task waits for signals")]
pub mod signals;
#[cfg(test)]
mod simulation;
pub mod storage;
pub mod telemetry;
#[expect(clippy::disallowed_methods, reason = "drivers sleep here")]
mod timer;
pub mod transaction;
#[expect(clippy::disallowed_methods, reason = "sends to other brokers, and tries again")]
pub mod transaction_links;

pub use ottla_config as config;
