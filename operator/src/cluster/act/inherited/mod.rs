//! Maintains the objects that clients still use after an adoption (in-place migration): the old Services, DNS
//! names and CA Secret. It touches only objects that carry the cluster's name in [`names::ADOPTED_BY`].

mod ports;
mod services;

use crate::{
    certificates::{bytes, text},
    cluster::{
        build::{address::Addresses, adoption::dns_alias},
        observe::{self, Observed},
        spec::{Node, ValidatedCluster},
    },
    context::Context,
    write::{WriteError, failed},
};
use k8s_openapi::{
    ByteString,
    api::{
        core::v1::{Secret, Service},
        discovery::v1::EndpointSlice,
    },
};
use kube::{Api, ResourceExt, api::ObjectMeta};
use ottla_api::{
    cluster::{AdoptedNodeState, Adoption},
    names,
};
use ottla_pki::{StorePassword, trust_store};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Returns warnings for the status. Makes no request for a cluster that was not adopted.
pub(super) async fn reconcile(
    cluster: &ValidatedCluster,
    observed: &Observed,
    addresses: &Addresses,
    context: &Context,
) -> Result<Vec<String>, WriteError> {
    let Some(adoption) = &cluster.adoption else { return Ok(Vec::new()) };

    let mut warnings = Vec::new();
    if !adoption.is_pending() {
        warnings.extend(
            Box::pin(services::maintain(cluster, adoption, &observed.inherited, &context.writer)).await?,
        );
        warnings
            .extend(warn_if_rejected(Box::pin(update_strimzi_ca_secret(cluster, adoption, context)).await)?);
    }
    warnings.extend(Box::pin(apply_dns_aliases(cluster, observed, addresses, context)).await?);
    Ok(warnings)
}

/// Turns a rejected write into a warning, so that a quota or node port conflict does not stop the
/// reconciliation.
fn warn_if_rejected(result: Result<(), WriteError>) -> Result<Option<String>, WriteError> {
    let Err(error) = result else { return Ok(None) };
    match error.rejection_message() {
        Some(why) => Ok(Some(format!("spec.adoption: cannot maintain what the old clients use: {why}"))),
        None => Err(error),
    }
}

fn is_adopted_by(object: &impl ResourceExt, cluster: &ValidatedCluster) -> bool {
    object.annotations().get(names::ADOPTED_BY) == Some(&cluster.name)
}

async fn apply_dns_aliases(
    cluster: &ValidatedCluster,
    observed: &Observed,
    addresses: &Addresses,
    context: &Context,
) -> Result<Vec<String>, WriteError> {
    let client = context.writer.client();
    let namespace = &cluster.namespace;

    let mut missing = BTreeSet::new();
    for name in
        BTreeSet::from_iter(cluster.nodes.iter().filter_map(|node| Some(&cluster.adopted(node)?.subdomain)))
    {
        if observed
            .inherited
            .services
            .iter()
            .any(|service| service.name_any() == *name && is_adopted_by(service, cluster))
        {
            continue;
        }

        let service = Api::<Service>::namespaced(client.clone(), namespace).get_metadata_opt(name).await;
        if !service
            .map_err(|error| failed::<Service>(name, error))?
            .is_some_and(|service| is_adopted_by(&service, cluster))
        {
            missing.insert(name);
        }
    }

    let adopted = |node| {
        cluster.adopted(node).filter(|adopted| {
            !matches!(adopted.state, AdoptedNodeState::Source | AdoptedNodeState::Returning)
        })
    };
    let alias = |node| {
        let (node, adopted): (&Node, _) =
            (node, adopted(node).filter(|adopted| !missing.contains(&adopted.subdomain))?);
        Some(dns_alias(cluster, node, adopted, addresses.cluster_ip(&node.name)?.parse().ok()?))
    };

    let existing = observe::list::<EndpointSlice>(client, namespace, &cluster.name).await;
    let existing = existing.map_err(|error| failed::<EndpointSlice>(&cluster.name, error))?;
    context
        .writer
        .apply(namespace, &Vec::from_iter(cluster.nodes.iter().filter_map(alias)), &existing)
        .await?;

    // A node that is being removed keeps its old DNS name for as long as it has its Service.
    let mut names_to_keep = Vec::new();
    for slice in existing
        .iter()
        .filter(|slice| slice.owner_references().iter().any(|owner| owner.uid == cluster.owner.uid))
    {
        let name = slice.name_any();
        let is_used = match cluster.nodes.iter().find(|node| node.name == name) {
            Some(node) => adopted(node).is_some(),
            None => {
                let service =
                    Api::<Service>::namespaced(client.clone(), namespace).get_metadata_opt(&name).await;
                service.map_err(|error| failed::<Service>(&name, error))?.is_some()
            }
        };
        names_to_keep.extend(is_used.then_some(name));
    }
    context.writer.prune(namespace, &cluster.owner.uid, &existing, &names_to_keep).await?;

    let key = names::ADOPTED_BY;
    let name = &cluster.name;
    let warning = |service_name| {
        format!(
            "spec.adoption: the old broker names need the headless Service {service_name} with the annotation {key}={name}; restore it"
        )
    };
    Ok(missing.into_iter().map(warning).collect())
}

/// Copies the cluster CA's certificates into Strimzi's Secret, under its old truststore password.
/// Creates the Secret again if it was deleted.
async fn update_strimzi_ca_secret(
    cluster: &ValidatedCluster,
    adoption: &Adoption,
    context: &Context,
) -> Result<(), WriteError> {
    let Some(strimzi) = &adoption.strimzi_cluster else {
        return Ok(());
    };
    let api = Api::<Secret>::namespaced(context.writer.client().clone(), &cluster.namespace);
    let read = async |name: String| api.get_opt(&name).await.map_err(|error| failed::<Secret>(&name, error));
    let Some(trust_secret) = read(names::trust_secret(&cluster.name)).await? else { return Ok(()) };
    let Some(strimzi_secret) = read(names::trust_secret(strimzi)).await? else {
        let metadata = ObjectMeta {
            name: Some(names::trust_secret(strimzi)),
            annotations: Some([(names::ADOPTED_BY.to_owned(), cluster.name.clone())].into()),
            ..ObjectMeta::default()
        };
        return context.writer.apply_new(&cluster.namespace, &Secret { metadata, ..trust_secret }).await;
    };
    if !is_adopted_by(&strimzi_secret, cluster) {
        return Ok(());
    }

    let trusted = text(&trust_secret, names::CA_FILE);
    let Some(trusted) = trusted.filter(|_| trusted != text(&strimzi_secret, names::CA_FILE)) else {
        return Ok(());
    };
    let mut data = BTreeMap::from([(names::CA_FILE, bytes(trusted))]);
    let [store, password] = names::TRUST_STORE_FILES;
    if let Some(password) = text(&strimzi_secret, password) {
        let file = trust_store(trusted, StorePassword::Secret(password))
            .map_err(|error| WriteError::Certificate(error.to_string()))?;
        data.insert(store, ByteString(file));
    }
    context
        .writer
        .patch_if_exists::<Secret>(&cluster.namespace, &strimzi_secret.name_any(), &json!({"data": data}))
        .await
}
