//! Reconciles a `KafkaCluster`. `controller::reconcile_cluster` lists the steps. Each folder implements one
//! step, and uses only the folders above it in this table:
//!
//! | Module | Purpose |
//! |---|---|
//! | [`observe`] | reads the objects of the cluster |
//! | [`spec`] | resolves the spec into a [`spec::ValidatedCluster`], or names the field that is wrong |
//! | [`resolve`] | reads the object stores that the spec refers to |
//! | [`build`] | renders the desired objects |
//! | [`volumes`] | expands, removes and rebuilds volumes |
//! | [`check`] | verifies that the rendered nodes would start, before anything is changed |
//! | [`plan`] | decides which changes to apply now and which to defer |
//! | [`act`] | writes objects, and sends requests to brokers and controllers |
//! | [`status`] | reports the result of the reconciliation |

pub mod act;
mod adoption;
pub mod build;
pub mod check;
pub mod controller;
pub mod observe;
mod paused;
pub mod plan;
pub mod resolve;
pub mod spec;
pub mod status;
pub mod volumes;

#[cfg(test)]
mod tests;
