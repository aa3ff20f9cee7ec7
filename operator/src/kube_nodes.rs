//! Watches Kubernetes nodes. Listeners may advertise their addresses, and brokers must leave a node that is
//! being drained. Nodes are cluster-scoped, so the operator also works without permission to read them.

use futures::{Stream, StreamExt, stream};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::{
    Api, Client, ResourceExt,
    api::ListParams,
    runtime::{WatchStreamExt, watcher},
};
use ottla_api::cluster::TopologyKey;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often to check whether permission to list nodes has been granted.
const RETRY_FORBIDDEN: Duration = Duration::from_secs(10);
/// The retry delay after other errors. It is short, because reconciliations block until the first result.
const RETRY_AFTER_ERROR: Duration = Duration::from_secs(1);
/// Karpenter marks a node for removal with this taint instead of cordoning it.
const KARPENTER_TAINT: &str = "karpenter.sh/disrupted";

/// The Kubernetes nodes, by name. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KubeNodes(Arc<BTreeMap<String, KubeNode>>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct KubeNode {
    /// The type and value of each address, in the order that Kubernetes lists them.
    addresses: Vec<(String, String)>,
    is_draining: bool,
    is_not_ready: bool,
    zone: Option<String>,
    region: Option<String>,
    pod_subnets: Vec<IpNet>,
}

impl From<&Node> for KubeNode {
    fn from(node: &Node) -> Self {
        let status = node.status.as_ref();
        let addresses = status.and_then(|s| s.addresses.as_ref()).into_iter().flatten();
        let spec = node.spec.as_ref();
        let mut taints = spec.and_then(|s| s.taints.as_ref()).into_iter().flatten();
        let mut conditions = status.and_then(|s| s.conditions.as_ref()).into_iter().flatten();
        let pod_cidrs = spec.and_then(|s| s.pod_cidrs.as_ref()).into_iter().flatten();

        Self {
            addresses: addresses.map(|a| (a.type_.clone(), a.address.clone())).collect(),
            is_draining: spec.and_then(|s| s.unschedulable) == Some(true)
                || taints.any(|taint| taint.key == KARPENTER_TAINT),
            is_not_ready: conditions
                .any(|condition| condition.type_ == "Ready" && condition.status != "True"),
            zone: node.labels().get(TopologyKey::Zone.as_str()).cloned(),
            region: node.labels().get(TopologyKey::Region.as_str()).cloned(),
            pod_subnets: pod_cidrs.filter_map(|cidr| cidr.parse().ok()).collect(),
        }
    }
}

impl KubeNode {
    fn rack(&self, key: TopologyKey) -> Option<&str> {
        let label = if key == TopologyKey::Zone { &self.zone } else { &self.region };
        label.as_deref().filter(|label| !label.is_empty())
    }
}

impl KubeNodes {
    /// The addresses of a Kubernetes node.
    pub fn addresses(&self, kube_node: &str) -> Option<&[(String, String)]> {
        self.0.get(kube_node).map(|node| node.addresses.as_slice())
    }

    /// Whether a Kubernetes node is being drained: it is cordoned, which `kubectl drain` does first, or about
    /// to be removed.
    pub fn is_draining(&self, kube_node: &str) -> bool {
        self.0.get(kube_node).is_some_and(|node| node.is_draining)
    }

    /// Whether a Kubernetes node's `Ready` condition is `False` or `Unknown`.
    pub fn is_not_ready(&self, kube_node: &str) -> bool {
        self.0.get(kube_node).is_some_and(|node| node.is_not_ready)
    }

    /// The rack and the pod CIDRs of each Kubernetes node that has the label `key`.
    pub fn pod_subnets(&self, key: TopologyKey) -> impl Iterator<Item = (&str, &[IpNet])> {
        self.0.values().filter_map(move |node| Some((node.rack(key)?, node.pod_subnets.as_slice())))
    }

    /// Whether a Kubernetes node exists.
    pub fn contains(&self, kube_node: &str) -> bool {
        self.0.contains_key(kube_node)
    }

