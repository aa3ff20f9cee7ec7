//! A cluster's *definition*: the Kubernetes objects that re-create it. The operator stores it in the backup,
//! `kubectl ottla backup export` in a file, and `kubectl ottla restore cluster` reads both. There is no I/O.

pub mod collect;
pub mod combine;
pub mod encoding;
pub mod export;
pub mod members;
pub mod object;
pub mod portable;
pub mod retention;
pub mod review;
pub mod secrets;
pub mod stored;
