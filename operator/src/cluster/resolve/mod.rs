//! Completes a validated spec with the object stores and Secrets that it refers to. It only reads.

pub mod backup;
pub mod object_store;
