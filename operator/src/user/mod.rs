//! Reconciling the `KafkaUser`s of a cluster: what they may do, how they prove who they are, and the Secrets
//! that their clients get.
//!
//! Functions: [`plan`] compares one user with the cluster's metadata, [`password`] and
//! [`certificate`] say how it proves who it is,
//! [`secret`] says what its Secret holds. [`pass`] does one pass over all: [`look`] reads and writes Secrets,
//! [`changes`] asks Kafka, [`confirm`] waits for all brokers, [`forget`] and [`tell`] end it.
//! [`revocation`] comes before all of them. [`controller`] decides when there is one.
//!
//! Passwords are in Secrets and in Kafka's requests, and nowhere else: nothing that holds one can be printed.

pub mod acl;
pub mod certificate;
pub mod changes;
pub mod confirm;
pub mod controller;
pub mod entrance;
pub mod forget;
pub mod look;
pub mod pass;
pub mod password;
pub mod plan;
pub mod removed;
pub mod revocation;
pub mod scram;
pub mod secret;
pub mod tell;
pub mod tombstone;
pub mod work;
