//! Reconciles `KafkaConnect` and `KafkaConnector` resources.
//!
//! The operator calls [`run`] while it holds the Lease, and provides what it knows about Kafka through
//! [`Host`]. Users, ACLs and topics are requested as `KafkaUser` and `KafkaTopic` resources, so this crate
//! writes nothing to Kafka but the marks in the workers' config topic.
//!
//! `workers` and `connector` make the decisions, without I/O. `reconcile` runs one loop per `KafkaConnect`,
//! and `controller` starts these loops and passes on watch events.

mod acl;
mod certificates;
mod config_topic;
mod connector;
mod controller;
#[cfg(test)]
mod fixtures;
pub mod host;
mod json;
mod kubernetes;
mod old_workers;
pub mod overview;
mod placeholders;
mod reconcile;
mod redaction;
mod resource;
pub mod rest;
mod secrets;
#[cfg(test)]
mod simulation;
mod workers;

pub use controller::run;
pub use host::{Host, OperatorImage, Settings};
pub use old_workers::{find_old_workers, usernames_of};
pub use overview::Overview;

#[cfg(test)]
mod tests {
    #[test]
    fn modules_have_no_import_cycle() {
        let cycle = ottla_testkit::layering::cycle(std::path::Path::new(env!("CARGO_MANIFEST_DIR")));
        assert_eq!(cycle.unwrap(), None);
    }
}
