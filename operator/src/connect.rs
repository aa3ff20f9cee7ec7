//! Runs the reconcilers of [`ottla_connect`] while this instance holds the Lease, and gives them access to
//! the clusters. No other reconciler depends on them, but a cluster restore waits for old workers.

use crate::{
    broker_stats, clock,
    context::{Context, PodIds, tenants::Readers},
    lease::Leadership,
    records,
    tenant::{
        grants::{self, Grants},
        withdrawals,
    },
    triggers::ClusterKey,
    user::{self, acl, plan::ExistingUsers},
};
use futures::{
    FutureExt,
    future::{self, LocalBoxFuture},
};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::ObjectReference, apimachinery::pkg::apis::meta::v1::Condition};
use kube::runtime::reflector::{ObjectRef, Store};
use ottla_api::{GuardedCluster, KafkaCluster, KafkaTenant, conditions::Outcome, names, user::AclRule};
use ottla_connect::{
    Host, Settings,
    host::{
        AclVerdict, ClusterLookup, DeniedWrite, GroupLags, KafkaView, Record, RecordVisitor, TenantGrant,
        TopicFacts, TopicName,
    },
    rest::{RestClient, RestError, RestRequest, RestResponse},
};
use ottla_quorum::MetadataImage;
use std::{collections::HashMap, rc::Rc, sync::Arc, time::Duration};
use tokio::{sync::Mutex, time::Instant};
use tokio_util::sync::CancellationToken;

const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// All `KafkaConnect`s of a cluster share a poll for this long.
const MAX_LAG_AGE: Duration = Duration::from_secs(30);

/// Runs until `stop`.
pub async fn run(
    context: Arc<Context>,
    clusters: Vec<Store<GuardedCluster>>,
    leadership: Leadership,
    stop: CancellationToken,
) {
    let settings = Settings {
        scopes: context.connect_scopes.clone(),
        operator_namespace: context.namespace.clone(),
        pod_user: (context.pod_ids == PodIds::Image).then_some(names::USER),
        operator_image: context.operator_image.clone(),
        prometheus_namespaces: context.prometheus_namespaces.clone(),
    };
    let host = Rc::new(OperatorHost { context: Arc::clone(&context), clusters, lags: Mutex::default() });

    let reconcile = async {
        // Wait for the full list, so that a missing cluster is not mistaken for a deleted one.
        future::join_all(host.clusters.iter().map(Store::wait_until_ready)).await;
        loop {
            let client = context.writer.client().clone();
            let overview = context.metrics.connect.clone();
            // The Lease is checked before the reconcilers are polled, so they send nothing without it.
            tokio::select! {
                biased;
                () = leadership.ended() => {}
                () = ottla_connect::run(client, host.clone(), settings.clone(), overview) => {}
            }
            tokio::time::sleep(LEASE_POLL_INTERVAL).await;
        }
    };
    stop.run_until_cancelled(reconcile).await;
}

/// The time of a poll, and its result.
type PolledLags = (Instant, Option<Rc<GroupLags>>);

struct OperatorHost {
    context: Arc<Context>,
    clusters: Vec<Store<GuardedCluster>>,
    /// Locked during a poll, because the responses can be large.
    lags: Mutex<HashMap<ClusterKey, PolledLags>>,
}

impl OperatorHost {
    fn view(&self, cluster: &KafkaCluster) -> Option<ClusterView> {
        let key = ClusterKey::of(cluster);
        Some(ClusterView {
            cluster: cluster.clone(),
            image: self.context.metadata.image(&key)?,
            tenants: self.context.tenants.for_cluster(&key),
            readers: self.context.tenants.readers(&key),
        })
    }

    fn existing_cluster(&self, namespace: &str, name: &str) -> Result<Box<KafkaCluster>, String> {
        match self.cluster(namespace, name) {
            ClusterLookup::Found(cluster, _) => Ok(cluster),
            ClusterLookup::Missing | ClusterLookup::Unreadable => {
                Err(format!("KafkaCluster {name} is not available"))
            }
        }
    }

    async fn poll_lags(&self, namespace: String, name: String) -> Option<Rc<GroupLags>> {
        let cluster = self.existing_cluster(&namespace, &name).ok()?;
        let key = ClusterKey { namespace, name };

        let mut polls = self.lags.lock().await;
        polls.retain(|_, (at, _)| at.elapsed() < MAX_LAG_AGE);
        if let Some((_, lags)) = polls.get(&key) {
            return lags.clone();
        }

        let lags = broker_stats::group_lags(&cluster, &self.context).await.map(Rc::new);
        polls.insert(key, (Instant::now(), lags.clone()));
        lags
    }
}

