//! Preflight checks for an adoption (in-place migration) that apply to both Strimzi and Bitnami clusters.

use std::collections::{BTreeMap, BTreeSet};

use ottla_convert::property::{PREALLOCATION, preallocates};
use ottla_quorum::{MetadataVersion, features};
use serde_json::{Value, json};

use super::node::{USE_IMPORT, USE_MIRRORMAKER};
use super::snapshot::SourceSnapshot;
use crate::error::{Result, fail_precondition};
use crate::findings::Findings;
use crate::health;
use crate::json;
use crate::kinds::{
    ADMISSION_BINDINGS, ADMISSION_POLICIES, CLUSTERS, HPAS, NETWORK_POLICIES, PODS, PVCS, SECRETS,
    STRIMZI_TOPICS, STRIMZI_USERS, VPAS,
};
use crate::members::TopicsAndUsers;
use crate::plan::{AdoptionPlan, CLUSTER_LABEL, SourceKind};
use crate::platform::{EffectiveConfig, Platform};

/// 3.9-IV0: the oldest that is tested in a mixed cluster, and the first that allows a dynamic quorum.
const OLDEST_METADATA_VERSION: i16 = 21;
/// Set by the user on a resource whose GitOps tool no longer syncs it.
const SYNC_SUSPENDED: &str = "ottla.dev/sync-suspended";
const GITOPS_TRACKING_KEYS: [&str; 4] = [
    "argocd.argoproj.io/instance",
    "argocd.argoproj.io/tracking-id",
    "helm.toolkit.fluxcd.io/name",
    "kustomize.toolkit.fluxcd.io/name",
];

pub(super) fn kafka(
    platform: &dyn Platform,
    snapshot: &SourceSnapshot,
    findings: &mut Findings,
) -> Result<()> {
    let controllers = snapshot.nodes.iter().filter(|node| node.is_controller());
    let expected: BTreeSet<_> = controllers.clone().map(|node| node.id).collect();
    let mut endpoints = controllers.map(|node| node.endpoint(&snapshot.controller_listener));
    let Some((voters, active)) =
        endpoints.find_map(|endpoint| Some((platform.voters(&endpoint).ok()?, endpoint)))
    else {
        return fail_precondition("no active controller responds: adopt the cluster when it is healthy");
    };

    if !platform.may_upgrade_features(&active)? {
        findings.blockers.insert(format!(
            "the nodes' user on listener {} may not raise feature levels, which the commit does: give it \
             the ACL Alter on the cluster",
            snapshot.controller_listener.name
        ));
    }

    let broker = snapshot.broker.endpoint(&snapshot.replication_listener);
    let metadata = platform.metadata(&broker)?;
    let brokers = Vec::from_iter(snapshot.brokers().map(|node| node.id));
    let problem = health::problem(&voters, &metadata, &brokers, None);
    findings.blockers.extend(
        problem.map(|problem| format!("{problem}: wait until the cluster is healthy and no partition moves")),
    );

    if !voters.keys().eq(&expected) || metadata.brokers.iter().any(|id| !brokers.contains(id)) {
        findings
            .blockers
            .insert("Kafka's voters or brokers are not exactly the pods: finish scaling first".to_owned());
    }
    if voters.len() < 3 {
        findings.downtime_reasons.insert(format!("the quorum of {} has no spare controller", voters.len()));
    }

    let configs = platform.topic_configs(&broker, &Vec::from_iter(metadata.topics.keys().cloned()))?;
    let min_isr = |topic| configs.get(topic)?.all.get("min.insync.replicas")?.parse().ok();
    let mut topics_at_min_isr = metadata.topics.iter().filter(|(topic, partitions)| {
        partitions.values().any(|partition| partition.replicas.len() <= min_isr(*topic).unwrap_or(1))
    });
    if let Some((topic, _)) = topics_at_min_isr.next() {
        let count = topics_at_min_isr.count() + 1;
        findings.downtime_reasons.insert(format!(
            "{count} topic(s), such as {topic}, have no more replicas than min.insync.replicas"
        ));
    }

    findings.blockers.extend(feature_problem(&snapshot.features));
    check_preallocation(&configs, findings);
    Ok(())
}

fn check_preallocation(topics: &BTreeMap<String, EffectiveConfig>, findings: &mut Findings) {
    for (topic, config) in topics {
        if config.explicit.iter().any(|(key, value)| preallocates(key, value)) {
            findings
                .blockers
                .insert(format!("topic {topic} sets preallocate, but {PREALLOCATION}: remove it first"));
        }
    }
}

fn feature_problem(levels: &BTreeMap<String, i16>) -> Option<String> {
    let metadata_version = levels.get(MetadataVersion::FEATURE).copied().unwrap_or_default();
    if metadata_version < OLDEST_METADATA_VERSION {
        return Some("metadata.version is older than 3.9: upgrade Kafka and that feature first".to_owned());
    }

    let (name, level) = levels.iter().find(|(name, level)| features::check(name, **level).is_err())?;
    let latest = MetadataVersion::LATEST;
    Some(format!(
        "{name} has level {level}, which is newer than Kafka {latest}: upgrade Ottla, or {USE_IMPORT}"
    ))
}

