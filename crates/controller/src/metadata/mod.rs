//! The metadata that decisions read, and the records that they build.

pub(crate) mod draft;
pub(crate) mod leader_preference;
pub(crate) mod view;
