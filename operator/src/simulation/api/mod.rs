//! The API server of [`ottla_testkit_kube`]. [`server`] adds this simulation's faults.

pub mod server;

pub use ottla_testkit_kube::{
    Actor, Change, Key, Object, Rejection, Store, WriteResult, items, kinds::*, text,
};

/// The time in `seconds` from now, in Kubernetes' format.
pub fn timestamp(seconds: i64) -> serde_json::Value {
    ottla_testkit_kube::timestamp(crate::clock::now(), seconds)
}
