//! The operator's TLS client identity for each cluster.

use crate::triggers::ClusterKey;
use ottla_client::{
    ClientConfig, ConnectionSecurity, ConnectionTls,
    admin::{Identity, IdentityError},
};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};

/// The TLS identities, shared by everything that connects to nodes. Cheap to clone.
#[derive(Clone, Default)]
pub struct Identities(Arc<Mutex<HashMap<ClusterKey, ClusterEntry>>>);

struct ClusterEntry {
    identity: Option<(Identity, Arc<ClientConfig>)>,
    /// Shared by all connections to the cluster.
    encryption: ConnectionTls,
    cluster_id: Option<String>,
}

impl Identities {
    /// Sets the identity for new connections to the cluster. `requires_tls` disables the plaintext fallback,
    /// which in a secured cluster only an impostor would accept.
    ///
    /// # Errors
    /// Fails if no TLS client config can be built from the identity.
    pub fn set(
        &self,
        cluster: &ClusterKey,
        identity: &Identity,
        requires_tls: bool,
    ) -> Result<(), IdentityError> {
        let mut entries = self.0.lock();
        let entry = entries.entry(cluster.clone()).or_insert_with(|| self.new_entry(cluster));
        entry.encryption.set_required(requires_tls);
        if entry.identity.as_ref().is_none_or(|(current, _)| current != identity) {
            entry.identity = Some((identity.clone(), Arc::new(identity.client_config()?)));
        }
        Ok(())
    }

    /// The identity for a cluster's admin ports. `None` until a reconciliation has set it.
    pub fn get(&self, cluster: &ClusterKey) -> Option<Identity> {
        Some(self.0.lock().get(cluster)?.identity.as_ref()?.0.clone())
    }

    /// Sets the cluster ID that nodes must report on plaintext connections, where no certificate identifies
    /// them.
    pub fn expect_id(&self, cluster: &ClusterKey, id: &str) {
        self.0.lock().entry(cluster.clone()).or_insert_with(|| self.new_entry(cluster)).cluster_id =
            Some(id.to_owned());
    }

    pub(super) fn cluster_id(&self, cluster: &ClusterKey) -> Option<String> {
        self.0.lock().get(cluster)?.cluster_id.clone()
    }

    /// Removes the entry of a deleted cluster.
    pub fn remove(&self, cluster: &ClusterKey) {
        self.0.lock().remove(cluster);
    }

    /// The security settings for connections to the cluster. Unless TLS is required, a node without it is
    /// reached in plaintext.
    pub fn security(&self, cluster: &ClusterKey) -> ConnectionSecurity {
        let mut entries = self.0.lock();
        let entry = entries.entry(cluster.clone()).or_insert_with(|| self.new_entry(cluster));
        ConnectionSecurity { bearer: None, tls: Some(entry.encryption.clone()), sasl: None }
    }

    fn new_entry(&self, cluster: &ClusterKey) -> ClusterEntry {
        let identities = self.clone();
        let cluster = cluster.clone();
        let settings = move || Some(Arc::clone(&identities.0.lock().get(&cluster)?.identity.as_ref()?.1));
        ClusterEntry {
            identity: None,
            encryption: ConnectionTls::new(settings, false).strict(),
            cluster_id: None,
        }
    }
}
