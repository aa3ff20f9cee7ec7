//! A short-lived pod that tries the downloads before the template changes.
//!
//! A restarted worker downloads its plugins again. Without this check, a wrong checksum or an unreachable
//! server would only show after a worker has stopped, and that may be the only one.

use super::{
    containers,
    downloads::{self, Progress},
    objects::Owner,
    pod::{self, STORAGE_DIGEST},
    revision,
    template::{self, TemplateInput},
};
use crate::{json, kubernetes::Kind};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use ottla_api::{
    conditions::Outcome,
    connect::{KafkaConnectSpec, names},
    reasons::connect::{CHECKING_DOWNLOADS, DOWNLOAD_FAILED},
};
use serde_json::{Value, json};

const NAME_LABEL: &str = "app.kubernetes.io/name";
/// It differs from the workers', so that their Service, StatefulSet and budget do not select the pod.
const APPLICATION: &str = "ottla-connect-download";
/// A check that takes longer is reported as a problem.
const TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
/// The kubelet does not retry a pod that it has evicted or rejected. It is replaced at this age.
const RETRY_AGE: SignedDuration = SignedDuration::from_mins(1);

pub fn is_check(pod: &Value) -> bool {
    json::label(pod, NAME_LABEL) == Some(APPLICATION)
}

/// Whether the StatefulSet `desired` may only replace `live` after a check.
pub fn is_needed(spec: &KafkaConnectSpec, desired: &Value, applied: &KafkaConnectSpec, live: &Value) -> bool {
    // Workers whose storage was replaced must stop, even if the new ones cannot start.
    let restarts = storage_digest(desired) == storage_digest(live)
        && revision::inputs(desired) != revision::inputs(live);
    !downloads::plugins(spec).is_empty() && (restarts || !downloads::are_same(spec, applied))
}

/// The pod for the StatefulSet `desired`. Its name changes with everything that it checks. `worker_node` is
/// the Kubernetes node of a running worker.
pub fn build(input: &TemplateInput<'_>, desired: &Value, worker_node: Option<&str>) -> Value {
    let spec = &input.applied.spec;
    let pod_spec = pod_spec(input);
    let digest = json::digest(&json!([pod_spec, revision::inputs(desired)]));
    let name = names::download_check(&input.connect.name_any(), &digest);
    let mut pod = Owner(input.connect).object(Kind::Pod, &name, "spec", pod_spec);

    // The user's NetworkPolicies and mesh must treat it like a worker.
    for (field, entries) in
        [("labels", &spec.pods.metadata.labels), ("annotations", &spec.pods.metadata.annotations)]
    {
        for (key, value) in entries {
            json::set(&mut pod, &["metadata", field, key], json!(value));
        }
    }
    json::set(&mut pod, &["metadata", "labels", NAME_LABEL], APPLICATION.into());

    // The workers' anti-affinity could keep the scheduler from using any node.
    let has_anti_affinity = spec.pods.affinity.as_ref().is_some_and(|it| it.pod_anti_affinity.is_some());
    if let Some(node) = worker_node.filter(|_| has_anti_affinity) {
        json::set(&mut pod, &["spec", "nodeName"], node.into());
    }
    pod
}

/// `Ok` once the pod has downloaded everything.
pub fn result(pod: &Value, now: Timestamp) -> Result<(), Outcome> {
    let name = json::name(pod);
    let problem = match (Progress::of(pod), pod::failure(pod)) {
        (Progress::Complete, _) => return Ok(()),
        (Progress::Failed(error), _) => error,
        (Progress::Pending, Some(failure)) => format!("pod {name} {failure}"),
        (Progress::Pending, None) if has_failed(pod) || age(pod, now) >= TIMEOUT => {
            format!("pod {name} has not finished its downloads; see kubectl describe pod {name}")
        }
        (Progress::Pending, None) => {
            let message = format!("pod {name} tries the downloads before the workers restart");
            return Err(Outcome::progressing(CHECKING_DOWNLOADS, message));
        }
    };
    Err(Outcome::degraded(DOWNLOAD_FAILED, format!("{problem}; no worker is restarted"), false))
}

/// Whether the pod has to be created again, because it will make no further attempt.
pub fn needs_retry(pod: &Value, now: Timestamp) -> bool {
    has_failed(pod) && Progress::of(pod) != Progress::Complete && age(pod, now) >= RETRY_AGE
}

fn pod_spec(input: &TemplateInput<'_>) -> Value {
    let spec = &input.applied.spec;
    let resources =
        json!({"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"cpu": "500m", "memory": "256Mi"}});

    // It stays an init container, because a mesh gives those another network than the main containers.
    let mut download = json!(downloads::container(spec, input.operator_image));
    json::set(&mut download, &["resources"], resources.clone());
    let exit = json!({
        "name": "done",
        "image": input.operator_image.reference,
        "imagePullPolicy": input.operator_image.pull_policy,
        "args": ["--version"],
        "resources": resources,
        "securityContext": containers::security_context(),
    });

    // An injector that the annotations ask for, such as Vault's, refuses a pod without its token's volume.
    let mut volumes = downloads::volumes(spec);
    for volume in spec.pods.volumes.iter().filter(|volume| volume.projected.is_some()) {
        volumes.push(json!({"name": volume.name, "projected": volume.projected}));
    }

    let node_affinity = spec.pods.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let fields = [
        ("restartPolicy", json!("OnFailure")),
        ("terminationGracePeriodSeconds", json!(1)),
        ("affinity", json!(node_affinity.map(|affinity| json!({"nodeAffinity": affinity})))),
        ("initContainers", json!([download])),
        ("containers", json!([exit])),
        ("volumes", json!(volumes)),
    ];
    template::pod_spec(input, fields)
}

fn storage_digest(stateful_set: &Value) -> Option<&str> {
    json::annotation(stateful_set.pointer("/spec/template")?, STORAGE_DIGEST)
}

fn has_failed(pod: &Value) -> bool {
    json::text(pod, "/status/phase") == "Failed"
}

fn age(pod: &Value, now: Timestamp) -> SignedDuration {
    now.duration_since(json::text(pod, "/metadata/creationTimestamp").parse().unwrap_or(now))
}
