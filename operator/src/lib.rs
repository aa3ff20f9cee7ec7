//! The Kubernetes operator of Ottla.
//!
//! [`cluster`] reconciles `KafkaCluster`s, [`topic`] their `KafkaTopic`s, and [`user`] their `KafkaUser`s.
//! Each reconciler observes the current state, plans, and applies the plan. Planning is a pure function of
//! the observed state.

mod api_error;
mod batch;
mod blocking;
pub mod broker_stats;
pub mod certificates;
pub mod clock;
pub mod cluster;
mod connect;
pub mod context;
pub mod crd;
pub mod definition;
mod digest;
mod fault_injection;
#[cfg(test)]
mod fixtures;
pub mod ids;
pub mod kafka;
pub mod kube_nodes;
pub mod lease;
pub mod metadata;
pub mod ownership;
mod records;
pub mod run;
pub mod secret_watch;
#[cfg(test)]
mod simulation;
mod store_watch;
pub mod telemetry;
pub mod tenant;
pub mod topic;
pub mod triggers;
pub mod user;
pub mod web_ui;
pub mod write;
