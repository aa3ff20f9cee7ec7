//! Checks that the rendered nodes would start. All checks run before anything is changed, so an invalid spec
//! does not affect running nodes.

pub mod configuration;
pub mod pod_fields;
pub mod references;
