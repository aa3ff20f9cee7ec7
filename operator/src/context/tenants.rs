//! The `KafkaTenant` state that the tenant, topic and user controllers share.

use super::ClusterStates;
use crate::triggers::{ClusterKey, Triggers};
use kube::{ResourceExt, core::DeserializeGuard, runtime::reflector::Store};
use ottla_api::KafkaTenant;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// A parsed tenant, or its parse error.
pub type GuardedTenant = DeserializeGuard<KafkaTenant>;
/// The names of tenants, by topic.
pub type TenantsByTopic = BTreeMap<String, BTreeSet<String>>;
/// The number of users with access, by tenant.
pub type UserCounts = BTreeMap<String, i64>;
/// The users that have access but no `KafkaUser`, by tenant.
pub type UnmanagedUsers = BTreeMap<String, BTreeSet<String>>;

/// The tenants that may read topics of other owners.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Readers {
    /// The tenants in `spec.readers` of the `KafkaTopic` that manages each topic.
    pub granted: TenantsByTopic,
    /// The readers of topics that no `KafkaTopic` manages. Their users keep existing ACLs, but get no new
    /// ones.
    pub frozen: TenantsByTopic,
}

/// The shared state. A missing value is unknown, not empty.
pub struct TenantState {
    /// The tenant cache of each watched namespace (`None` for all namespaces), added after its initial list.
    stores: Mutex<BTreeMap<Option<String>, Store<GuardedTenant>>>,
    clusters: ClusterStates,
    /// Requests for reconciliations of a cluster's users.
    pub user_triggers: Triggers,
    /// Requests for reconciliations of a cluster's tenants.
    pub tenant_triggers: Triggers,
}

/// The state that the topic and user controllers derive for one cluster's tenants.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TenantAccess {
    readers: Option<Arc<Readers>>,
    users: Option<UserCounts>,
    unmanaged_users: Option<Arc<UnmanagedUsers>>,
}

impl TenantState {
    /// Creates an empty state that keeps its per-cluster data in `clusters`.
    pub fn new(clusters: ClusterStates) -> Self {
        Self {
            stores: Mutex::default(),
            clusters,
            user_triggers: Triggers::default(),
            tenant_triggers: Triggers::default(),
        }
    }

    /// Registers a namespace's tenant cache after its initial list.
    pub fn set_store(&self, scope: Option<&str>, store: Store<GuardedTenant>) {
        self.stores.lock().insert(scope.map(str::to_owned), store);
    }

    /// A cluster's tenants. `None` before the initial list, and while any tenant in the cluster's namespace
    /// does not parse.
    pub fn for_cluster(&self, cluster: &ClusterKey) -> Option<Vec<KafkaTenant>> {
        let stores = self.stores.lock();
        let store = stores.get(&None).or_else(|| stores.get(&Some(cluster.namespace.clone())))?;
        let all = store.state();
        let in_namespace =
            all.iter().filter(|tenant| tenant.namespace().as_ref() == Some(&cluster.namespace));
        let mut parsed: Vec<_> = in_namespace.map(|tenant| tenant.0.as_ref().ok()).collect::<Option<_>>()?;

        // The store's order is random, and a simulation must replay exactly.
        parsed.sort_by(|left, right| left.metadata.name.cmp(&right.metadata.name));
        Some(parsed.into_iter().filter(|tenant| tenant.spec.cluster == cluster.name).cloned().collect())
    }

    /// Whether the operator watches this namespace.
    pub fn is_watched(&self, namespace: &str) -> bool {
        self.stores.lock().keys().any(|scope| scope.as_deref().is_none_or(|watched| watched == namespace))
    }

    /// The clusters that tenants refer to.
    pub fn clusters(&self) -> BTreeSet<ClusterKey> {
        let all: Vec<_> = self.stores.lock().values().flat_map(Store::state).collect();
        all.iter().filter_map(|tenant| tenant.0.as_ref().ok()).map(cluster_of).collect()
    }

    /// `spec.readers` of a cluster's topics.
    pub fn readers(&self, cluster: &ClusterKey) -> Option<Arc<Readers>> {
        self.clusters.read(cluster, |state| state.tenant_access.readers.clone())?
    }

    /// Sets the readers, and triggers a user reconciliation if they changed.
    pub fn set_readers(&self, cluster: &ClusterKey, readers: Readers) {
        let readers = Arc::new(readers);
        let previous =
            self.clusters.update(cluster, |state| state.tenant_access.readers.replace(Arc::clone(&readers)));
        if previous != Some(readers) {
            self.user_triggers.schedule(cluster.clone(), Duration::ZERO);
        }
    }

    /// How many users a cluster's tenants have.
    pub fn user_counts(&self, cluster: &ClusterKey) -> Option<UserCounts> {
        self.clusters.read(cluster, |state| state.tenant_access.users.clone())?
    }

    /// Sets the user counts, and triggers a tenant reconciliation if they changed.
    pub fn set_user_counts(&self, cluster: &ClusterKey, counts: UserCounts) {
        let previous =
            self.clusters.update(cluster, |state| state.tenant_access.users.replace(counts.clone()));
        if previous != Some(counts) {
            self.tenant_triggers.schedule(cluster.clone(), Duration::ZERO);
        }
    }

    /// The tenant users that exist in Kafka but have no `KafkaUser`.
    pub fn unmanaged_users(&self, cluster: &ClusterKey) -> Option<Arc<UnmanagedUsers>> {
        self.clusters.read(cluster, |state| state.tenant_access.unmanaged_users.clone())?
    }

    /// Sets the unmanaged users, and triggers a tenant reconciliation if they changed.
    pub fn set_unmanaged_users(&self, cluster: &ClusterKey, users: UnmanagedUsers) {
        let users = Arc::new(users);
        let previous = self
            .clusters
            .update(cluster, |state| state.tenant_access.unmanaged_users.replace(Arc::clone(&users)));
        if previous != Some(users) {
            self.tenant_triggers.schedule(cluster.clone(), Duration::ZERO);
        }
    }

    /// Drops the derived state of a deleted cluster.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.clusters.update(cluster, |state| state.tenant_access = TenantAccess::default());
    }
}

/// The cluster that a tenant refers to.
pub fn cluster_of(tenant: &KafkaTenant) -> ClusterKey {
    ClusterKey { namespace: tenant.namespace().unwrap_or_default(), name: tenant.spec.cluster.clone() }
}
