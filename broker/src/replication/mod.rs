//! Following other brokers' partitions: fetching their logs, and asking the controller for ISRs.
//!
//! - `fetcher` is one connection's worth of followed partitions as a state machine: what to ask the leader,
//!   and what its answers mean. `session` keeps a leader from being told the same again with every request
//!   (KIP-227).
//! - `follow` does to the logs what a fetcher says; `fetch_loop` is the loop around both, in steps.
//! - `slow_work` has the rolls and truncations that run beside that loop.
//! - `supervisor` has a loop for each leader, or several, as the metadata wants it.
//! - `isr` carries leaders' proposals to the controller, in steps.
//! - `run` drives all those steps on tokio, over a [`Peer`](ottla_common::peer::Peer), which `connections`
//!   creates.

#[cfg(test)]
pub(crate) mod answers;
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
mod slow_work;
mod supervisor;
#[cfg(test)]
mod tests;

pub use connections::Connections;
pub use run::{Replication, propose};

#[cfg(test)]
pub(crate) use {
    fetch_loop::{FetchLoop, Output},
    fetcher::Action,
    follow::{LogWork, Positions},
    isr::Proposer,
    supervisor::Supervisor,
};
