//! Manages a cluster's certificate Secrets: the node certificates, the operator's client certificate, the
//! cluster CA and the clients CA ([`crate::certificates`]).
//!
//! A node's pod mounts its Secret, and the node reloads it when it changes, so nothing here causes a restart.
//! Each CA key is in a single Secret that no pod mounts. Secrets are read by name.

mod authorities;
mod expiry;
pub mod kubectl;
mod node_file;
mod renewal;
mod reports;
pub mod retention;
mod revocation;
pub mod stored;

use super::refusals::{Dependents, Refusals};
use crate::{
    certificates::{IssueError, authority::OPTIONAL_KEYS, text},
    clock,
    cluster::{
        build::{address::Addresses, pinned},
        observe::{Observed, find_by_name},
        plan::security_enforcement::SecurityReports,
        spec::ValidatedCluster,
    },
    context::Context,
    ids,
    write::{self, WriteError},
};
use authorities::CaRotation;
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{Api, Client, ResourceExt};
use node_file::SecretUsage;
use ottla_api::{
    cluster::{CaStatus, EnforcementMode, SecurityStatus},
    names,
};
use ottla_client::admin::Identity;
use renewal::{Generators, Renewal, RenewalInputs};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const PREVIOUS_CA_ADMITS_NODES: &str = "spec.security.clusterCa: certificates of the previous CA still have \
    full access, until every node is ready and uses the new CA, and no node is being removed";

/// Reads the operator's TLS client identity from its Secret, if that is valid.
pub fn identity(secret: &Secret) -> Option<Identity> {
    let part = |key| text(secret, key).unwrap_or_default().as_bytes();
    let certificate = part(names::CERTIFICATE_FILE);
    let key = part(names::KEY_FILE);
    Identity::read(certificate, key, part(names::CA_FILE)).ok()
}

/// The result of reconciling the certificates.
#[derive(Debug, Default)]
pub struct Certificates {
    /// The operator's TLS client identity.
    pub operator: Option<Identity>,
    /// Messages for the user about replaced CAs.
    pub notices: Vec<String>,
    /// The reasons why user-provided Secrets were rejected.
    pub secret_errors: BTreeSet<String>,
    /// For `status.warnings`.
    pub warnings: BTreeSet<String>,
    /// For the status.
    pub ca_statuses: Vec<CaStatus>,
    /// The nodes' reports on the Secrets that they have loaded. Normally empty for an unsecured cluster.
    pub reports: SecurityReports,
    /// The spec references Secrets, or a previous CA waits for the nodes. No watch reports either change.
    pub is_polled: bool,
    /// At least one node has not loaded the revocation list yet.
    pub is_revoking: bool,
}

/// Reads the cluster's Secrets, issues the certificates that are due, and writes them.
///
/// # Errors
/// A request to the API server fails, unless `refusals` tolerates that and the stored CAs can sign.
pub async fn reconcile(
    cluster: &ValidatedCluster,
    observed: &Observed,
    addresses: &Addresses,
    before: Option<&SecurityStatus>,
    refusals: &mut Refusals,
    context: &Context,
) -> Result<Certificates, WriteError> {
    let client = context.writer.client();
    let referenced = referenced_secrets(cluster);
    let has_references = !referenced.is_empty();
    let (existing, user_provided) = futures::try_join!(
        read_owned_secrets(client, cluster),
        read(client, &cluster.namespace, referenced)
    )?;
    let owner = retention::owner(cluster, observed);
    let result = retention::update(&cluster.key(), owner, &existing, &context.writer).await;
    refusals.tolerate(result, Dependents::None)?;

    let existing = &*existing;
    let user_provided = &*user_provided;
    let now = clock::now();
    let inputs =
        RenewalInputs { cluster, addresses, observed, existing, user_provided, nodes_up_to_date: false, now };
    let mut renewal = renew_and_write(&inputs, refusals, context).await?;
    let result =
        revocation::distribute(&cluster.key(), (existing, &renewal.secrets), observed, context).await;
    let revocations = refusals.tolerate(result, Dependents::None)?.unwrap_or_default();

    let (mut reports, mut responses) = (SecurityReports::default(), reports::NodeResponses::new());
    if needs_node_reports(cluster, before, &renewal) {
        responses =
            reports::query_nodes(cluster, observed, renewal.operator.as_ref().and_then(identity)).await;
        if renewal.secrets.is_empty()
            && reports::summarize(cluster, &responses, &renewal.node_fingerprints).are_complete(cluster)
        {
            renewal = renew_and_write(&RenewalInputs { nodes_up_to_date: true, ..inputs }, refusals, context)
                .await?;
        }
        reports = reports::summarize(cluster, &responses, &renewal.node_fingerprints);
        trigger_secret_refresh(cluster, &renewal.node_fingerprints, observed, context).await?;
    }
    let is_revoking = revocations.report(cluster, &responses, &mut renewal.warnings);
    if renewal.is_retiring_ca && reports.pending.is_empty() {
        renewal.warnings.insert(PREVIOUS_CA_ADMITS_NODES.to_owned());
    }
    let is_polled = has_references || renewal.is_retiring_ca;

    let newest: BTreeMap<_, _> =
        existing.iter().chain(&renewal.secrets).map(|secret| (secret.name_any(), secret)).collect();
    let expiries = expiry::of(&cluster.name, newest.into_values());
    context.metrics.certificates.set(&cluster.namespace, &cluster.name, expiries);

    let Renewal { operator, notices, secret_errors, warnings, ca_statuses, .. } = renewal;
    Ok(Certificates {
        operator: operator.as_ref().and_then(identity),
        notices,
        secret_errors,
        warnings,
        ca_statuses,
        reports,
        is_polled,
        is_revoking,
    })
}

