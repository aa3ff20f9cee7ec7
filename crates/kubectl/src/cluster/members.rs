//! Finds a cluster's dependent resources (tenants, topics, users and Kafka Connect) that have problems, in
//! the cluster's namespace and in its tenants' namespaces.

use std::collections::BTreeSet;

use ottla_api::KafkaTenant;
use ottla_api::json::kind;
use ottla_api::reasons::Reason;
use ottla_api::reasons::connect::{CLUSTER_NOT_FOUND, HIBERNATED, SCALED_TO_ZERO};
use ottla_api::reasons::connector::WORKERS_STOPPED;
use serde_json::Value;

use super::{Cluster, DependentResource, TOPIC_AND_USER_KINDS, read_tenant};
use crate::connect_resources;
use crate::kubectl::Kubectl;
use crate::object::{CONNECT, has_reason};

const TENANTS: &str = "kafkatenants.ottla.dev";
/// The reasons of workers and connectors that are stopped on purpose.
const STOP_REASONS: [Reason; 3] = [HIBERNATED, SCALED_TO_ZERO, WORKERS_STOPPED];

/// Lists resources of the given kinds in one namespace, or in all.
type List<'a> = &'a dyn Fn(&str, Option<&str>) -> anyhow::Result<Vec<Value>>;

/// Where topics and users must be looked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchScope {
    /// The namespaces of the cluster and its tenants.
    Tenants,
    /// Also all other namespaces, which can hold the orphans of a deleted tenant.
    AllNamespaces,
}

#[derive(Debug, Default)]
pub struct DependentResources {
    pub tenants: Vec<KafkaTenant>,
    /// The cluster's KafkaConnects and their KafkaConnectors.
    pub connect_resources: Vec<Value>,
    /// The resources that do not match their specs.
    pub unreconciled: Vec<DependentResource>,
    /// Resources that may be meant for this cluster: they name a cluster that does not exist, or no
    /// KafkaTenant lists their namespace.
    pub orphans: Vec<DependentResource>,
    /// A warning for each kind of resource that could not be listed.
    pub list_warnings: Vec<String>,
}

impl DependentResources {
    pub fn read(kubectl: &Kubectl, cluster: &Cluster, scope: SearchScope) -> anyhow::Result<Self> {
        let mut dependents = Self::read_with(cluster, scope, &|kinds, namespace| match namespace {
            Some(namespace) => kubectl.with_namespace(namespace).list(&[kinds]),
            None => kubectl.list(&[kinds, "--all-namespaces"]),
        })?;

        let tenant_namespaces = dependents.tenants.iter().flat_map(|tenant| &tenant.spec.namespaces);
        let namespaces = tenant_namespaces.chain([&cluster.metadata.namespace]).map(String::as_str).collect();
        let (objects, warning) = connect_resources::list_in_namespaces(kubectl, &namespaces);
        // A namespace that cannot be read is already reported.
        if dependents.list_warnings.is_empty() {
            dependents.list_warnings.extend(warning);
        }
        dependents.add_connect_resources(&objects, cluster)?;
        Ok(dependents)
    }

    fn add_connect_resources(&mut self, objects: &[Value], cluster: &Cluster) -> serde_json::Result<()> {
        for object in objects {
            let connect = if kind(object) == CONNECT {
                Some(object)
            } else {
                connect_resources::connect_of(object, objects)
            };
            let resource = DependentResource::of_connect(object, connect.unwrap_or(&Value::Null))?;
            let is_stopped = STOP_REASONS.into_iter().any(|reason| has_reason(object, reason));

            if resource.refers_to(cluster) {
                self.connect_resources.push(object.clone());
                if resource.needs_attention() && !is_stopped {
                    self.unreconciled.push(resource);
                }
            } else if connect.is_none() || has_reason(object, CLUSTER_NOT_FOUND) {
                self.orphans.push(resource);
            }
        }
        Ok(())
    }