    /// The value of a Kubernetes node's label `key`.
    pub fn rack(&self, kube_node: &str, key: TopologyKey) -> Option<&str> {
        self.0.get(kube_node)?.rack(key)
    }

    pub(crate) fn with(&self, node: &Node) -> Self {
        let mut all = (*self.0).clone();
        all.insert(node.name_any(), KubeNode::from(node));
        Self(Arc::new(all))
    }

    fn without(&self, kube_node: &str) -> Self {
        let mut all = (*self.0).clone();
        all.remove(kube_node);
        Self(Arc::new(all))
    }
}

/// A handle to the watch: provides the current Kubernetes nodes and change notifications.
#[derive(Clone, Debug)]
pub struct KubeNodeWatch(watch::Receiver<WatchState>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum WatchState {
    #[default]
    Pending,
    Forbidden,
    Synced(KubeNodes),
}

impl KubeNodeWatch {
    /// Waits for the first result of the watch. Returns `None` if the operator has no permission to read
    /// nodes.
    pub async fn current(&self) -> Option<KubeNodes> {
        let mut receiver = self.0.clone();
        match receiver.wait_for(|state| *state != WatchState::Pending).await.as_deref() {
            Ok(WatchState::Synced(kube_nodes)) => Some(kube_nodes.clone()),
            _ => None,
        }
    }

    /// Yields an item for each future change.
    pub fn changes(&self) -> impl Stream<Item = ()> + Send + use<> {
        stream::unfold(self.0.clone(), async |mut receiver| {
            receiver.changed().await.ok()?;
            Some(((), receiver))
        })
        .boxed()
    }
}

/// Returns a handle and the future that watches Kubernetes nodes until `stop`.
pub fn watch(client: &Client, stop: CancellationToken) -> (KubeNodeWatch, impl Future<Output = ()> + use<>) {
    let (sender, receiver) = watch::channel(WatchState::Pending);
    let api = Api::<Node>::all(client.clone());
    let run = async move {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = run_watch(api, &sender) => {}
        }
    };
    (KubeNodeWatch(receiver), run)
}

async fn run_watch(api: Api<Node>, sender: &watch::Sender<WatchState>) {
    // Check the permission first. Without it, the watcher would retry forever and never yield a result.
    while let Err(error) = api.list(&ListParams::default().limit(1)).await {
        let is_forbidden = matches!(&error, kube::Error::Api(status) if status.code == 403);
        if !is_forbidden {
            tracing::warn!(%error, "failed to list Kubernetes nodes; will retry");
            tokio::time::sleep(RETRY_AFTER_ERROR).await;
            continue;
        }

        let has_changed = sender.send_if_modified(|state| {
            std::mem::replace(state, WatchState::Forbidden) != WatchState::Forbidden
        });
        if has_changed {
            tracing::info!(
                "no permission to list Kubernetes nodes: nodeport listeners advertise internal IPs"
            );
        }
        tokio::time::sleep(RETRY_FORBIDDEN).await;
    }

    let mut events = watcher(api, watcher::Config::default().page_size(100)).default_backoff().boxed();
    let mut relisted = KubeNodes::default();
    while let Some(event) = events.next().await {
        match event {
            Ok(watcher::Event::Init) => relisted = KubeNodes::default(),
            Ok(watcher::Event::InitApply(node)) => relisted = relisted.with(&node),
            Ok(watcher::Event::InitDone) => publish(sender, |_| std::mem::take(&mut relisted)),
            Ok(watcher::Event::Apply(node)) => publish(sender, |nodes| nodes.with(&node)),
            Ok(watcher::Event::Delete(node)) => publish(sender, |nodes| nodes.without(&node.name_any())),
            Err(error) => tracing::debug!(%error, "watch of Kubernetes nodes failed; will retry"),
        }
    }
}

/// Applies `change`, and notifies receivers only if the state differs.
fn publish(sender: &watch::Sender<WatchState>, change: impl FnOnce(&KubeNodes) -> KubeNodes) {
    sender.send_if_modified(|state| {
        let next = WatchState::Synced(match state {
            WatchState::Synced(kube_nodes) => change(kube_nodes),
            _ => change(&KubeNodes::default()),
        });
        let is_new = *state != next;
        *state = next;
        is_new
    });
}

