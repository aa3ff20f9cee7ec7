//! Reconciles the `KafkaUser`s of a cluster: their permissions, their credentials, and the Secrets for their
//! clients.
//!
//! The decisions are pure functions: [`plan`] compares one user with the cluster's metadata, and
//! [`credentials`] determines its password or certificate and renders its Secret. [`reconcile`] runs one
//! reconciliation of all users: [`secret_sync`] reads and writes Secrets, [`changes`] sends requests to
//! Kafka, [`confirm`] waits for all brokers, and [`finalizer`] and [`status`] update the resources.
//! [`revocation`] runs before all of them. [`controller`] schedules reconciliations. `tenants` admits and
//! revokes the users of other namespaces. After a restore, `tenants::recovery` and `outdated` ensure that
//! revoked access stays revoked. `enforcement` withholds first credentials if nothing enforces the ACLs.
//!
//! Passwords appear only in Secrets and in requests to Kafka. No type that holds one can be printed.

pub mod acl;
pub mod changes;
pub mod confirm;
pub mod controller;
pub mod credentials;
mod enforcement;
pub mod finalizer;
mod outdated;
mod owners;
pub mod plan;
pub mod reconcile;
pub mod removed;
pub mod revocation;
pub mod secret_sync;
pub mod status;
mod tenants;
mod tokens;
pub mod tombstone;
pub mod work;

pub(crate) use tenants::{acl_problem, is_read};
