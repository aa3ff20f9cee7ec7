//! Decisions about the connector of a `KafkaConnector`. Does no I/O.
//!
//! `desired` resolves one spec, `assessment` combines those of a `KafkaConnect`, and `decision` chooses the
//! next action and the status.

pub mod assessment;
pub mod attempts;
pub mod decision;
pub mod desired;
pub mod plan;
pub mod status;
#[cfg(test)]
mod tests;
