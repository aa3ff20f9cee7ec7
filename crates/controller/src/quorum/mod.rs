//! The members of the metadata quorum: their registration, their status and the connection to the leader.

pub(crate) mod controller_registration;
pub(crate) mod describe;
pub(crate) mod leader_connection;
