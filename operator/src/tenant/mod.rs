//! Tenants: namespaces that manage topics and users of another namespace's cluster (docs/dev/decisions/0040).
//!
//! [`grants`] decides which `KafkaTenant`s are active. `topic::tenancy` and `user::tenants` apply them to the
//! resources. [`controller`] watches the tenants, and `reconcile` configures their partition limits in Kafka
//! and writes the statuses that `status` computes.

pub mod controller;
pub mod grant_times;
pub mod grants;
mod prefixes;
mod reconcile;
mod status;
pub mod withdrawals;
