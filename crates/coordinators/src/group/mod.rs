//! The group coordinator: members, assignments and committed offsets. [`shard::Shard`] is the state machine
//! that [`crate::runtime`] runs.

pub mod classic;
pub mod consumer;
pub mod modern;
pub mod offsets;
pub mod record;
pub mod shard;
pub mod share;
pub mod streams;
pub mod timers;

pub use ottla_wire::Str;
