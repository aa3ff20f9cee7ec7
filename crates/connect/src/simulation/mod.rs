//! Runs the reconcilers, including their watches, against models of Kubernetes, Kafka and Kafka Connect, in
//! virtual time. `contract` checks the model of Kafka Connect against real workers.
//!
//! The invariants:
//!
//! 1. A connector that no resource names is never changed, and only a deleted resource deletes its connector.
//!    A connector whose resource was deleted does not start on new workers until that resource is back.
//! 2. No status and no event contains a password.
//! 3. The operator stops no healthy worker while another is down.
//! 4. A connector has its ACLs from before its config is sent until its tasks have stopped. A tenant's user
//!    never asks for an ACL outside its prefix.
//! 5. A connector is not `Ready` for long while it does not match its spec.
//! 6. No worker from before a restore reaches the restored cluster, and none starts before it is resumed.
//! 7. Once edits and faults stop, everything matches its spec, and the operator stops writing.

mod api_server;
mod connect_model;
mod contract;
mod harness;
mod history;
mod invariants;
mod manifests;
mod objects;
mod platform;
mod scenarios;
mod world;