/// Issues the certificates that are due and writes their Secrets, the CAs first. The result lacks the nodes'
/// Secrets that were refused. It keeps the shared ones, so that a rotation does not advance without them.
async fn renew_and_write(
    inputs: &RenewalInputs<'_>,
    refusals: &mut Refusals,
    context: &Context,
) -> Result<Renewal, WriteError> {
    let mut renewal = with_generators(|generators| inputs.renew(generators))?;
    if refusals.tolerate(write_ca_secrets(&renewal, inputs, context).await, Dependents::None)?.is_none() {
        // Nothing may be signed by a CA that is not stored.
        renewal = with_generators(|generators| inputs.renew_with(CaRotation::Waits, generators))?;
        write_ca_secrets(&renewal, inputs, context).await?;
    }

    let RenewalInputs { cluster, existing, .. } = inputs;
    let is_shared = |secret: &Secret| renewal::common_secrets(&cluster.name).contains(&secret.name_any());
    let others = renewal.secrets.iter().filter(|secret| !is_ca_secret(&cluster.name, secret));
    let (shared, mut of_nodes): (Vec<_>, Vec<_>) = others.cloned().partition(is_shared);
    let results = context.writer.apply_each(&cluster.namespace, &shared, existing, |_| None).await;
    refusals.tolerate_each(&shared, results, |_| Dependents::None)?;

    of_nodes.retain(|secret| !is_for_blocked_new_node(secret, inputs, refusals));
    let results = context.writer.apply_each(&cluster.namespace, &of_nodes, existing, |_| None).await;
    let applied = refusals.tolerate_each(&of_nodes, results, Dependents::of)?;
    renewal
        .secrets
        .retain(|secret| is_shared(secret) || find_by_name(&applied, &secret.name_any()).is_some());
    Ok(renewal)
}

/// Whether the Secret would be the first of a node that cannot be created. Secrets are not listed, so after a
/// revert only the node's Service would lead to it, and that may be the refused object.
fn is_for_blocked_new_node(secret: &Secret, inputs: &RenewalInputs<'_>, refusals: &Refusals) -> bool {
    let Some((pool, id)) = names::pool_and_id(secret) else { return false };
    let node = names::node(&inputs.cluster.name, &pool, id);

    refusals.blocker_of(id).is_some()
        && inputs.existing_secret(&secret.name_any()).is_none()
        && pinned::deployed_set(&node, inputs.observed).is_none()
}

