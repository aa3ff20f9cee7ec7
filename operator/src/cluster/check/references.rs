//! Checks that the objects that pods reference by name exist. A pod cannot start without them, so this runs
//! before any node is restarted.

use crate::cluster::{
    build::Workload,
    observe::{Observed, ignore_forbidden, ignore_invalid_name},
    spec::{
        Invalid, ValidatedCluster,
        pods::{Kind, Reference, references},
    },
};
use k8s_openapi::api::{
    core::v1::{ConfigMap, PersistentVolumeClaim, Secret, ServiceAccount},
    scheduling::v1::PriorityClass,
};
use kube::{Api, Client, Resource, ResourceExt, core::NamespaceResourceScope};
use ottla_api::names;
use serde::de::DeserializeOwned;
use std::{collections::BTreeSet, fmt::Debug};

/// Looks up each object that `workload` references, and returns the missing ones. An object that the operator
/// has no permission to read is assumed to exist.
///
/// # Errors
/// A request to the API server fails.
async fn find_missing(
    client: &Client,
    namespace: &str,
    workload: &Workload,
) -> Result<BTreeSet<Reference>, kube::Error> {
    let templates = workload.nodes.iter().filter_map(|n| n.stateful_set.spec.as_ref()).map(|s| &s.template);
    let mut missing = BTreeSet::new();
    for reference in templates.flat_map(references).collect::<BTreeSet<_>>() {
        let name = reference.name.as_str();
        let lookup = match reference.kind {
            Kind::PriorityClass => exists(&Api::<PriorityClass>::all(client.clone()), name).await,
            Kind::ServiceAccount => exists_in_namespace::<ServiceAccount>(client, namespace, name).await,
            Kind::Secret => exists_in_namespace::<Secret>(client, namespace, name).await,
            Kind::ConfigMap => exists_in_namespace::<ConfigMap>(client, namespace, name).await,
            Kind::PersistentVolumeClaim => {
                exists_in_namespace::<PersistentVolumeClaim>(client, namespace, name).await
            }
        };
        if !lookup? {
            missing.insert(reference);
        }
    }
    Ok(missing)
}

async fn exists_in_namespace<K>(client: &Client, namespace: &str, name: &str) -> Result<bool, kube::Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    exists(&Api::<K>::namespaced(client.clone(), namespace), name).await
}

async fn exists<K>(api: &Api<K>, name: &str) -> Result<bool, kube::Error>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let response = ignore_invalid_name(api.get_metadata_opt(name).await);
    Ok(ignore_forbidden(response)?.is_none_or(|object| object.is_some()))
}

/// A missing object blocks the spec if a new or changed node needs it. Otherwise it causes only a warning,
/// because a running pod does not need it until its next start.
///
/// # Errors
/// The first missing reference of a node that is about to be created or changed.
fn evaluate_missing(
    cluster: &ValidatedCluster,
    workload: &Workload,
    observed: &Observed,
    missing: &BTreeSet<Reference>,
) -> Result<Vec<String>, Invalid> {
    let set_of = |name: &str| observed.stateful_sets.iter().find(|s| s.name_any() == name);
    for (node, rendered) in cluster.nodes.iter().zip(&workload.nodes) {
        let is_changing = set_of(&node.name)
            .is_none_or(|set| set.annotations().get(names::SPEC_DIGEST) != Some(&node.spec_digest));
        let template = rendered.stateful_set.spec.as_ref().map(|s| &s.template);
        let required = template.map(references).unwrap_or_default();
        if let Some(first) = required.intersection(missing).next().filter(|_| is_changing) {
            return Err(Invalid::Missing { pool: node.pool.clone(), reference: first.clone() });
        }
    }

    let warning = |reference: &Reference| {
        format!(
            "{reference} no longer exists: running pods are not affected, but cannot restart until it is \
             re-created"
        )
    };
    Ok(missing.iter().map(warning).collect())
}

/// Checks the pods' references. Returns warnings about missing objects that are not needed right now.
///
/// # Errors
/// The outer error is a failed API request. The inner error is the first missing reference of a new or
/// changed node.
pub async fn check(
    cluster: &ValidatedCluster,
    workload: &Workload,
    observed: &Observed,
    client: &Client,
) -> Result<Result<Vec<String>, Invalid>, kube::Error> {
    let missing = find_missing(client, &cluster.namespace, workload).await?;
    Ok(evaluate_missing(cluster, workload, observed, &missing))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::build::{address::Addresses, workload},
        fixtures::{cluster, validated},
    };
    use serde_json::json;

    #[test]
    fn a_missing_reference_blocks_changes_but_only_warns_for_running_nodes() {
        let with = |account: &str| {
            let cluster = cluster(|s| s["pods"] = json!({"serviceAccountName": account}));
            validated(&cluster, &Observed::default()).unwrap()
        };
        let old = with("old");
        let new = with("new");
        let render = |c: &ValidatedCluster| workload(c, &Observed::default(), &Addresses::default());
        let missing =
            |name: &str| BTreeSet::from([Reference { kind: Kind::ServiceAccount, name: name.into() }]);

        let error = evaluate_missing(&old, &render(&old), &Observed::default(), &missing("old")).unwrap_err();
        assert_eq!(error.reason(), "ReferenceNotFound");
        assert!(error.to_string().contains("ServiceAccount old does not exist"), "{error}");

        let sets = render(&old).nodes.into_iter().map(|n| n.stateful_set).collect();
        let running = Observed { stateful_sets: sets, ..Observed::default() };
        let warnings = evaluate_missing(&old, &render(&old), &running, &missing("old")).unwrap();
        assert_eq!(warnings.len(), 1);
        assert!(evaluate_missing(&new, &render(&new), &running, &missing("new")).is_err());
        assert_eq!(evaluate_missing(&new, &render(&new), &running, &BTreeSet::new()), Ok(Vec::new()));
    }
}