pub(super) fn kubernetes(
    platform: &dyn Platform,
    snapshot: &SourceSnapshot,
    findings: &mut Findings,
) -> Result<()> {
    let mut seen = BTreeSet::new();
    for pvc in snapshot.nodes.iter().flat_map(|node| &node.volumes).map(|volume| &volume.pvc) {
        let name = json::name(pvc);
        if !seen.insert(name) || *json::at(pvc, "/spec/accessModes") != json!(["ReadWriteOnce"]) {
            findings
                .blockers
                .insert(format!("PVC {name} is shared, or is not ReadWriteOnce: {USE_MIRRORMAKER}"));
        }
    }

    for (kind, field) in [(HPAS, "/spec/scaleTargetRef/name"), (VPAS, "/spec/targetRef/name")] {
        let is_target =
            |name: &str| snapshot.nodes.iter().any(|node| node.workload == name || node.pool == name);
        for scaler in platform.list(kind, "")?.iter().filter(|scaler| is_target(json::text(scaler, field))) {
            findings
                .blockers
                .insert(format!("{kind}/{} would restart or scale the nodes: delete it", json::name(scaler)));
        }
    }

    let top_level_objects =
        if snapshot.kafka.is_null() { &snapshot.workloads } else { std::slice::from_ref(&snapshot.kafka) };
    findings.blockers.extend(top_level_objects.iter().filter_map(gitops_problem));

    for kind in [PVCS, SECRETS] {
        if let Some(object) = platform.list(kind, &format!("{CLUSTER_LABEL}={}", snapshot.name))?.first() {
            findings.blockers.insert(format!(
                "{kind}/{} belongs to an earlier KafkaCluster {}: choose another name with --kafka",
                json::name(object),
                snapshot.name
            ));
        }
    }
    Ok(())
}

fn gitops_problem(object: &Value) -> Option<String> {
    let tracking_key = GITOPS_TRACKING_KEYS
        .into_iter()
        .find(|key| json::label(object, key).or(json::annotation(object, key)).is_some())?;
    (json::annotation(object, SYNC_SUSPENDED) != Some("true")).then(|| {
        format!(
            "{} {} has {tracking_key}, so Argo CD or Flux would undo the adoption: suspend its sync, and then annotate \
             it with {SYNC_SUSPENDED}=true",
            json::text(object, "/kind"),
            json::name(object)
        )
    })
}

/// Checks that the user has the RBAC permissions for the plan, and that the API server accepts the new
/// resources.
pub(super) fn admission(
    platform: &dyn Platform,
    plan: &AdoptionPlan,
    topics_and_users: &TopicsAndUsers,
    findings: &mut Findings,
) -> Result<()> {
    let created_kinds = [ADMISSION_POLICIES, ADMISSION_BINDINGS, CLUSTERS, NETWORK_POLICIES, SECRETS];
    let mut permissions = BTreeSet::from([("create", PODS), ("patch", PODS)]);
    permissions.extend(
        created_kinds.into_iter().flat_map(|kind| ["create", "patch", "delete"].map(|verb| (verb, kind))),
    );
    permissions.extend(plan.write_protected_objects.iter().map(|(kind, _)| ("patch", kind.as_str())));
    permissions.extend(plan.objects_to_delete.iter().map(|(kind, _)| ("delete", kind.as_str())));
    if plan.source.kind == SourceKind::Strimzi {
        permissions.extend([
            ("patch", STRIMZI_TOPICS),
            ("delete", STRIMZI_TOPICS),
            ("delete", STRIMZI_USERS),
        ]);
    }

    if !platform.is_allowed("*", "*")? {
        for (verb, kind) in permissions {
            if !platform.is_allowed(verb, kind)? {
                findings.blockers.insert(format!("you may not {verb} {kind}: ask a cluster administrator"));
            }
        }
    }

    for secret in &plan.secrets {
        if platform.get(SECRETS, json::name(secret))?.is_some() {
            findings
                .blockers
                .insert(format!("Secret {} exists: choose another name with --kafka", json::name(secret)));
        }
    }
    if !findings.blockers.is_empty() {
        return Ok(());
    }

    match platform.dry_run(&json!(plan.cluster)) {
        Ok(()) => topics_and_users.dry_run(platform, findings),
        Err(error) => {
            findings.blockers.insert(format!(
                "the KafkaCluster is rejected; check that the operator of this version is installed: {error}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(metadata_version: i16, other: (&str, i16)) -> String {
        let levels = [(MetadataVersion::FEATURE, metadata_version), other];
        feature_problem(&levels.map(|(name, level)| (name.to_owned(), level)).into()).unwrap_or_default()
    }

    #[test]
    fn only_features_from_3_9_to_the_latest_can_be_adopted() {
        let oldest = MetadataVersion::from_name("3.9").unwrap().level();
        let latest = MetadataVersion::LATEST.level();
        let supported = ("kraft.version", 1);

        assert!(problem(oldest - 1, supported).contains("older than 3.9"));
        assert_eq!(problem(oldest, supported), "");
        assert_eq!(problem(latest, supported), "");
        assert!(problem(latest + 1, supported).starts_with("metadata.version has level 34, which is newer"));
        assert!(problem(latest, ("share.version", 3)).starts_with("share.version has level 3,"));
        assert!(problem(latest, ("new.version", 1)).starts_with("new.version has level 1,"));
    }
}