    fn read_with(cluster: &Cluster, scope: SearchScope, list: List<'_>) -> anyhow::Result<Self> {
        let cluster_namespace = cluster.metadata.namespace.as_str();
        let mut dependents = Self::default();

        let mut objects = dependents.list_tenants(cluster_namespace, list);
        dependents.tenants = objects.iter().map(read_tenant).collect::<Result<_, _>>()?;
        dependents.tenants.retain(|tenant| tenant.spec.cluster == cluster.metadata.name);

        let namespaces = dependents.tenants.iter().flat_map(|tenant| &tenant.spec.namespaces);
        let tenant_namespaces: BTreeSet<String> =
            namespaces.filter(|namespace| *namespace != cluster_namespace).cloned().collect();
        objects.extend(dependents.list_topics_and_users(
            cluster_namespace,
            &tenant_namespaces,
            scope,
            list,
        )?);

        for object in objects {
            dependents.add(DependentResource::try_from(object)?, cluster, &tenant_namespaces);
        }
        Ok(dependents)
    }

    fn list_tenants(&mut self, namespace: &str, list: List<'_>) -> Vec<Value> {
        list(TENANTS, Some(namespace)).unwrap_or_else(|error| {
            self.list_warnings.push(format!("the tenants were not checked: {error:#}"));
            Vec::new()
        })
    }

    fn list_topics_and_users(
        &mut self,
        cluster_namespace: &str,
        tenant_namespaces: &BTreeSet<String>,
        scope: SearchScope,
        list: List<'_>,
    ) -> anyhow::Result<Vec<Value>> {
        // A single list request covers all tenants, but needs cluster-wide RBAC permissions.
        let needs_other_namespaces = scope == SearchScope::AllNamespaces || !tenant_namespaces.is_empty();
        if needs_other_namespaces && let Ok(all) = list(TOPIC_AND_USER_KINDS, None) {
            return Ok(all);
        }

        let mut all = list(TOPIC_AND_USER_KINDS, Some(cluster_namespace))?;
        let mut errors = Vec::new();
        for namespace in tenant_namespaces {
            match list(TOPIC_AND_USER_KINDS, Some(namespace.as_str())) {
                Ok(objects) => all.extend(objects),
                Err(error) => errors.push(format!("{namespace}: {error:#}")),
            }
        }

        if let Some(first) = errors.first() {
            let count = errors.len();
            self.list_warnings
                .push(format!("{count} namespace(s) of tenants were not checked, such as {first}"));
        }
        Ok(all)
    }

