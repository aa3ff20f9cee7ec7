//! With which certificate the operator comes to the nodes of each cluster.

use crate::triggers::ClusterKey;
use ottla_client::{
    ClientConfig, Encryption, Security,
    admin::{Identity, IdentityError},
};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};

/// Shared by all that talk to nodes. Cheap to clone.
#[derive(Clone, Default)]
pub struct Identities(Arc<Mutex<HashMap<ClusterKey, Known>>>);

struct Known {
    identity: Option<(Identity, Arc<ClientConfig>)>,
    /// Shared by all who call the cluster.
    encryption: Encryption,
    cluster_id: Option<String>,
}

impl Identities {
    /// New connections to the cluster are made with this identity. Where it `is_closed`, none is made in
    /// plain text: only somebody who poses as a node would take that.
    ///
    /// # Errors
    /// It cannot be used.
    pub fn know(
        &self,
        cluster: &ClusterKey,
        identity: &Identity,
        is_closed: bool,
    ) -> Result<(), IdentityError> {
        let mut all = self.0.lock();
        let known = all.entry(cluster.clone()).or_insert_with(|| self.unknown(cluster));
        known.encryption.set_needed(is_closed);
        if known.identity.as_ref().is_none_or(|(known, _)| known != identity) {
            known.identity = Some((identity.clone(), Arc::new(identity.client()?)));
        }
        Ok(())
    }

    /// The identity for a cluster's admin ports, once a pass has made it known.
    pub fn of(&self, cluster: &ClusterKey) -> Option<Identity> {
        Some(self.0.lock().get(cluster)?.identity.as_ref()?.0.clone())
    }

    /// Sets the cluster ID that nodes must report on plaintext connections, where no certificate identifies
    /// them.
    pub fn expect_id(&self, cluster: &ClusterKey, id: &str) {
        self.0.lock().entry(cluster.clone()).or_insert_with(|| self.unknown(cluster)).cluster_id =
            Some(id.to_owned());
    }

    pub(super) fn cluster_id(&self, cluster: &ClusterKey) -> Option<String> {
        self.0.lock().get(cluster)?.cluster_id.clone()
    }

    /// The cluster is gone.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.0.lock().remove(cluster);
    }

    /// How the nodes of the cluster are spoken to: those of earlier releases in plain text.
    pub fn security(&self, cluster: &ClusterKey) -> Security {
        let mut all = self.0.lock();
        let known = all.entry(cluster.clone()).or_insert_with(|| self.unknown(cluster));
        Security { encryption: Some(known.encryption.clone()), login: None }
    }

    fn unknown(&self, cluster: &ClusterKey) -> Known {
        let all = self.clone();
        let cluster = cluster.clone();
        let settings = move || Some(Arc::clone(&all.0.lock().get(&cluster)?.identity.as_ref()?.1));
        Known { identity: None, encryption: Encryption::new(settings, false).strict(), cluster_id: None }
    }
}
