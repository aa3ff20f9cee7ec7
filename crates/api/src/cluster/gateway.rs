//! The fields of a listener behind a proxy that routes by the TLS server name (SNI).

use crate::ids::NodeId;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const NAME: &str = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$";

/// Host names under which clients reach a listener through a proxy.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerHosts {
    /// Bootstrap host name, such as `kafka.example.org`.
    #[schemars(regex(pattern = NAME), length(max = 253))]
    pub bootstrap: String,

    /// Host name of each broker, with `{id}` for its node ID, such as `b{id}.kafka.example.org`.
    #[schemars(regex(pattern = r"^[-a-z0-9.{}]+$"), length(max = 253))]
    #[x_kube(validation = Rule::new("self.contains('{id}')").message("spec.listeners[].hosts.broker must contain {id}"))]
    pub broker: String,

    /// Port of the proxy. Default: `443`.
    #[serde(default = "https")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: i32,
}

fn https() -> i32 {
    443
}

impl ListenerHosts {
    /// The host name of a broker.
    pub fn broker_host(&self, node: NodeId) -> String {
        self.broker.replace("{id}", &node.to_string())
    }
}

/// A Gateway that routes attach to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ParentRef {
    /// Name of the Gateway.
    #[schemars(regex(pattern = NAME), length(max = 253))]
    pub name: String,
    /// Its namespace. Default: the cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = NAME), length(max = 63))]
    pub namespace: Option<String>,
    /// Name of the Gateway's listener. Default: all that match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = NAME), length(max = 253))]
    pub section_name: Option<String>,
    /// Port of the Gateway's listener. Default: all that match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<i32>,
    /// Kind of the parent, such as `ListenerSet`. Default: `Gateway`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: Option<String>,
}

impl ParentRef {
    /// The reference with an explicit kind and namespace, so that it can be compared. `namespace` is the
    /// route's.
    #[must_use]
    pub fn with_defaults(&self, namespace: &str) -> Self {
        let mut explicit = self.clone();
        explicit.kind.get_or_insert_with(|| "Gateway".to_owned());
        explicit.namespace.get_or_insert_with(|| namespace.to_owned());
        explicit
    }

    /// Whether one route may have both references. The Gateway API allows the same parent twice only with
    /// two different section names, and with a port in both or neither.
    pub fn can_share_route_with(&self, other: &Self) -> bool {
        let is_same_parent =
            self.kind == other.kind && self.namespace == other.namespace && self.name == other.name;
        let sections = self.section_name.as_ref().zip(other.section_name.as_ref());
        !is_same_parent
            || (sections.is_some_and(|(a, b)| a != b) && self.port.is_some() == other.port.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_has_the_same_gateway_twice_only_with_different_sections() {
        let parent = |name: &str, section: Option<&str>| ParentRef {
            name: name.to_owned(),
            section_name: section.map(str::to_owned),
            ..ParentRef::default()
        };
        let kafka = parent("edge", Some("kafka"));

        assert!(kafka.can_share_route_with(&parent("next", None)));
        assert!(kafka.can_share_route_with(&parent("edge", Some("tls"))));
        assert!(!kafka.can_share_route_with(&parent("edge", None)));
        assert!(!kafka.can_share_route_with(&kafka));
    }
}
