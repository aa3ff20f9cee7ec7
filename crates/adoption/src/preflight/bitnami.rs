//! Preflight for a release of the Bitnami Helm chart.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::node::SourceNode;
use super::snapshot::SourceSnapshot;
use super::{helm, sasl};
use crate::error::{Result, fail_precondition};
use crate::findings::Findings;
use crate::json;
use crate::kinds::{PDBS, SECRETS, STATEFUL_SETS};
use crate::plan::{
    AdoptionPlan, ReversibleChange, SourceCluster, SourceKind, never_prune_patch, operator_labels,
};
use crate::platform::Platform;

const CONFIG_FILE: &str = "/opt/bitnami/kafka/config/server.properties";
const STATEFUL_SET_SELECTOR: &str = "app.kubernetes.io/part-of=kafka";
/// Pod fields that the chart can set, but that are not copied to the node pool.
const DROPPED_POD_FIELDS: [&str; 8] = [
    "dnsConfig",
    "hostAliases",
    "hostIPC",
    "hostNetwork",
    "runtimeClassName",
    "schedulerName",
    "serviceAccountName",
    "terminationGracePeriodSeconds",
];
const DROPPED_CONTAINER_FIELDS: [&str; 8] = [
    "args",
    "command",
    "envFrom",
    "lifecycle",
    "livenessProbe",
    "readinessProbe",
    "securityContext",
    "startupProbe",
];

pub(super) fn sources(platform: &dyn Platform) -> Result<Vec<SourceCluster>> {
    let sets = platform.list(STATEFUL_SETS, STATEFUL_SET_SELECTOR)?;
    let releases: BTreeSet<_> =
        sets.iter().filter_map(|set| json::label(set, "app.kubernetes.io/instance")).collect();
    Ok(releases
        .into_iter()
        .map(|release| SourceCluster { kind: SourceKind::Bitnami, name: release.to_owned() })
        .collect())
}

pub(super) fn read_snapshot(
    platform: &dyn Platform,
    source: &SourceCluster,
    name: &str,
) -> Result<SourceSnapshot> {
    let sets = platform.list(STATEFUL_SETS, &format!("{},{STATEFUL_SET_SELECTOR}", source.selector()))?;
    if sets.is_empty() {
        return fail_precondition(format!(
            "Helm release {} has no Kafka StatefulSet here: check the name and --namespace",
            source.name
        ));
    }

    let mut nodes = Vec::new();
    for set in &sets {
        let pool = if json::label(set, "app.kubernetes.io/component") == Some("broker") {
            "broker"
        } else {
            "controller"
        };
        for ordinal in 0..json::at(set, "/spec/replicas").as_u64().unwrap_or(1) {
            let node = SourceNode::read(platform, &format!("{}-{ordinal}", json::name(set)), CONFIG_FILE)?;
            if json::label(&node.pod, "controller-revision-hash")
                != json::at(set, "/status/updateRevision").as_str()
            {
                return fail_precondition(format!(
                    "pod {} has an outdated template: finish the rolling restart",
                    json::name(&node.pod)
                ));
            }
            nodes.push(SourceNode { workload: json::name(set).to_owned(), pool: pool.to_owned(), ..node });
        }
    }

    SourceSnapshot::read(platform, name, (sets, nodes), &sasl::credentials)
}