    fn add(&mut self, resource: DependentResource, cluster: &Cluster, tenant_namespaces: &BTreeSet<String>) {
        if !resource.needs_attention() {
            return;
        }

        let namespace = &resource.metadata.namespace;
        let is_namespace_allowed =
            *namespace == cluster.metadata.namespace || tenant_namespaces.contains(namespace);
        let has_no_cluster =
            resource.conditions.iter().any(|condition| condition.reason == CLUSTER_NOT_FOUND);
        if is_namespace_allowed && resource.refers_to(cluster) {
            self.unreconciled.push(resource);
        } else if resource.refers_to(cluster) || (is_namespace_allowed && has_no_cluster) {
            self.orphans.push(resource);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn unready(kind: &str, namespace: &str, name: &str, spec: &Value, reason: &str) -> Value {
        let ready = json!({"type": "Ready", "status": "False", "reason": reason, "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        json!({"kind": kind, "metadata": {"namespace": namespace, "name": name}, "spec": spec,
            "status": {"conditions": [ready]}})
    }

    /// Returns kubectl's error for a request, if it should fail.
    type InjectedError = fn(&str, Option<&str>) -> Option<&'static str>;

    fn read(injected_error: InjectedError) -> DependentResources {
        read_in(SearchScope::Tenants, injected_error)
    }

    fn read_in(scope: SearchScope, injected_error: InjectedError) -> DependentResources {
        let local = json!({"cluster": "demo"});
        let remote = json!({"cluster": "demo", "clusterNamespace": "kafka"});
        let tenant_spec = json!({"cluster": "demo", "prefix": "shop.", "namespaces": ["red", "blue"]});
        let objects = [
            unready("KafkaTenant", "kafka", "shop", &tenant_spec, "LimitExceeded"),
            unready("KafkaTopic", "kafka", "own", &local, "InvalidConfig"),
            unready("KafkaTopic", "red", "orders", &remote, "NotPermitted"),
            unready("KafkaUser", "blue", "app", &remote, "NotPermitted"),
            unready("KafkaUser", "red", "lost", &local, "ClusterNotFound"),
            unready("KafkaUser", "other", "ungranted", &remote, "NotPermitted"),
            unready("KafkaUser", "other", "unrelated", &local, "ClusterNotFound"),
        ];

        let cluster = Cluster::try_from(json!({"metadata": {"name": "demo", "namespace": "kafka"}})).unwrap();
        let dependents = DependentResources::read_with(&cluster, scope, &|kinds, namespace| {
            if let Some(error) = injected_error(kinds, namespace) {
                anyhow::bail!("{error}");
            }
            let of_kind =
                objects.iter().filter(|object| (object["kind"] == "KafkaTenant") == (kinds == TENANTS));
            Ok(of_kind
                .filter(|object| namespace.is_none_or(|name| object["metadata"]["namespace"] == name))
                .cloned()
                .collect())
        });
        dependents.unwrap()
    }

    fn names(resources: &[DependentResource]) -> Vec<&str> {
        resources.iter().map(|resource| resource.metadata.name.as_str()).collect()
    }

    #[test]
    fn tenants_and_their_resources_are_found_in_all_namespaces() {
        let dependents = read(|_, _| None);

        assert_eq!(names(&dependents.unreconciled), ["shop", "own", "orders", "app"]);
        assert_eq!(names(&dependents.orphans), ["lost", "ungranted"]);
        assert!(dependents.list_warnings.is_empty());
    }

    #[test]
    fn connectors_belong_to_the_cluster_of_their_workers() {
        let remote = json!({"cluster": "demo", "clusterNamespace": "kafka"});
        let on = |connect: &str| json!({"connect": connect});
        let objects = [
            unready("KafkaConnect", "red", "pipes", &remote, "WorkerUnhealthy"),
            unready("KafkaConnect", "red", "idle", &remote, "ScaledToZero"),
            unready("KafkaConnect", "kafka", "pipes", &json!({"cluster": "other"}), "WorkerUnhealthy"),
            unready("KafkaConnector", "red", "orders", &on("pipes"), "TaskFailed"),
            unready("KafkaConnector", "kafka", "elsewhere", &on("pipes"), "TaskFailed"),
            unready("KafkaConnector", "red", "lost", &on("typo"), "ConnectNotFound"),
        ];

        let cluster = Cluster::try_from(json!({"metadata": {"name": "demo", "namespace": "kafka"}})).unwrap();
        let mut dependents = DependentResources::default();
        dependents.add_connect_resources(&objects, &cluster).unwrap();
        assert_eq!(names(&dependents.unreconciled), ["pipes", "orders"]);
        assert_eq!((names(&dependents.orphans), dependents.connect_resources.len()), (vec!["lost"], 3));
    }

    #[test]
    fn without_any_tenant_other_namespaces_are_listed_only_on_request() {
        let no_tenants: InjectedError = |kinds, _| (kinds == TENANTS).then_some("forbidden");

        let everywhere = read_in(SearchScope::AllNamespaces, no_tenants);
        assert_eq!(names(&everywhere.orphans), ["orders", "app", "ungranted"]);

        let own_namespace = read_in(SearchScope::Tenants, no_tenants);
        assert_eq!(names(&own_namespace.unreconciled), ["own"]);
        assert!(own_namespace.orphans.is_empty());
    }

    #[test]
    fn forbidden_namespace_is_reported_and_others_are_still_listed() {
        let dependents = read(|_, namespace| matches!(namespace, None | Some("blue")).then_some("forbidden"));

        assert_eq!(names(&dependents.unreconciled), ["shop", "own", "orders"]);
        assert_eq!(
            dependents.list_warnings,
            ["1 namespace(s) of tenants were not checked, such as blue: forbidden"]
        );
    }

    #[test]
    fn unreadable_tenants_are_reported() {
        let forbidden = read(|kinds, _| (kinds == TENANTS).then_some("forbidden"));
        assert_eq!(forbidden.list_warnings, ["the tenants were not checked: forbidden"]);
        assert_eq!(names(&forbidden.unreconciled), ["own"]);
    }
}
