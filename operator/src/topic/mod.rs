//! Reconciles the `KafkaTopic`s of a cluster: topic ownership, changes, deletions and status.
//!
//! The decisions are pure functions: [`plan`] compares one topic with its resource, [`due`] selects the
//! topics to reconcile, [`deletion::plan`] decides which topics to delete, and [`deletion::record`] holds the
//! state for that decision. [`reconcile`] runs one reconciliation, and sends its requests through
//! [`changes`], [`deletion`] and [`status`]. [`controller`] schedules reconciliations from the state in
//! [`watch`] and [`store`]. [`tenancy`] admits the resources of other namespaces, and `owners` resolves
//! conflicts. [`origin`] tells a topic that its resource created from one that it adopted.

pub mod adoption;
pub mod changes;
pub mod config_events;
pub mod controller;
pub mod deletion;
pub mod due;
pub mod origin;
mod outdated;
mod owners;
pub mod plan;
pub mod reconcile;
pub mod resource;
mod restore;
mod restored_retention;
pub mod status;
pub mod store;
pub mod tenancy;
pub mod watch;
pub mod work;

#[cfg(test)]
mod tests;
