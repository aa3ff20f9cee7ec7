//! `NetworkPolicy` settings and peers.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Whether the operator creates NetworkPolicies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum NetworkPolicies {
    /// Listeners accept the peers in `allowFrom`, or all sources. Internal ports accept only the cluster and
    /// the operator.
    #[default]
    Enabled,
    /// The operator creates no NetworkPolicies and deletes those it created.
    Disabled,
}

/// A NetworkPolicy peer. Set one or both selectors, or only `ipBlock`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.ipBlock) ? !has(self.podSelector) && !has(self.namespaceSelector) : has(self.podSelector) || has(self.namespaceSelector)")
        .message("allowFrom[]: set podSelector, namespaceSelector or both; or ipBlock alone"),
)]
pub struct Peer {
    /// Selects pods in the namespaces of `namespaceSelector`, or by default in the cluster's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_selector: Option<Selector>,
    /// Selects namespaces. `{}` selects all namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_selector: Option<Selector>,
    /// Selects a range of IP addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_block: Option<IpBlock>,
}

/// A Kubernetes label selector.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Selector {
    /// Labels that must all match.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "super::pods::labels_schema")]
    pub match_labels: BTreeMap<String, String>,
    /// Label requirements that must all match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub match_expressions: Vec<Expression>,
}

/// A label selector requirement.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.operator in ['In', 'NotIn']) == (has(self.values) && self.values.size() > 0)")
        .message("matchExpressions[]: In and NotIn require values, and Exists and DoesNotExist must have none"),
)]
pub struct Expression {
    /// Label key.
    #[schemars(length(min = 1, max = 317))]
    pub key: String,
    /// `In` and `NotIn` compare with `values`. `Exists` and `DoesNotExist` test only the key.
    pub operator: SelectorOperator,
    /// Label values for `In` and `NotIn`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub values: Vec<String>,
}

/// Operator of a label selector requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SelectorOperator {
    /// One of the values.
    In,
    /// None of the values.
    NotIn,
    /// Any value.
    Exists,
    /// No such label.
    DoesNotExist,
}

/// A range of IP addresses.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("isCIDR(self.cidr)")
        .message("ipBlock.cidr must be a CIDR range such as 10.0.0.0/8"),
    validation = Rule::new("!has(self.except) || !isCIDR(self.cidr) || self.except.all(e, isCIDR(e) && cidr(self.cidr).containsCIDR(cidr(e)))")
        .message("ipBlock.except: each entry must be a CIDR range within cidr"),
)]
pub struct IpBlock {
    /// Allowed range in CIDR notation, such as `10.0.0.0/8`.
    #[schemars(length(min = 1, max = 49))]
    pub cidr: String,
    /// Ranges within `cidr` to exclude.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 49)))]
    pub except: Vec<String>,
}