#[cfg(test)]
impl<const N: usize> From<[(&str, &[(&str, &str)]); N]> for KubeNodes {
    fn from(kube_nodes: [(&str, &[(&str, &str)]); N]) -> Self {
        let owned = |(kind, address): &(&str, &str)| ((*kind).to_owned(), (*address).to_owned());
        let kube_node = |all: &[(&str, &str)]| KubeNode {
            addresses: all.iter().map(owned).collect(),
            ..KubeNode::default()
        };
        Self(Arc::new(kube_nodes.into_iter().map(|(name, all)| (name.to_owned(), kube_node(all))).collect()))
    }
}

#[cfg(test)]
impl KubeNodes {
    /// Only the named nodes, all draining.
    pub fn draining(names: &[&str]) -> Self {
        Self::uniform(names, &KubeNode { is_draining: true, ..KubeNode::default() })
    }

    /// Only the named nodes, none of them ready.
    pub fn not_ready(names: &[&str]) -> Self {
        Self::uniform(names, &KubeNode { is_not_ready: true, ..KubeNode::default() })
    }

    fn uniform(names: &[&str], kube_node: &KubeNode) -> Self {
        Self(Arc::new(names.iter().map(|name| ((*name).to_owned(), kube_node.clone())).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn node(name: &str, address: &str) -> Node {
        let addresses =
            json!([{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}]);
        serde_json::from_value(json!({"metadata": {"name": name}, "status": {"addresses": addresses}}))
            .unwrap()
    }

    #[test]
    fn notifies_only_of_actual_changes() {
        let (sender, mut receiver) = watch::channel(WatchState::Pending);
        let mut notifies = |change: &dyn Fn(&KubeNodes) -> KubeNodes| {
            publish(&sender, change);
            let has_changed = receiver.has_changed().unwrap();
            receiver.mark_unchanged();
            has_changed
        };

        assert!(notifies(&|_| KubeNodes::default()), "the initial list");
        assert!(notifies(&|nodes| nodes.with(&node("a", "10.0.0.1"))));
        assert!(!notifies(&|nodes| nodes.with(&node("a", "10.0.0.1"))), "a heartbeat");
        assert!(notifies(&|nodes| nodes.with(&node("a", "10.0.0.2"))));
        assert!(!notifies(&|nodes| nodes.without("b")));
        assert!(notifies(&|nodes| nodes.without("a")));
        assert_eq!(
            *sender.borrow(),
            WatchState::Synced(KubeNodes::default().with(&node("a", "10.0.0.2")).without("a"))
        );
    }

    #[test]
    fn cordoned_or_disrupted_node_is_draining() {
        let is_draining = |spec: serde_json::Value| {
            let node = serde_json::from_value(json!({"metadata": {"name": "a"}, "spec": spec})).unwrap();
            KubeNodes::default().with(&node).is_draining("a")
        };
        let tainted = |key: &str| json!({"taints": [{"key": key, "effect": "NoSchedule"}]});

        assert!(is_draining(json!({"unschedulable": true})));
        assert!(is_draining(tainted("karpenter.sh/disrupted")));
        assert!(!is_draining(json!({})));
        assert!(!is_draining(tainted("for-databases-only")));
        assert!(!KubeNodes::default().is_draining("a"));
    }

    #[test]
    fn node_is_not_ready_if_its_condition_is_false_or_unknown() {
        let is_not_ready = |ready: &str| {
            let status = json!({"conditions": [{"type": "DiskPressure", "status": "False"}, {"type": "Ready", "status": ready}]});
            let node = serde_json::from_value(json!({"metadata": {"name": "a"}, "status": status})).unwrap();
            KubeNodes::default().with(&node).is_not_ready("a")
        };
        assert_eq!(["True", "Unknown", "False"].map(is_not_ready), [false, true, true]);
    }
}
