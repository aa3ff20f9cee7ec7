//! What the reconcilers need from the operator: the clock, the clusters and their metadata, and the network.

pub use crate::config_topic::Record;
use crate::rest::{RestClient, RestError, RestRequest, RestResponse};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::ObjectReference, apimachinery::pkg::apis::meta::v1::Condition};
use ottla_api::{KafkaCluster, conditions::Outcome, user::AclRule};
pub use ottla_client::partition::RecordVisitor;
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// How the operator is installed.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The watched namespaces. `None` stands for all.
    pub scopes: Vec<Option<String>>,
    /// The namespace of the operator's pods. If it is unknown, the REST port accepts all sources.
    pub operator_namespace: Option<String>,
    /// The user and group ID of the workers. `None` if the platform assigns them.
    pub pod_user: Option<i64>,
    /// The image that downloads plugins in the workers' pods.
    pub operator_image: OperatorImage,
    /// The namespaces from which Prometheus scrapes the workers.
    pub prometheus_namespaces: Vec<String>,
}

/// The operator's own container image.
#[derive(Clone, Debug, Default)]
pub struct OperatorImage {
    /// The repository and the tag.
    pub reference: String,
    /// `None` for Kubernetes' default.
    pub pull_policy: Option<String>,
}

/// The process that runs the reconcilers.
pub trait Host {
    /// The wall clock time.
    fn now(&self) -> Timestamp;

    /// Looks up a `KafkaCluster` in a cache that has completed its initial list.
    fn cluster(&self, namespace: &str, name: &str) -> ClusterLookup;

    /// The lag of each consumer group that has committed offsets. `None` unless all brokers respond.
    fn group_lags(&self, namespace: &str, cluster: &str) -> LocalBoxFuture<'_, Option<Rc<GroupLags>>>;

    /// The last denied write of each client ID of this principal, on the brokers that respond.
    fn denied_writes<'a>(
        &'a self,
        namespace: &'a str,
        cluster: &'a str,
        username: &'a str,
    ) -> LocalBoxFuture<'a, Vec<DeniedWrite>>;

    /// Passes the key and the value of each committed record in the topic's first partition to `visit`.
    fn read_topic<'a>(
        &'a self,
        topic: &'a TopicName,
        visit: &'a mut RecordVisitor<'_>,
    ) -> LocalBoxFuture<'a, Result<(), String>>;

    /// Appends the records to the topic's first partition, in order.
    fn append<'a>(
        &'a self,
        topic: &'a TopicName,
        records: Vec<Record>,
    ) -> LocalBoxFuture<'a, Result<(), String>>;

    /// Whether a watch confirms that the Secret still has this resource version.
    fn is_secret_at(&self, namespace: &str, name: &str, resource_version: &str) -> bool;

    /// Sends a request to a worker.
    fn send<'a>(
        &'a self,
        client: &'a RestClient,
        request: &'a RestRequest,
    ) -> LocalBoxFuture<'a, Result<RestResponse, RestError>>;

    /// Publishes an event if `outcome` changes the reason in `previous`.
    fn publish<'a>(
        &'a self,
        object: &'a ObjectReference,
        previous: &'a [Condition],
        outcome: &'a Outcome,
    ) -> LocalBoxFuture<'a, ()>;

    /// Counts a write to the API server.
    fn count_write(&self);

    /// Counts a reconciliation.
    fn count_reconcile(&self, is_ok: bool, duration: Duration);
}

/// The lag in records, by consumer group.
pub type GroupLags = BTreeMap<String, i64>;

/// A topic of a `KafkaCluster`.
#[derive(Clone, Debug)]
pub struct TopicName {
    /// The namespace of the cluster.
    pub namespace: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the topic.
    pub topic: String,
}

/// A topic that a broker has refused to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeniedWrite {
    /// The client's `client.id`.
    pub client_id: String,
    /// The name of the topic.
    pub topic: String,
    /// When that last happened, by the broker's clock.
    pub time: Timestamp,
}

/// The result of looking up a `KafkaCluster`.
pub enum ClusterLookup {
    /// It does not exist, or is being deleted.
    Missing,
    /// It exists, but this release cannot parse it.
    Unreadable,
    /// The cluster, and its metadata if that is current.
    Found(Box<KafkaCluster>, Option<Box<dyn KafkaView>>),
}

/// A snapshot of a cluster's metadata and tenants.
pub trait KafkaView {
    /// The grant that lets another namespace use this group ID.
    ///
    /// # Errors
    /// There is none, or the tenants are unknown. The outcome explains that.
    fn grant(&self, namespace: &str, group_id: &str) -> Result<Box<dyn TenantGrant>, Outcome>;

    /// The prefixes of the active tenants.
    ///
    /// # Errors
    /// The tenants are unknown.
    fn tenant_prefixes(&self) -> Result<Vec<String>, Outcome>;

    /// Whether this principal, without `User:`, has a password, an ACL or a quota.
    fn has_user(&self, username: &str) -> bool;

    /// Whether the cluster was restored from a backup, and this principal has all these ACLs.
    fn has_restored_user(&self, username: &str, rules: &[AclRule]) -> bool;

    /// The topic with this name.
    fn topic(&self, name: &str) -> Option<TopicFacts>;
}

/// What a `KafkaTenant` permits.
pub trait TenantGrant {
    /// The start of all the tenant's names.
    fn prefix(&self) -> &str;

    /// Whether a `KafkaUser` of the tenant with this principal may have the rule.
    fn check(&self, username: &str, rule: &AclRule) -> AclVerdict;
}

/// Whether a tenant may have an ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclVerdict {
    /// It may.
    Permitted,
    /// It may not, for this reason.
    Forbidden(String),
    /// That depends on `spec.readers` of topics that the operator has not read yet.
    Unknown,
}

/// An existing topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicFacts {
    /// The topic ID.
    pub id: String,
    /// The number of partitions.
    pub partitions: usize,
    /// Whether its `cleanup.policy` is only `compact`.
    pub is_compacted: bool,
    /// Whether it comes from a backup.
    pub is_restored: bool,
}
