//! Two programs that test any Kafka from outside. `ottla-verify` writes a load and proves that nothing of it
//! is lost. `ottla-bench` measures Apache Kafka and Ottla in turn.
//!
//! The client is librdkafka, which shares no code with Ottla; only where a load does what no library would,
//! [`connection`] takes its place. [`judge`], [`record`], [`schedule`] and [`series`] are pure; the rest does
//! the input and output around them.

pub mod cgroup;
pub mod client;
pub mod compare;
pub mod connection;
pub mod floor;
pub mod judge;
pub mod load;
pub mod plot;
pub mod record;
mod requests;
pub mod schedule;
pub mod series;
pub mod strain;
pub mod targets;
pub mod usage;
pub mod verify;
