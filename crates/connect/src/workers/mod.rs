//! Decisions about the workers of a `KafkaConnect`, and the objects that they need. Does no I/O.

pub mod access;
pub mod admission;
pub mod hold;
pub mod launch;
pub mod objects;
pub mod pod;
pub mod properties;
pub mod rollout;
pub mod spec;
pub mod template;
#[cfg(test)]
mod tests;
