//! Reconciles the `KafkaUser`s of a cluster: their permissions, their credentials, and the Secrets for their
//! clients.
//!
//! The decisions are pure functions: [`plan`] compares one user with the cluster's metadata, [`password`] and
//! [`certificate`] determine its credentials, and [`secret`] renders its Secret. [`reconcile`] runs one
//! reconciliation of all users: [`look`] reads and writes Secrets, [`changes`] sends requests to Kafka,
//! [`confirm`] waits for all brokers, and [`finalizer`] and [`status`] update the resources.
//! [`revocation`] runs before all of them. [`controller`] schedules reconciliations. `tenants` admits and
//! revokes the users of other namespaces. After a restore, `recovery` and `outdated` keep withdrawn access
//! from coming back.
//!
//! Passwords appear only in Secrets and in requests to Kafka. No type that holds one can be printed.

pub mod acl;
mod admission;
pub mod certificate;
pub mod changes;
pub mod client_listeners;
pub mod confirm;
pub mod controller;
pub mod finalizer;
mod grant_record;
pub mod look;
mod outdated;
mod owners;
pub mod password;
pub mod plan;
pub mod reconcile;
mod recovery;
pub mod removed;
pub mod revocation;
mod revocation_budget;
pub mod scram;
pub mod secret;
pub mod status;
mod tenant_plan;
mod tenant_record;
mod tenant_view;
mod tenants;
mod tokens;
pub mod tombstone;
pub mod work;