/// Adds the source objects to the plan: the patches to apply, the objects to write-protect during the
/// migration, and the objects to delete when it is committed (finalized).
pub(super) fn extend_plan(
    platform: &dyn Platform,
    snapshot: &SourceSnapshot,
    plan: &mut AdoptionPlan,
    findings: &mut Findings,
) -> Result<()> {
    helm::plan_release_secret_deletion(platform, snapshot, plan, findings)?;
    findings.warnings.extend(snapshot.nodes.iter().flat_map(dropped_settings));

    for set in &snapshot.workloads {
        let retain = json!({"whenDeleted": "Retain", "whenScaled": "Retain"});
        let patch = json!({"spec": {"persistentVolumeClaimRetentionPolicy": retain}});
        plan.temporary_patches.push(ReversibleChange::new(STATEFUL_SETS, set, patch));
        plan.write_protected_objects.push((STATEFUL_SETS.to_owned(), json::name(set).to_owned()));
        plan.objects_to_delete.push((STATEFUL_SETS.to_owned(), json::name(set).to_owned()));
    }

    let selector = snapshot.selector(&plan.source);
    // The old PDB does not count the node that is being migrated, so a drain could stop a second node.
    for pdb in platform.list(PDBS, &selector)? {
        let patch = json!({"spec": {"maxUnavailable": 0, "minAvailable": null}});
        plan.temporary_patches.push(ReversibleChange::new(PDBS, &pdb, patch));
        plan.write_protected_objects.push((PDBS.to_owned(), json::name(&pdb).to_owned()));
    }

    let secrets = platform.list(SECRETS, &selector)?;
    plan.ownership_patches
        .extend(secrets.iter().map(|secret| ReversibleChange::new(SECRETS, secret, never_prune_patch())));
    plan.write_protected_objects
        .extend(secrets.iter().map(|secret| (SECRETS.to_owned(), json::name(secret).to_owned())));
    import_sasl_credentials(platform, snapshot, plan, findings)
}

fn import_sasl_credentials(
    platform: &dyn Platform,
    snapshot: &SourceSnapshot,
    plan: &mut AdoptionPlan,
    findings: &mut Findings,
) -> Result<()> {
    let name = sasl_secret(&snapshot.name);
    let properties = sasl::security_properties(snapshot, findings);
    plan.secrets.push(json::secret(
        &name,
        &operator_labels(&snapshot.name),
        &[("security.properties", &properties)],
    ));

    plan.plain_users = sasl::plain_users(snapshot, findings);
    sasl::check_scram_passwords(platform, snapshot, &plan.plain_users, findings)?;
    if !plan.plain_users.is_empty() {
        findings.warnings.insert(
            "after the commit, a PLAIN user can also log in with SCRAM, and a SCRAM user with PLAIN"
                .to_owned(),
        );
    }
    findings.warnings.insert(format!(
        "listener {} moves to port 9091 and admits only nodes: applications must not use it",
        snapshot.replication_listener.name
    ));
    Ok(())
}

pub(super) fn sasl_secret(cluster: &str) -> String {
    format!("{cluster}.adoption-sasl")
}

/// Lists only names, because an environment variable can contain a password.
fn dropped_settings(node: &SourceNode) -> Vec<String> {
    let pod = json::at(&node.pod, "/spec");
    let pod_fields = DROPPED_POD_FIELDS.into_iter().filter(|field| pod.get(field).is_some());
    let container_fields =
        DROPPED_CONTAINER_FIELDS.into_iter().filter(|field| node.container().get(field).is_some());
    let has_logs = |volume: &Value| {
        node.volumes.iter().any(|log_volume| {
            json::at(volume, "/persistentVolumeClaim/claimName") == json::name(&log_volume.pvc)
        })
    };

    let lists: [(&str, Vec<&str>); 4] = [
        ("fields", pod_fields.chain(container_fields).collect()),
        (
            "init containers",
            json::items(pod, "/initContainers")
                .iter()
                .map(|container| json::text(container, "/name"))
                .collect(),
        ),
        (
            "variables",
            json::items(node.container(), "/env")
                .iter()
                .map(|variable| json::text(variable, "/name"))
                .collect(),
        ),
        (
            "volumes",
            json::items(pod, "/volumes")
                .iter()
                .filter(|volume| !has_logs(volume))
                .map(|volume| json::text(volume, "/name"))
                .collect(),
        ),
    ];
    let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
    lists
        .map(|(what, names)| format!("these {what} of the old pods are dropped: {}", names.join(", ")))
        .collect()
}
