//! Decisions about partitions: leaders, ISRs, reassignments and log directories.

pub(crate) mod alter_partition;
pub(crate) mod change;
pub(crate) mod directories;
pub(crate) mod elections;
pub(crate) mod elr;
pub(crate) mod leadership;
pub(crate) mod reassignment;
