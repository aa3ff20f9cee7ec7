//! Copies the revocation list to the nodes' Secrets, and reports the brokers that do not enforce it. Copying
//! does not need the spec.

use super::reports::NodeResponses;
use crate::{
    certificates::{
        CertificateAuthority, bytes,
        revocation::{self, HOW_TO_SHORTEN, MAX_BYTES},
        text,
    },
    clock,
    cluster::{observe::Observed, spec::ValidatedCluster},
    context::Context,
    triggers::ClusterKey,
    write::{self, WriteError},
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use ottla_api::{cluster::Listener, names};
use ottla_client::admin::{REVOCATION_FILE, Revocation, RevocationList, fingerprint};
use serde_json::json;
use std::collections::BTreeSet;

/// The revocation list that was written to the nodes' Secrets.
#[derive(Debug, Default)]
pub struct DistributedRevocations {
    list: RevocationList,
    /// The list in the CA's Secret had to be corrected, which a concurrent write may have prevented.
    is_corrected: bool,
}

fn is_node_secret(secret: &&Secret) -> bool {
    names::pool_and_id(*secret).is_some()
}

/// Merges the CA's list with the nodes' copies, so that revocations survive the loss or rollback of the CA's
/// Secret.
fn merged(ca: Option<&Secret>, existing: &[Secret], now: Timestamp) -> RevocationList {
    let authority = ca.and_then(CertificateAuthority::read);
    let pruned = |secret| {
        let mut list = revocation::read(secret);
        revocation::prune(&mut list, authority.as_ref(), now);
        list.subjects
    };

    let mut list = RevocationList { subjects: pruned(ca), ..RevocationList::default() };
    for secret in existing.iter().filter(is_node_secret) {
        revocation::extend(&mut list, pruned(Some(secret)));
    }
    list
}

/// The certificates that the cluster in the backup had revoked. Its restore waits until they are on the list,
/// which an export or a manifest may lack.
fn revoked_in_backup(cluster: &ClusterKey, context: &Context) -> Vec<(String, Revocation)> {
    let revoked =
        context.metadata.image(cluster).map(|image| ottla_backup::state::revoked_certificates(&image));
    let entry = |(subject, (issued_before, expires))| (subject, Revocation { issued_before, expires });
    revoked.unwrap_or_default().into_iter().map(entry).collect()
}

/// Updates the revocation list in all Secrets. `existing` are the Secrets read at the start of the
/// reconciliation, and `updated` are the Secrets applied since.
///
/// # Errors
/// The API server does not respond, or rejects a write.
pub async fn distribute(
    cluster: &ClusterKey,
    (existing, updated): (&[Secret], &[Secret]),
    observed: &Observed,
    context: &Context,
) -> Result<DistributedRevocations, WriteError> {
    let from_backup = revoked_in_backup(cluster, context);
    if from_backup.is_empty() && existing.iter().all(|secret| text(secret, REVOCATION_FILE).is_none()) {
        return Ok(DistributedRevocations::default());
    }

    let namespace = &cluster.namespace;
    let writer = &context.writer;
    let ca_name = names::clients_ca_secret(&cluster.name);
    let ca = existing.iter().find(|secret| secret.name_any() == ca_name);
    let mut list = merged(ca, existing, clock::now());
    revocation::extend(&mut list, from_backup);
    let correction = ca.and_then(|ca| revocation::patch(ca, &list));

    let mut nodes: Vec<_> = existing.iter().chain(updated).filter(is_node_secret).collect();
    let leaving = read_removed_node_secrets(cluster, &nodes, observed, context).await?;
    nodes.extend(&leaving);
    let bundles: BTreeSet<_> =
        nodes.iter().filter_map(|secret| text(secret, names::CLIENTS_CA_FILE)).collect();
    list.issuers = bundles.into_iter().flat_map(revocation::issuers).collect();
    let file = list.to_string();

    let mut outdated: BTreeSet<_> = nodes.iter().map(|secret| secret.name_any()).collect();
    for current in nodes.iter().filter(|secret| text(secret, REVOCATION_FILE) == Some(&file)) {
        outdated.remove(&current.name_any());
    }

    // A Secret that is refused must not keep the list from the other nodes.
    let patch = json!({"data": {REVOCATION_FILE: bytes(&file)}});
    let mut result = Ok(());
    for name in outdated {
        result = result.and(writer.patch_if_exists::<Secret>(namespace, &name, &patch).await.map(drop));
    }
    result?;

    // The kubelet updates the files of a changed pod at once.
    let digest = fingerprint(file.as_bytes());
    for pod in observed.pods.iter().filter(|pod| pod.annotations().get(names::REVOCATIONS) != Some(&digest)) {
        let patch = json!({"metadata": {"uid": pod.uid(), "annotations": {names::REVOCATIONS: digest}}});
        write::optional(writer.patch_if_exists::<Pod>(namespace, &pod.name_any(), &patch).await)?;
    }

    if let Some(patch) = &correction {
        writer.patch_if_exists::<Secret>(namespace, &ca_name, patch).await?;
    }
    Ok(DistributedRevocations { list, is_corrected: correction.is_some() || ca.is_none() })
}

/// The Secrets of nodes that have left the spec. They serve clients until their partitions have moved.
async fn read_removed_node_secrets(
    cluster: &ClusterKey,
    known: &[&Secret],
    observed: &Observed,
    context: &Context,
) -> Result<Vec<Secret>, WriteError> {
    let all = observed.stateful_sets.iter().map(|set| names::node_secret(&set.name_any()));
    let others = all.filter(|name| known.iter().all(|secret| secret.name_any() != *name)).collect();
    let mut secrets = super::read(context.writer.client(), &cluster.namespace, others).await?;
    secrets.retain(|secret| write::has_same_owner(secret.labels(), &names::labels(&cluster.name)));
    Ok(secrets)
}

impl DistributedRevocations {
    /// Adds warnings about revocations that are not enforced. Returns whether to check again soon.
    pub(super) fn report(
        &self,
        cluster: &ValidatedCluster,
        responses: &NodeResponses,
        warnings: &mut BTreeSet<String>,
    ) -> bool {
        let percent = revocation::size(&self.list) * 100 / MAX_BYTES;
        if percent >= 80 {
            warnings.insert(format!(
                "the certificate revocation list is {percent}% full, and a full list revokes no more users: {HOW_TO_SHORTEN}"
            ));
        }

        let is_needed = cluster.exposed_listeners().into_iter().any(Listener::requires_client_certificates)
            && self.list.subjects.values().any(|subject| subject.issued_before > 0);
        let expected_digest = fingerprint(self.list.to_string().as_bytes());
        let mut is_pending = self.is_corrected;
        for node in cluster.nodes.iter().filter(|node| is_needed && node.is_broker()) {
            let Some(Ok(report)) = responses.get(&node.id) else { continue };
            if report.revocations.as_ref() != Some(&expected_digest) {
                is_pending = true;
                warnings.insert(format!(
                    "node {} still accepts revoked user certificates: it has not loaded the latest \
                     revocation list yet",
                    node.id
                ));
            }
        }
        is_pending
    }
}
