//! Reconciles a `KafkaCluster`. `controller::reconcile_cluster` lists the steps. Each folder implements one
//! step, and uses only the folders above it in this table:
//!
//! | | |
//! |---|---|
//! | [`observe`] | reads the objects of the cluster |
//! | [`spec`] | resolves the spec into a [`spec::ValidatedCluster`], or names the field that is wrong |
//! | [`build`] | renders the objects that the cluster is to have |
//! | [`volumes`] | has volumes grow, leave, and begin anew |
//! | [`check`] | asks whether what was rendered would start, before anything is touched |
//! | [`plan`] | decides what happens now, and what waits |
//! | [`act`] | writes objects, and asks brokers and controllers |
//! | [`status`] | tells users what a pass came to |

pub mod act;
mod adoption;
pub mod build;
pub mod check;
pub mod controller;
pub mod observe;
pub mod plan;
pub mod spec;
pub mod status;
pub mod volumes;

#[cfg(test)]
mod tests;
