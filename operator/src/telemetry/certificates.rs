//! Metrics for the expiry times of each cluster's CAs and certificates. Only the leader exports them.

use super::{ClusterLabels, clusters::gauges};
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet},
};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// Seconds since the Unix epoch, by the kind of a certificate and the name of its Secret or listener.
pub type Expiries = BTreeMap<(&'static str, String), i64>;

/// The expiries of all clusters.
#[derive(Clone, Debug, Default)]
pub struct CertificateExpiries {
    clusters: ByCluster,
    /// User certificates have a separate metric, because their validity may be shorter than the expiry
    /// alert's threshold.
    users: ByCluster,
}

type ByCluster = Arc<Mutex<HashMap<ClusterLabels, Expiries>>>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    #[prometheus(flatten)]
    of: ClusterLabels,
    kind: &'static str,
    name: String,
}

impl CertificateExpiries {
    /// Replaces the series of a cluster.
    pub fn set(&self, namespace: &str, cluster: &str, expiries: Expiries) {
        self.clusters.lock().insert(labels(namespace, cluster), expiries);
    }

    /// Replaces the series of a cluster's users.
    pub fn set_users(&self, namespace: &str, cluster: &str, expiries: Expiries) {
        let mut users = self.users.lock();
        let cluster_labels = labels(namespace, cluster);
        if expiries.is_empty() {
            users.remove(&cluster_labels)
        } else {
            users.insert(cluster_labels, expiries)
        };
    }

    /// The expiries of a cluster, plus the earliest of its users' certificates.
    pub fn of(&self, namespace: &str, cluster: &str) -> Expiries {
        let cluster_labels = labels(namespace, cluster);
        let mut all = self.clusters.lock().get(&cluster_labels).cloned().unwrap_or_default();
        let users = self.users.lock();
        let earliest = users.get(&cluster_labels).into_iter().flatten().min_by_key(|(_, at)| **at);
        all.extend(earliest.map(|(key, at)| (key.clone(), *at)));
        all
    }

    /// Removes the series of a cluster.
    pub fn forget(&self, namespace: &str, cluster: &str) {
        self.clusters.lock().remove(&labels(namespace, cluster));
    }
}

fn labels(namespace: &str, cluster: &str) -> ClusterLabels {
    ClusterLabels { namespace: namespace.to_owned(), cluster: cluster.to_owned() }
}

impl Collector for CertificateExpiries {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let all = self.clusters.lock().clone().into_iter().flat_map(|(cluster_labels, expiries)| {
            expiries
                .into_iter()
                .map(move |((kind, name), at)| (Labels { of: cluster_labels.clone(), kind, name }, at))
        });
        gauges(
            &mut encoder,
            "certificate_expiry_timestamp_seconds",
            "Expiry time of a CA or certificate",
            all,
        )?;

        // Other pods can read the metrics and must not see user names, so there is one series per cluster.
        let users = self.users.lock().clone().into_iter();
        let earliest = users
            .filter_map(|(cluster_labels, expiries)| Some((cluster_labels, expiries.into_values().min()?)));
        let help = "Earliest expiry time among the cluster's KafkaUser certificates";
        gauges(&mut encoder, "user_certificate_expiry_timestamp_seconds", help, earliest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::{encoding::text::encode, registry::Registry};

    #[test]
    fn the_earliest_user_certificate_is_reported_without_its_name() {
        let expiries = CertificateExpiries::default();
        let mut registry = Registry::default();
        registry.register_collector(Box::new(expiries.clone()));
        let series = |users: Expiries| {
            expiries.set_users("shop", "demo", users);
            let mut text = String::new();
            encode(&mut text, &registry).unwrap();
            text.lines().find(|line| line.starts_with("user_certificate_expiry")).map(str::to_owned)
        };

        let line = series([(("user", "ada".into()), 7), (("user", "bob".into()), 9)].into()).unwrap();
        assert!(line.ends_with(" 7") && line.contains("demo") && !line.contains("ada"), "{line}");
        assert_eq!(series(Expiries::new()), None);
    }
}