impl Host for OperatorHost {
    fn now(&self) -> Timestamp {
        clock::now()
    }

    fn cluster(&self, namespace: &str, name: &str) -> ClusterLookup {
        let reference = ObjectRef::new(name).within(namespace);
        let Some(guarded) = self.clusters.iter().find_map(|store| store.get(&reference)) else {
            return ClusterLookup::Missing;
        };

        match self.context.clusters.parsed_or_last_valid(&guarded) {
            None => ClusterLookup::Unreadable,
            Some(cluster) if cluster.metadata.deletion_timestamp.is_some() => ClusterLookup::Missing,
            Some(cluster) => {
                let view = self.view(&cluster).map(|view| Box::new(view) as Box<dyn KafkaView>);
                ClusterLookup::Found(Box::new(cluster), view)
            }
        }
    }

    fn group_lags(&self, namespace: &str, cluster: &str) -> LocalBoxFuture<'_, Option<Rc<GroupLags>>> {
        self.poll_lags(namespace.to_owned(), cluster.to_owned()).boxed_local()
    }

    fn denied_writes<'a>(
        &'a self,
        namespace: &'a str,
        cluster: &'a str,
        username: &'a str,
    ) -> LocalBoxFuture<'a, Vec<DeniedWrite>> {
        async move {
            let Ok(cluster) = self.existing_cluster(namespace, cluster) else { return Vec::new() };
            broker_stats::denied_writes(&cluster, username, &self.context).await
        }
        .boxed_local()
    }

    fn read_topic<'a>(
        &'a self,
        topic: &'a TopicName,
        visit: &'a mut RecordVisitor<'_>,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        async move {
            let cluster = self.existing_cluster(&topic.namespace, &topic.cluster)?;
            records::read_partition(&cluster, &topic.topic, &self.context, visit).await
        }
        .boxed_local()
    }

    fn append<'a>(
        &'a self,
        topic: &'a TopicName,
        records: Vec<Record>,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        async move {
            let cluster = self.existing_cluster(&topic.namespace, &topic.cluster)?;
            let records =
                records.into_iter().map(|(key, value)| (key.into(), value.map(Into::into))).collect();
            records::append(&cluster, &topic.topic, records, &self.context).await
        }
        .boxed_local()
    }

    fn is_secret_at(&self, namespace: &str, name: &str, resource_version: &str) -> bool {
        self.context.secret_versions.is_at(namespace, name, Some(resource_version))
    }

    fn send<'a>(
        &'a self,
        client: &'a RestClient,
        request: &'a RestRequest,
    ) -> LocalBoxFuture<'a, Result<RestResponse, RestError>> {
        client.send(request).boxed_local()
    }

    fn publish<'a>(
        &'a self,
        object: &'a ObjectReference,
        previous: &'a [Condition],
        outcome: &'a Outcome,
    ) -> LocalBoxFuture<'a, ()> {
        self.context.publish_outcome(object, previous, outcome).boxed_local()
    }

    fn count_write(&self) {
        self.context.metrics.count_write();
    }

    fn count_reconcile(&self, is_ok: bool, duration: Duration) {
        self.context.metrics.reconciled("KafkaConnect", if is_ok { "ok" } else { "failed" }, duration);
    }
}

struct ClusterView {
    cluster: KafkaCluster,
    image: Arc<MetadataImage>,
    tenants: Option<Vec<KafkaTenant>>,
    readers: Option<Arc<Readers>>,
}

impl ClusterView {
    fn grants(&self) -> Result<Grants, Outcome> {
        let unknown = || grants::tenants_unknown(&ClusterKey::of(&self.cluster));
        let mut tenants = self.tenants.clone().ok_or_else(unknown)?;
        withdrawals::remove_revoked_namespaces(&mut tenants, &self.image);
        Ok(Grants::new(&self.cluster, tenants, &self.image))
    }
}

impl KafkaView for ClusterView {
    fn grant(&self, namespace: &str, group_id: &str) -> Result<Box<dyn TenantGrant>, Outcome> {
        let grants = self.grants()?;
        let tenant = grants.find(namespace, group_id);
        let tenant = tenant.ok_or_else(|| grants.rejection(namespace, group_id, "spec.groupId"))?;
        Ok(Box::new(Grant {
            tenant: tenant.clone(),
            image: Arc::clone(&self.image),
            readers: self.readers.clone(),
        }))
    }

