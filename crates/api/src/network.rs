//! `NetworkPolicy` settings and peers.

use ipnet::IpNet;
use kube::{KubeSchema, core::Rule};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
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
    // In Kubernetes 1.31, `containsCIDR` is false for a range that does not start where the outer one does.
    validation = Rule::new("!has(self.except) || !isCIDR(self.cidr) || self.except.all(e, isCIDR(e) && cidr(self.cidr).containsIP(cidr(e).ip()) && cidr(e).prefixLength() >= cidr(self.cidr).prefixLength())")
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

impl Peer {
    /// This peer with [`masked`] ranges.
    #[must_use]
    pub fn masked(&self) -> Self {
        let ip_block = self.ip_block.as_ref().map(|block| IpBlock {
            cidr: masked(&block.cidr),
            except: block.except.iter().map(|range| masked(range)).collect(),
        });
        Self { ip_block, ..self.clone() }
    }
}

/// The same range without host bits, such as `10.1.0.0/16` for `10.1.2.3/16`. Kubernetes ignores those bits
/// up to 1.35, and refuses them from 1.36. Any other text is returned as it is.
pub fn masked(cidr: &str) -> String {
    match cidr.parse::<IpNet>() {
        Ok(range) if range != range.trunc() => range.trunc().to_string(),
        _ => cidr.to_owned(),
    }
}

/// Makes the ranges in a manifest [`masked`], so that the CRDs accept them in a new resource.
pub fn mask_ranges(manifest: &mut Value) {
    let Some(spec) = manifest.get_mut("spec") else { return };
    mask_peers(spec);
    for listener in items(spec, "/listeners") {
        mask_peers(listener);
        items(listener, "/loadBalancerSourceRanges").for_each(mask_range);
    }
}

fn mask_peers(parent: &mut Value) {
    for peer in items(parent, "/allowFrom") {
        peer.pointer_mut("/ipBlock/cidr").into_iter().for_each(mask_range);
        items(peer, "/ipBlock/except").for_each(mask_range);
    }
}

fn mask_range(range: &mut Value) {
    if let Value::String(text) = range {
        *text = masked(text);
    }
}

fn items<'a>(parent: &'a mut Value, pointer: &str) -> std::slice::IterMut<'a, Value> {
    parent
        .pointer_mut(pointer)
        .and_then(Value::as_array_mut)
        .map(|items| items.iter_mut())
        .unwrap_or_default()
}

/// The rule for a list of [`Peer`]s.
pub(crate) fn peers_rule() -> Rule {
    let is_valid = |range: &str| format!("(!isCIDR({range}) || {})", has_no_host_bits(range));
    let rule = format!(
        "self.all(p, !has(p.ipBlock) || ({} && (!has(p.ipBlock.except) || p.ipBlock.except.all(e, \
         e != p.ipBlock.cidr && {}))))",
        is_valid("p.ipBlock.cidr"),
        is_valid("e")
    );
    unless_unchanged(&rule).message(
        "allowFrom[].ipBlock: a range must not have bits beyond its prefix length; instead of 10.1.2.3/16, \
         write 10.1.0.0/16, or 10.1.2.3/32 for one address. A range in except must be smaller than cidr",
    )
}

/// The rule for `loadBalancerSourceRanges`.
pub(crate) fn source_ranges_rule() -> Rule {
    unless_unchanged(&format!("self.all(r, isCIDR(r) && {})", has_no_host_bits("r"))).message(
        "spec.listeners[].loadBalancerSourceRanges: each entry must be a CIDR range without bits beyond its \
         prefix length, such as 10.1.0.0/16, or 10.1.2.3/32 for one address",
    )
}

/// Uses `in`, because Kubernetes 1.31 cannot estimate the cost of `==` for ranges.
fn has_no_host_bits(range: &str) -> String {
    format!("cidr({range}) in [cidr({range}).masked()]")
}

/// Exempts a stored value. Kubernetes 1.31 does not do that by itself for writes of the status, which would
/// all fail.
fn unless_unchanged(rule: &str) -> Rule {
    Rule::new(format!("{rule} || (oldSelf.hasValue() && self == oldSelf.value())")).optional_old_self(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_host_bits_are_masked() {
        for (range, expected) in [
            ("10.1.2.3/16", "10.1.0.0/16"),
            ("10.1.2.3/31", "10.1.2.2/31"),
            ("10.1.2.3/0", "0.0.0.0/0"),
            ("2001:db8::1/64", "2001:db8::/64"),
        ] {
            assert_eq!(masked(range), expected);
        }
        for range in ["10.1.2.3/32", "10.0.0.0/8", "2001:0DB8::/32", "::1/128", "10.1.2.3/33", "10.1.2.3", ""]
        {
            assert_eq!(masked(range), range);
        }
    }

    #[test]
    fn every_range_of_a_manifest_is_masked() {
        let manifest = |range: &str| {
            let peers = json!([{"podSelector": {}}, {"ipBlock": {"cidr": range, "except": [range]}}]);
            let listeners = json!([{}, {"allowFrom": peers, "loadBalancerSourceRanges": [range]}]);
            json!({"spec": {"allowFrom": peers, "listeners": listeners}})
        };

        let mut stored = manifest("10.1.2.3/16");
        mask_ranges(&mut stored);
        assert_eq!(stored, manifest("10.1.0.0/16"));
    }
}
