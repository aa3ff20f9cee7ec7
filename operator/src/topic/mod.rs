//! Reconciles the `KafkaTopic`s of a cluster: topic ownership, changes, deletions and status.
//!
//! The decisions are pure functions: [`plan`] compares one topic with its resource, [`due`] selects the
//! topics to reconcile, [`deletion_plan`] decides which topics to delete, and [`record`] holds the state for
//! that decision. [`reconcile`] runs one reconciliation, and sends its requests through [`changes`],
//! [`delete`] and [`status`]. [`controller`] schedules reconciliations from the state in [`watch`] and
//! [`store`]. [`tenancy`] admits the resources of other namespaces, and `owners` resolves conflicts.

pub mod adoption;
pub mod changes;
pub mod config_events;
pub mod controller;
pub mod delete;
mod deletion_checks;
mod deletion_events;
pub mod deletion_plan;
pub mod due;
pub mod final_policies;
mod owners;
pub mod plan;
pub mod reconcile;
pub mod record;
mod record_maps;
pub mod resource;
mod restore;
pub mod status;
pub mod status_digest;
pub mod status_update;
pub mod store;
pub mod tenancy;
pub mod watch;
pub mod work;

#[cfg(test)]
mod memory_tests;