/// Runs `renew` with random keys and passwords.
fn with_generators(
    renew: impl FnOnce(&mut Generators<'_>) -> Result<Renewal, IssueError>,
) -> Result<Renewal, WriteError> {
    let renewal = renew(&mut Generators {
        key: &mut ottla_pki::generate_key,
        password: &mut || ids::random().to_string(),
    });
    renewal.map_err(|error| match error {
        IssueError::UnusableAuthority(why) => WriteError::SecretUnusable(why),
        error => WriteError::Certificate(error.to_string()),
    })
}

async fn write_ca_secrets(
    renewal: &Renewal,
    inputs: &RenewalInputs<'_>,
    context: &Context,
) -> Result<(), WriteError> {
    for secret in renewal.secrets.iter().filter(|secret| is_ca_secret(&inputs.cluster.name, secret)) {
        write_ca_secret(secret, inputs, context).await?;
    }
    Ok(())
}

fn is_ca_secret(cluster: &str, secret: &Secret) -> bool {
    [names::cluster_ca_secret(cluster), names::clients_ca_secret(cluster)].contains(&secret.name_any())
}

/// Writes a CA Secret, but never overwrites one that this reconciliation has not read.
async fn write_ca_secret(
    secret: &Secret,
    inputs: &RenewalInputs<'_>,
    context: &Context,
) -> Result<(), WriteError> {
    let namespace = &inputs.cluster.namespace;
    let name = secret.name_any();
    if inputs.existing_secret(&name).is_none() {
        return context.writer.apply_new(namespace, secret).await;
    }

    let applied_secrets =
        context.writer.apply(namespace, std::slice::from_ref(secret), inputs.existing).await?;

    // Server-side apply keeps keys of other field managers. In a restored Secret that would keep a previous
    // CA trusted, or repeat a rotation step forever.
    let is_stale = |key: &&str| {
        text(secret, key).is_none() && applied_secrets.iter().any(|applied| text(applied, key).is_some())
    };
    let stale: BTreeMap<_, _> =
        OPTIONAL_KEYS.into_iter().filter(is_stale).map(|key| (key, json!(null))).collect();
    if !stale.is_empty() {
        context.writer.patch::<Secret>(namespace, &name, &json!({"data": stale})).await?;
    }
    Ok(())
}

/// Whether any pending step depends on the nodes having loaded their Secrets.
fn needs_node_reports(
    cluster: &ValidatedCluster,
    before: Option<&SecurityStatus>,
    renewal: &Renewal,
) -> bool {
    let was_secured = before.is_some_and(|status| {
        !status.pending_nodes.is_empty()
            || status.protections.values().any(|mode| *mode != EnforcementMode::Absent)
    });
    let is_rotating = renewal.ca_statuses.iter().any(|ca| ca.next_signs_at.is_some() || ca.trusts_former);
    cluster.is_secured()
        || was_secured
        || renewal.changes_protocol
        || is_rotating
        || !renewal.notices.is_empty()
}

/// The names of the user-provided Secrets that the spec references.
fn referenced_secrets(cluster: &ValidatedCluster) -> BTreeSet<String> {
    let ca_specs = [&cluster.security.cluster_ca, &cluster.security.clients_ca].into_iter().flatten();
    let listener_secrets =
        cluster.listeners.iter().flat_map(SecretUsage::for_listener).map(|(_, secret)| secret);
    let adoption_secret = cluster.pending_adoption().and_then(|adoption| adoption.sasl_secret.as_ref());
    ca_specs.flat_map(|ca| &ca.secret_name).chain(listener_secrets).chain(adoption_secret).cloned().collect()
}

/// Annotates pods whose certificates are outdated. The kubelet refreshes the Secret volumes of a changed pod
/// immediately. Otherwise it takes about a minute, which is too long if connections depend on them.
async fn trigger_secret_refresh(
    cluster: &ValidatedCluster,
    certificates: &BTreeMap<String, String>,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let fingerprints = certificates.iter().map(|(node, fingerprint)| (names::pod(node), fingerprint));
    let patches = fingerprints.filter_map(|(name, fingerprint)| {
        let pod = observed.pods.iter().find(|pod| pod.name_any() == name)?;
        let change =
            json!({"metadata": {"uid": pod.uid()?, "annotations": {names::CERTIFICATE: fingerprint}}});
        (pod.annotations().get(names::CERTIFICATE) != Some(fingerprint)).then_some((name, change))
    });

    let annotate = async |(name, change): (String, serde_json::Value)| {
        write::optional(context.writer.patch_if_exists::<Pod>(&cluster.namespace, &name, &change).await)
    };
    try_join_all(patches.map(annotate)).await.map(drop)
}

/// Reads the cluster's Secrets. A foreign Secret with a CA's name fails the reconciliation, so that nothing
/// is signed by a CA that cannot be stored. Any other foreign Secret causes an error when it is written.
async fn read_owned_secrets(client: &Client, cluster: &ValidatedCluster) -> Result<Vec<Secret>, WriteError> {
    let names = cluster.nodes.iter().map(|node| names::node_secret(&node.name));
    let names = names.chain(renewal::common_secrets(&cluster.name)).collect();
    let secrets = read(client, &cluster.namespace, names).await?.into_iter();

    let expected_labels = names::labels(&cluster.name);
    let (owned_secrets, foreign): (Vec<_>, Vec<_>) =
        secrets.partition(|secret| write::has_same_owner(secret.labels(), &expected_labels));
    match foreign.iter().find(|secret| is_ca_secret(&cluster.name, secret)) {
        Some(secret) => Err(WriteError::ForeignCa { name: secret.name_any(), cluster: cluster.name.clone() }),
        None => Ok(owned_secrets),
    }
}

/// Reads the Secrets with these names, skipping those that do not exist.
async fn read(client: &Client, namespace: &str, names: BTreeSet<String>) -> Result<Vec<Secret>, WriteError> {
    let api = &Api::<Secret>::namespaced(client.clone(), namespace);
    let read_one =
        |name: String| async move { api.get_opt(&name).await.map_err(|error| read_error(&name, error)) };
    Ok(try_join_all(names.into_iter().map(read_one)).await?.into_iter().flatten().collect())
}

fn read_error(name: &str, source: kube::Error) -> WriteError {
    WriteError::Api { kind: "Secret".to_owned(), name: name.to_owned(), source: Box::new(source) }
}

/// Deletes the Secret of a removed node.
///
/// # Errors
/// A request to the API server fails.
pub async fn delete_node_secret(
    cluster: &ValidatedCluster,
    node: &str,
    context: &Context,
) -> Result<(), WriteError> {
    let name = names::node_secret(node);
    let api: Api<Secret> = Api::namespaced(context.writer.client().clone(), &cluster.namespace);
    let secret = api.get_metadata_opt(&name).await.map_err(|error| read_error(&name, error))?;
    let Some(secret) = secret else { return Ok(()) };

    match secret.uid() {
        Some(uid) if secret.labels().get(names::CLUSTER) == Some(&cluster.name) => {
            context.writer.delete::<Secret>(&cluster.namespace, &name, uid).await
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
