//! Replica fetchers, which copy partitions from their leaders, and the sender of ISR changes.
//!
//! - `fetcher` is the state machine for the partitions on one connection. It builds requests and interprets
//!   responses. `session` implements incremental fetch sessions (KIP-227).
//! - `follow` executes a fetcher's commands on the logs, and `fetch_loop` connects the two.
//! - `background_jobs` queues the rolls and truncations that run concurrently with that loop.
//! - `supervisor` keeps one or more loops per leader, according to the metadata.
//! - `isr` sends this broker's ISR proposals to the controller.
//! - `run` drives these state machines on tokio, over a [`Peer`](ottla_common::peer::Peer), which
//!   `connections` creates.

mod background_jobs;
mod connections;
mod fetch_loop;
mod fetcher;
mod follow;
mod followed_partition;
mod isr;
mod requests;
#[expect(clippy::disallowed_methods, reason = "drives the steps on tokio")]
mod run;
mod session;
#[cfg(test)]
mod simulation;
mod supervisor;
#[cfg(test)]
pub(crate) mod test_support;
#[cfg(test)]
mod tests;

pub use connections::Connections;
pub use run::{Replication, propose};

#[cfg(test)]
pub(crate) use {
    fetch_loop::{FetchAction, FetchLoop},
    fetcher::LogAction,
    follow::{FetchPositions, LogWork},
    isr::IsrProposer,
    supervisor::FetcherSupervisor,
};
