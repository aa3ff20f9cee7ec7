//! The API server's admission control: ResourceQuotas, a LimitRange, and policies. They apply to the
//! cluster's namespace.

use super::{
    api::{Key, PODS, Rejection, items},
    manifests::NAMESPACE,
    world::World,
};
use crate::cluster::spec::quantity;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::Value;

/// The label that the policy requires.
pub const TEAM_LABEL: &str = "team";

/// The rules in force. The default has none.
#[derive(Default)]
pub struct Admission {
    /// A ResourceQuota on the number of objects of one kind.
    pub count_quota: Option<(&'static str, usize)>,
    /// A ResourceQuota on the sum of the pods' memory requests, in bytes.
    pub memory_quota: Option<u64>,
    /// A LimitRange on one pod's memory request, in bytes.
    pub max_pod_memory: Option<u64>,
    /// A policy that rejects the creation and the update of a pod without [`TEAM_LABEL`].
    pub requires_team_label: bool,
    /// A policy that rejects the deletion of a pod.
    pub protects_pods: bool,
    /// A policy that rejects the update of this object.
    pub frozen_object: Option<Key>,
}

impl World {
    /// Checks the creation or the update of an object. For an update, `object` is the stored one.
    pub fn admit(&self, key: &Key, object: &Value) -> Result<(), Rejection> {
        if key.namespace != NAMESPACE {
            return Ok(());
        }

        if self.admission.frozen_object.as_ref() == Some(key) {
            return Err(Rejection(403, "Forbidden", format!("{key} is frozen")));
        }
        if key.kind == PODS
            && self.admission.requires_team_label
            && object["metadata"]["labels"][TEAM_LABEL].is_null()
        {
            return Err(Rejection(422, "Invalid", format!("pods need the label {TEAM_LABEL}")));
        }
        match self.exceeded_limit(key, object).filter(|_| self.kube.get(key).is_none()) {
            Some(limit) => Err(Rejection(403, "Forbidden", format!("{key} is forbidden: {limit}"))),
            None => Ok(()),
        }
    }

    /// Checks the deletion of an object.
    pub fn admit_deletion(&self, key: &Key) -> Result<(), Rejection> {
        if key.namespace == NAMESPACE && key.kind == PODS && self.admission.protects_pods {
            return Err(Rejection(403, "Forbidden", "pods are protected from deletion".to_owned()));
        }
        Ok(())
    }

    fn exceeded_limit(&self, key: &Key, object: &Value) -> Option<String> {
        let Admission { count_quota, memory_quota, max_pod_memory, .. } = self.admission;
        let others = || self.kube.list(&key.kind, NAMESPACE);
        if count_quota.is_some_and(|(kind, max)| kind == key.kind && others().len() >= max) {
            return Some(format!("exceeded quota: count/{}", key.kind));
        }
        if key.kind != PODS {
            return None;
        }

        if max_pod_memory.is_some_and(|max| memory_request(object) > max) {
            return Some("maximum memory usage per Pod is exceeded".to_owned());
        }
        let used = || others().iter().map(|pod| memory_request(pod)).sum::<u64>();
        memory_quota
            .filter(|max| used() + memory_request(object) > *max)
            .map(|_| "exceeded quota: requests.memory".to_owned())
    }
}

fn memory_request(pod: &Value) -> u64 {
    let bytes = |container: &Value| {
        quantity::bytes(&Quantity(container["resources"]["requests"]["memory"].as_str()?.to_owned()))
    };
    items(&pod["spec"]["containers"]).iter().filter_map(bytes).sum()
}
