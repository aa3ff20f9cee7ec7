//! What the controllers of tenants, topics and users tell each other about tenants.

use crate::triggers::{ClusterKey, Triggers};
use kube::{ResourceExt, core::DeserializeGuard, runtime::reflector::Store};
use ottla_api::KafkaTenant;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// A tenant as it was read: parsed, or why not.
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
    /// Listed by the resource that manages the topic.
    pub granted: TenantsByTopic,
    /// Listed for a topic that no resource manages. Their users keep their ACLs, and get no more.
    pub frozen: TenantsByTopic,
}

/// The shared state. Whatever is missing here is unknown, which is not the same as empty.
#[derive(Default)]
pub struct TenantState {
    known: Mutex<Known>,
    /// Requests for reconciliations of a cluster's users.
    pub user_triggers: Triggers,
    /// Requests for reconciliations of a cluster's tenants.
    pub tenant_triggers: Triggers,
}

#[derive(Default)]
struct Known {
    /// By watched namespace (`None` is all), once it has been listed.
    stores: BTreeMap<Option<String>, Store<GuardedTenant>>,
    readers: BTreeMap<ClusterKey, Arc<Readers>>,
    users: BTreeMap<ClusterKey, UserCounts>,
    unmanaged_users: BTreeMap<ClusterKey, Arc<UnmanagedUsers>>,
}

impl TenantState {
    /// The tenants of a scope have been listed.
    pub fn set_store(&self, scope: Option<&str>, store: Store<GuardedTenant>) {
        self.lock().stores.insert(scope.map(str::to_owned), store);
    }

    /// A cluster's tenants. `None` until they are listed, and while one in its namespace does not parse.
    pub fn of(&self, cluster: &ClusterKey) -> Option<Vec<KafkaTenant>> {
        let known = self.lock();
        let store = known.stores.get(&None).or_else(|| known.stores.get(&Some(cluster.namespace.clone())))?;
        let all = store.state();
        let here = all.iter().filter(|it| it.namespace().as_ref() == Some(&cluster.namespace));
        let mut parsed: Vec<_> = here.map(|it| it.0.as_ref().ok()).collect::<Option<_>>()?;

        // The store's order is random, and a simulation must replay exactly.
        parsed.sort_by(|left, right| left.metadata.name.cmp(&right.metadata.name));
        Some(parsed.into_iter().filter(|it| it.spec.cluster == cluster.name).cloned().collect())
    }

    /// Whether the operator watches this namespace.
    pub fn is_watched(&self, namespace: &str) -> bool {
        self.lock().stores.keys().any(|it| it.as_deref().is_none_or(|it| it == namespace))
    }

    /// The clusters that tenants refer to.
    pub fn clusters(&self) -> BTreeSet<ClusterKey> {
        let all: Vec<_> = self.lock().stores.values().flat_map(Store::state).collect();
        all.iter().filter_map(|it| it.0.as_ref().ok()).map(cluster_of).collect()
    }

    /// `spec.readers` of a cluster's topics.
    pub fn readers(&self, cluster: &ClusterKey) -> Option<Arc<Readers>> {
        self.lock().readers.get(cluster).cloned()
    }

    /// Sets them, and has the users reconciled if they have changed.
    pub fn set_readers(&self, cluster: &ClusterKey, readers: Readers) {
        let readers = Arc::new(readers);
        if self.lock().readers.insert(cluster.clone(), Arc::clone(&readers)) != Some(readers) {
            self.user_triggers.call(cluster.clone(), Duration::ZERO);
        }
    }

    /// How many users a cluster's tenants have.
    pub fn user_counts(&self, cluster: &ClusterKey) -> Option<UserCounts> {
        self.lock().users.get(cluster).cloned()
    }

    /// Sets them, and has the tenants reconciled if they have changed.
    pub fn set_user_counts(&self, cluster: &ClusterKey, counts: UserCounts) {
        if self.lock().users.insert(cluster.clone(), counts.clone()) != Some(counts) {
            self.tenant_triggers.call(cluster.clone(), Duration::ZERO);
        }
    }

    /// The users of a cluster's tenants that have no resource.
    pub fn unmanaged_users(&self, cluster: &ClusterKey) -> Option<Arc<UnmanagedUsers>> {
        self.lock().unmanaged_users.get(cluster).cloned()
    }

    /// Sets them, and has the tenants reconciled if they have changed.
    pub fn set_unmanaged_users(&self, cluster: &ClusterKey, users: UnmanagedUsers) {
        let users = Arc::new(users);
        if self.lock().unmanaged_users.insert(cluster.clone(), Arc::clone(&users)) != Some(users) {
            self.tenant_triggers.call(cluster.clone(), Duration::ZERO);
        }
    }

    /// Drops what was derived for a cluster that is gone.
    pub fn forget(&self, cluster: &ClusterKey) {
        let mut known = self.lock();
        known.readers.remove(cluster);
        known.users.remove(cluster);
        known.unmanaged_users.remove(cluster);
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The cluster that a tenant refers to.
pub fn cluster_of(tenant: &KafkaTenant) -> ClusterKey {
    ClusterKey { namespace: tenant.namespace().unwrap_or_default(), name: tenant.spec.cluster.clone() }
}
