//! Tiered storage (KIP-405) on a broker. [`ottla_tiering`] has the formats and the upload and retention
//! logic.
//!
//! - `partition_task` is the background task of one replica. A leader runs `upload` and `deletion`, and a
//!   follower runs `bootstrap`.
//! - `import` uploads the segments that a restore has made from a backup.
//! - `reads` downloads records for fetches, and `health` collects the problems of all replicas.
//! - `state` is this broker's view of the internal topics, and `ownership` keeps two clusters from using the
//!   same prefix. `sharing` checks that all brokers see the same store.
//! - All of these reach the clock, the threads and other nodes only through [`Environment`]. `cluster`
//!   implements it, `run` drives the steps on a runtime of their own, and the simulation replaces both.

mod bootstrap;
mod cleanup_watch;
#[expect(clippy::disallowed_methods, reason = "the clock, threads and network that simulations replace")]
mod cluster;
mod deletion;
mod environment;
mod health;
mod import;
mod limit;
mod location;
mod ownership;
mod partition_task;
mod reads;
#[expect(clippy::disallowed_methods, reason = "drives the steps on tokio")]
mod run;
mod service;
mod sharing;
mod state;
mod state_topics;
mod stats;
mod upload;

pub use environment::{Environment, TaskError, TaskFuture};
pub use partition_task::{NextStep, TieredPartition};
pub use run::{TieringRuntime, TieringStartError};
pub use service::TieredStorage;
pub use state::{StatePartition, StateView};
pub use stats::{LeaderStats, TieringCounter, TopicStats};
