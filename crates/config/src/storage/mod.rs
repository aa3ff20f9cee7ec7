//! Settings for object storage: tiered storage, backup and restore.

pub(crate) mod backup;
pub(crate) mod remote_storage;
