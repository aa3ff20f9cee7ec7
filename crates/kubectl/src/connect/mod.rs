//! The subcommand `connector`, which calls the REST API of Kafka Connect.

pub mod command;
mod worker;
