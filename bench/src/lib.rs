//! Two black-box tools for any Kafka cluster. `ottla-verify` produces records and verifies that none is lost.
//! `ottla-bench` benchmarks Apache Kafka and Ottla in alternating runs.
//!
//! The client is librdkafka, which shares no code with Ottla. Workloads that a client library cannot generate
//! use [`connection`] instead. The log checker, [`record`], [`schedule`] and [`series`] are pure, and the
//! other modules do the I/O.

pub mod cgroup;
pub mod checker;
pub mod client;
pub mod compare;
pub mod connection;
pub mod floor;
pub mod load;
mod page_cache;
pub mod plot;
pub mod record;
mod requests;
pub mod schedule;
pub mod series;
pub mod strain;
pub mod targets;
mod tls;
pub mod usage;
pub mod verify;