    fn tenant_prefixes(&self) -> Result<Vec<String>, Outcome> {
        Ok(self.grants()?.tenants().map(|tenant| tenant.spec.prefix.clone()).collect())
    }

    fn has_user(&self, username: &str) -> bool {
        ExistingUsers::new(&self.image).settings_of(username) != Default::default()
    }

    fn has_restored_user(&self, username: &str, rules: &[AclRule]) -> bool {
        let users = ExistingUsers::new(&self.image);
        users.restored_access_ms().is_some()
            && acl::from_rules(rules).iter().all(|entry| users.has_acl(username, entry))
    }

    fn topic(&self, name: &str) -> Option<TopicFacts> {
        let topic = self.image.topics.by_name(name)?;
        let config = self.image.configs.topic(name);
        let policy = config.iter().find(|(key, _)| &***key == "cleanup.policy");
        Some(TopicFacts {
            id: topic.id.to_string(),
            partitions: topic.partitions.len(),
            is_restored: crate::metadata::is_from_backup(topic),
            is_compacted: policy.is_some_and(|(_, policy)| policy.trim() == "compact"),
        })
    }
}

struct Grant {
    tenant: KafkaTenant,
    image: Arc<MetadataImage>,
    readers: Option<Arc<Readers>>,
}

impl TenantGrant for Grant {
    fn prefix(&self) -> &str {
        &self.tenant.spec.prefix
    }

    fn check(&self, username: &str, rule: &AclRule) -> AclVerdict {
        for entry in acl::from_rules(std::slice::from_ref(rule)) {
            let has_acl = || ExistingUsers::new(&self.image).has_acl(username, &entry);
            match user::acl_problem(&entry, &self.tenant, self.readers.as_deref(), has_acl) {
                Some(_) if self.readers.is_none() && user::is_read(&entry) => return AclVerdict::Unknown,
                Some(problem) => return AclVerdict::Forbidden(problem),
                None => {}
            }
        }
        AclVerdict::Permitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{secured_cluster, tenant};
    use serde_json::json;

    fn view(readers: Option<Readers>) -> ClusterView {
        let tenants = Some(vec![tenant("red", 0, &json!({}))]);
        ClusterView {
            cluster: secured_cluster(),
            image: Arc::default(),
            tenants,
            readers: readers.map(Arc::new),
        }
    }

    #[test]
    fn workers_need_a_group_with_the_prefix_of_their_namespace() {
        let rejection = |view: &ClusterView, namespace, group| {
            view.grant(namespace, group).err().map(|it| it.reason.as_str())
        };
        assert_eq!(view(None).tenant_prefixes().unwrap(), ["red."]);
        assert_eq!(rejection(&view(None), "red", "red.pipes"), None);
        assert_eq!(rejection(&view(None), "red", "blue.pipes"), Some("NotPermitted"));
        assert_eq!(rejection(&view(None), "blue", "red.pipes"), Some("NotPermitted"));
        assert_eq!(
            rejection(&ClusterView { tenants: None, ..view(None) }, "red", "red.pipes"),
            Some("TenantsUnknown")
        );
    }

    #[test]
    fn a_connector_gets_the_same_acls_as_a_user_of_its_tenant() {
        let shared = || {
            Some(Readers {
                granted: [("prices".to_owned(), ["red".to_owned()].into())].into(),
                ..Readers::default()
            })
        };
        let verdict = |readers, operation: &str, topic: &str| {
            let rule = json!({"resource": {"type": "topic", "name": topic}, "operations": [operation]});
            view(readers)
                .grant("red", "red.pipes")
                .unwrap()
                .check("red.pipes", &serde_json::from_value(rule).unwrap())
        };

        assert_eq!(verdict(None, "Write", "red.orders"), AclVerdict::Permitted);
        assert_eq!(verdict(shared(), "Read", "prices"), AclVerdict::Permitted);
        assert_eq!(verdict(None, "Read", "prices"), AclVerdict::Unknown);
        assert!(matches!(verdict(shared(), "Write", "prices"), AclVerdict::Forbidden(_)));
        assert!(matches!(verdict(shared(), "Read", "bills"), AclVerdict::Forbidden(_)));
    }
}
