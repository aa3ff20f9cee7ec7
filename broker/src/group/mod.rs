//! Groups: their members, what each consumes, and the offsets that they have committed. Pure: no clock, no
//! I/O. [`crate::coordinator`] runs it.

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
