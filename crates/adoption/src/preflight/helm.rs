//! Helm's release records (one Secret per revision). They are deleted when the migration is committed,
//! because `helm uninstall` would delete the Services that clients use.

use std::io::Read as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use super::node::USE_MIRRORMAKER;
use super::snapshot::SourceSnapshot;
use crate::error::Result;
use crate::findings::Findings;
use crate::json;
use crate::kinds::SECRETS;
use crate::plan::{AdoptionPlan, HELM_NAMESPACE};
use crate::platform::Platform;

const MAX_RELEASE_BYTES: u64 = 64 << 20;

pub(super) fn plan_release_secret_deletion(
    platform: &dyn Platform,
    snapshot: &SourceSnapshot,
    plan: &mut AdoptionPlan,
    findings: &mut Findings,
) -> Result<()> {
    let records = list_release_secrets(platform, snapshot, plan, findings)?;
    let is_kafka = |record: &Value| {
        release(record).is_some_and(|decoded| json::at(&decoded, "/chart/metadata/name") == "kafka")
    };
    if records.last().is_some_and(|record| !is_kafka(record)) {
        let name = &plan.source.name;
        findings.blockers.insert(format!("Kafka is only a part of Helm release {name}: {USE_MIRRORMAKER}"));
    }

    for record in &records {
        let namespace = json::text(record, "/metadata/namespace");
        if namespace == plan.namespace() {
            plan.objects_to_delete.push((SECRETS.to_owned(), json::name(record).to_owned()));
        } else if platform.is_allowed_in(namespace, "delete", SECRETS)? {
            findings.warnings.insert(format!("the commit deletes Helm's records in namespace {namespace}"));
            plan.remote_helm_records.push((namespace.to_owned(), json::name(record).to_owned()));
        } else {
            findings.blockers.insert(format!(
                "you may not delete Helm's records in namespace {namespace}: ask a cluster administrator"
            ));
        }
    }
    Ok(())
}

/// The release Secrets, oldest first. With `namespaceOverride` or Flux's `targetNamespace`, they are not in
/// the pods' namespace.
fn list_release_secrets(
    platform: &dyn Platform,
    snapshot: &SourceSnapshot,
    plan: &AdoptionPlan,
    findings: &mut Findings,
) -> Result<Vec<Value>> {
    let name = &plan.source.name;
    let selector = format!("owner=helm,name={name}");
    let release_namespace =
        snapshot.workloads.iter().find_map(|workload| json::annotation(workload, HELM_NAMESPACE));
    let target = release_namespace.unwrap_or(plan.namespace());

    let mut records = filter_by_target_namespace(platform.list(SECRETS, &selector)?, target);
    if records.is_empty() && release_namespace.is_some() {
        match platform.list_all_namespaces(SECRETS, &selector) {
            Ok(all) => records = filter_by_target_namespace(all, target),
            Err(error) => {
                findings.blockers.insert(format!(
                    "the records of Helm release {name} are not in this namespace, and the others cannot \
                     be searched; ask a cluster administrator: {error}"
                ));
            }
        }
    }
    records.sort_by_key(|record| json::label(record, "version").and_then(|text| text.parse::<u64>().ok()));
    Ok(records)
}

/// Other teams can have a release of the same name.
fn filter_by_target_namespace(mut records: Vec<Value>, target: &str) -> Vec<Value> {
    records.retain(|record| match release(record) {
        Some(release) => json::at(&release, "/namespace") == target,
        None => json::at(record, "/metadata/namespace") == target,
    });
    records
}

/// Helm stores a release as JSON, compressed and in Base64.
fn release(record: &Value) -> Option<Value> {
    let compressed = BASE64_STANDARD.decode(json::secret_text(record, "release")?).ok()?;
    let reader = flate2::read::GzDecoder::new(&*compressed).take(MAX_RELEASE_BYTES);
    serde_json::from_reader(std::io::BufReader::new(reader)).ok()
}
