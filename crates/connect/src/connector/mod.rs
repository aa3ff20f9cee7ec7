//! Decisions about the connector of a `KafkaConnector`. Does no I/O.
//!
//! `desired` resolves one spec, `assessment` combines those of a `KafkaConnect`, and `decision` chooses the
//! next action and the status.

pub mod assessment;
pub mod attempts;
pub mod decision;
mod derived_acls;
pub mod desired;
pub mod dropped;
pub mod facts;
pub mod plan;
mod plugin_clients;
mod references;
pub mod status;
#[cfg(test)]
mod tests;
pub mod undeclared_writes;
