//! `spec.rack`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Rack awareness settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rack {
    /// Label of the Kubernetes node whose value becomes `broker.rack`. Before Kubernetes 1.35, the operator
    /// needs permission to read Nodes. Default: `topology.kubernetes.io/zone`.
    #[serde(default)]
    pub topology_key: TopologyKey,

    /// Derives the rack of consumers that set no `client.rack` from their address. Changes need no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<ClientRacksSpec>,
}

/// Maps client addresses to racks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientRacksSpec {
    /// Names of the listeners on which brokers see the clients' own addresses, without a proxy or NAT.
    #[schemars(length(min = 1, max = 16), inner(length(max = 63)))]
    pub listeners: Vec<String>,

    /// Maps the `spec.podCIDRs` of each Kubernetes node to the node's rack.
    #[serde(default)]
    pub from_nodes: bool,

    /// CIDRs by rack, for clients whose addresses are not in the nodes' pod CIDRs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub subnets: BTreeMap<String, Vec<String>>,
}

/// A topology label of Kubernetes nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TopologyKey {
    /// The zone.
    #[default]
    #[serde(rename = "topology.kubernetes.io/zone")]
    Zone,
    /// The region.
    #[serde(rename = "topology.kubernetes.io/region")]
    Region,
}

impl TopologyKey {
    /// Both labels.
    pub const ALL: [Self; 2] = [Self::Zone, Self::Region];

    /// The key in a broker's ConfigMap that has this label's value for its Kubernetes node.
    pub fn rack_file(self) -> &'static str {
        match self {
            Self::Zone => "rack.zone",
            Self::Region => "rack.region",
        }
    }

    /// The label.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Zone => "topology.kubernetes.io/zone",
            Self::Region => "topology.kubernetes.io/region",
        }
    }
}
