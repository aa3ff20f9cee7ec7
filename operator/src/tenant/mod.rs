//! Tenants: namespaces that manage topics and users of another namespace's cluster (docs/decisions/0040).
//!
//! [`grants`] decides which `KafkaTenant`s are in effect. `topic::tenancy` and `user::tenants` apply them
//! to the resources. [`controller`] watches the tenants, and `reconcile` hands their partition limits to
//! the Kafka controller and writes the statuses that `status` computes.

pub mod controller;
pub mod grants;
mod prefixes;
mod reconcile;
mod status;
pub mod withdrawals;
