//! A snapshot of the Strimzi or Bitnami cluster to migrate, as read by preflight.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::Value;

use super::node::SourceNode;
use crate::error::{Result, fail_precondition};
use crate::json;
use crate::kinds::{NETWORK_POLICIES, SERVICES};
use crate::plan::{InterNodeListener, SourceCluster, SourceKind};
use crate::platform::{NodeCredentials, Platform};

pub(super) struct SourceSnapshot {
    /// The name of the new KafkaCluster.
    pub name: String,
    /// Strimzi's Kafka resource, or null.
    pub kafka: Value,
    /// StrimziPodSets or StatefulSets.
    pub workloads: Vec<Value>,
    /// In migration order.
    pub nodes: Vec<SourceNode>,
    /// An arbitrary node with the broker role.
    pub broker: SourceNode,
    pub controller_listener: InterNodeListener,
    pub replication_listener: InterNodeListener,
    pub features: BTreeMap<String, i16>,
    /// The Services that select a node, including user-created ones.
    pub services: Vec<Value>,
    /// All NetworkPolicies in the namespace.
    pub network_policies: Vec<Value>,
}

impl SourceSnapshot {
    /// `credentials` is called with a node, a listener name, and the key of that listener's SASL mechanism.
    pub fn read(
        platform: &dyn Platform,
        name: &str,
        (workloads, mut nodes): (Vec<Value>, Vec<SourceNode>),
        credentials: &dyn Fn(&SourceNode, &str, &str) -> Result<NodeCredentials>,
    ) -> Result<Self> {
        let listener = |has_role: fn(&SourceNode) -> bool, key: &str, mechanism: &str| {
            let node_and_address = nodes.iter().find(|node| has_role(node)).and_then(|node| {
                Some((
                    node,
                    node.addresses("listeners")
                        .find(|address| address.0.eq_ignore_ascii_case(node.get(key)))?,
                ))
            });
            let Some((node, (name, _, port))) = node_and_address else {
                return fail_precondition(format!(
                    "no running node has exactly one listener in {key}: set it first"
                ));
            };
            Ok(InterNodeListener { credentials: credentials(node, &name, mechanism)?, name, port })
        };

        let controller_listener = listener(
            SourceNode::is_controller,
            "controller.listener.names",
            "sasl.mechanism.controller.protocol",
        )?;
        let replication_listener = listener(
            SourceNode::is_broker,
            "inter.broker.listener.name",
            "sasl.mechanism.inter.broker.protocol",
        )?;

        for node in nodes.iter_mut().filter(|node| node.is_broker()) {
            node.effective_config = platform.broker_config(&node.endpoint(&replication_listener), node.id)?;
        }

        // Scaling down a StatefulSet always removes the highest ordinal.
        let ordinal = |node: &SourceNode| json::name(&node.pod).rsplit('-').next()?.parse::<u32>().ok();
        nodes.sort_by_key(|node| (node.is_controller(), node.workload.clone(), Reverse(ordinal(node))));
        let broker = nodes.iter().find(|node| node.is_broker()).cloned().unwrap_or_default();

        let mut services = platform.list(SERVICES, "")?;
        services.retain(|service| nodes.iter().any(|node| selects(service, node)));

        Ok(Self {
            name: name.to_owned(),
            kafka: Value::Null,
            features: platform.features(&broker.endpoint(&replication_listener))?,
            network_policies: platform.list(NETWORK_POLICIES, "")?,
            workloads,
            nodes,
            broker,
            controller_listener,
            replication_listener,
            services,
        })
    }

    /// Selects the source's objects. The subcharts of one Helm release differ only in their name label.
    pub fn selector(&self, source: &SourceCluster) -> String {
        const NAME: &str = "app.kubernetes.io/name";
        match json::label(&self.broker.pod, NAME).filter(|_| source.kind == SourceKind::Bitnami) {
            Some(name) => format!("{},{NAME}={name}", source.selector()),
            None => source.selector(),
        }
    }

    pub fn brokers(&self) -> impl Iterator<Item = &SourceNode> {
        self.nodes.iter().filter(|node| node.is_broker())
    }

    /// The NetworkPolicies that restrict a node's `Ingress` or `Egress`.
    pub fn policies_of(&self, node: &SourceNode, direction: &str) -> impl Iterator<Item = &Value> {
        self.network_policies.iter().filter(move |policy| {
            json::items(policy, "/spec/policyTypes").iter().any(|type_| type_ == direction)
                && matches(json::at(policy, "/spec/podSelector"), &node.pod)
        })
    }

    /// Checks the config, because `controller.quorum.voters` still works after an upgrade to a dynamic
    /// quorum.
    pub fn has_static_quorum(&self) -> bool {
        self.nodes.iter().any(|node| !node.get("controller.quorum.voters").is_empty())
    }

    /// The names and ports of a broker's listeners for clients.
    pub fn client_listeners(&self, node: &SourceNode) -> Vec<(String, u16)> {
        let is_for_clients =
            |name: &String| *name != self.controller_listener.name && *name != self.replication_listener.name;
        node.addresses("listeners")
            .filter(|address| is_for_clients(&address.0))
            .map(|(name, _, port)| (name, port))
            .collect()
    }
}

pub(super) fn selects(service: &Value, node: &SourceNode) -> bool {
    let selector = json::entries(service, "/spec/selector");
    !selector.is_empty() && json::has_labels(&node.pod, &selector)
}

/// Whether a `LabelSelector` matches a pod.
pub(super) fn matches(selector: &Value, pod: &Value) -> bool {
    let is_satisfied = |term: &Value| {
        let value = json::label(pod, json::text(term, "/key"));
        let is_listed =
            value.is_some_and(|value| json::items(term, "/values").iter().any(|listed| listed == value));
        match json::text(term, "/operator") {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            _ => value.is_none(),
        }
    };
    json::has_labels(pod, &json::entries(selector, "/matchLabels"))
        && json::items(selector, "/matchExpressions").iter().all(is_satisfied)
}
