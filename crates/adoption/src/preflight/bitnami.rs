//! What is specific to a release of the Bitnami chart.

use std::collections::BTreeSet;
use std::io::Read as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::node::{SourceNode, USE_MIRRORMAKER};
use super::sasl;
use super::survey::{Findings, Survey};
use crate::error::{Result, refuse};
use crate::json::{self, Fields, merged};
use crate::kinds::{PDBS, SECRETS, STATEFUL_SETS};
use crate::plan::{AdoptionPlan, ReversibleChange, SourceCluster, SourceKind, never_prune, operator_labels};
use crate::platform::Platform;

const CONFIG_FILE: &str = "/opt/bitnami/kafka/config/server.properties";
const KAFKA_SETS: &str = "app.kubernetes.io/part-of=kafka";
const MAX_RELEASE_BYTES: u64 = 64 << 20;

pub(super) fn sources(platform: &dyn Platform) -> Result<Vec<SourceCluster>> {
    let sets = platform.list(STATEFUL_SETS, KAFKA_SETS)?;
    let releases: BTreeSet<_> = sets.iter().filter_map(|it| it.label("app.kubernetes.io/instance")).collect();
    Ok(releases
        .into_iter()
        .map(|it| SourceCluster { kind: SourceKind::Bitnami, name: it.to_owned() })
        .collect())
}

pub(super) fn survey(platform: &dyn Platform, source: &SourceCluster, name: &str) -> Result<Survey> {
    let sets = platform.list(STATEFUL_SETS, &format!("{},{KAFKA_SETS}", source.selector()))?;
    if sets.is_empty() {
        return refuse(format!(
            "Helm release {} has no Kafka StatefulSet here: check the name and --namespace",
            source.name
        ));
    }
    let mut nodes = Vec::new();
    for set in &sets {
        let pool =
            if set.label("app.kubernetes.io/component") == Some("broker") { "broker" } else { "controller" };
        for ordinal in 0..set.at("/spec/replicas").as_u64().unwrap_or(1) {
            let node = SourceNode::read(platform, &format!("{}-{ordinal}", set.name()), CONFIG_FILE)?;
            if node.pod.label("controller-revision-hash") != set.at("/status/updateRevision").as_str() {
                return refuse(format!(
                    "pod {} has an outdated template: finish the rolling restart",
                    node.pod.name()
                ));
            }
            nodes.push(SourceNode { workload: set.name().to_owned(), pool: pool.to_owned(), ..node });
        }
    }
    Survey::read(platform, name, (sets, nodes), &sasl::credentials)
}

pub(super) fn complete(
    platform: &dyn Platform,
    survey: &Survey,
    plan: &mut AdoptionPlan,
    findings: &mut Findings,
) -> Result<()> {
    // Helm's records go first: `helm uninstall` would delete the Services that clients use.
    let mut records = platform.list(SECRETS, &format!("owner=helm,name={}", plan.source.name))?;
    records.sort_by_key(|it| it.label("version").and_then(|it| it.parse::<u64>().ok()));
    if records.last().is_some_and(|it| chart_name(it).as_deref() != Some("kafka")) {
        findings
            .refusals
            .insert(format!("Kafka is only a part of Helm release {}: {USE_MIRRORMAKER}", plan.source.name));
    }
    plan.retired.extend(records.iter().map(|it| (SECRETS.to_owned(), it.name().to_owned())));
    for set in &survey.workloads {
        let retain = json!({"whenDeleted": "Retain", "whenScaled": "Retain"});
        let patch = json!({"spec": {"persistentVolumeClaimRetentionPolicy": retain}});
        plan.pauses.push(ReversibleChange::new(STATEFUL_SETS, set, patch));
        plan.guarded.push((STATEFUL_SETS.to_owned(), set.name().to_owned()));
        plan.retired.push((STATEFUL_SETS.to_owned(), set.name().to_owned()));
    }
    let selector = survey.selector(&plan.source);
    // The old budget does not count the node that is moving, so a drain could stop a second one.
    for budget in platform.list(PDBS, &selector)? {
        let patch = json!({"spec": {"maxUnavailable": 0, "minAvailable": null}});
        plan.pauses.push(ReversibleChange::new(PDBS, &budget, patch));
        plan.guarded.push((PDBS.to_owned(), budget.name().to_owned()));
    }
    let secrets = platform.list(SECRETS, &selector)?;
    plan.handovers.extend(secrets.iter().map(|it| ReversibleChange::new(SECRETS, it, never_prune())));
    plan.guarded.extend(secrets.iter().map(|it| (SECRETS.to_owned(), it.name().to_owned())));
    import_logins(platform, survey, plan, findings)
}

fn import_logins(
    platform: &dyn Platform,
    survey: &Survey,
    plan: &mut AdoptionPlan,
    findings: &mut Findings,
) -> Result<()> {
    let (name, properties) =
        (format!("{}.adoption-sasl", survey.name), sasl::security_properties(survey, findings));
    plan.secrets.push(json::secret(
        &name,
        &operator_labels(&survey.name),
        &[("security.properties", &properties)],
    ));
    plan.cluster = merged(&plan.cluster, &json!({"spec": {"adoption": {"saslSecret": name}}}));
    plan.plain_users = sasl::plain_users(survey, findings);
    sasl::check_scram_passwords(platform, survey, &plan.plain_users, findings)?;
    findings.notes.insert(format!(
        "listener {} moves to port 9091 and admits only nodes: applications must not use it",
        survey.replication.name
    ));
    Ok(())
}

/// Helm stores a release as JSON, compressed and in Base64.
fn chart_name(record: &Value) -> Option<String> {
    let compressed = BASE64_STANDARD.decode(record.decoded("release")?).ok()?;
    let reader = flate2::read::GzDecoder::new(&*compressed).take(MAX_RELEASE_BYTES);
    let release: Value = serde_json::from_reader(std::io::BufReader::new(reader)).ok()?;
    Some(release.text("/chart/metadata/name").to_owned())
}
