//! Kafka Connect: the subcommand `connector`, and the resources that `status`, `why` and the export read.

pub mod command;
pub mod resources;
mod worker;
