//! `spec.listeners`: client listeners and their advertised addresses.

use super::{
    Authentication, AuthenticationType, ListenerHosts, ParentRef, SaslMechanism,
    authentication::StatedAuthentication,
};
use crate::{ids::NodeId, network::Peer, pods::Metadata};
use kube::KubeSchema;
use ottla_config::SecurityProtocol;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A listener for client connections.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.type == 'nodeport' || !has(self.nodePort)")
        .message("spec.listeners[].nodePort is only allowed for type nodeport"),
    validation = Rule::new("self.type == 'nodeport' || !has(self.advertised) || self.advertised.all(a, !has(a.nodePort))")
        .message("spec.listeners[].advertised[].nodePort is only allowed for type nodeport"),
    validation = Rule::new("!(self.name in ['controller', 'replication', 'http', 'admin'])")
        .message("spec.listeners[].name: controller, replication, http and admin are reserved for the operator"),
    validation = Rule::new("!(self.port in [9090, 9091, 9404, 9405])")
        .message("spec.listeners[].port: 9090, 9091, 9404 and 9405 are reserved for the controller, replication, HTTP and admin listeners"),
    validation = Rule::new("self.type == 'nodeport' || !has(self.preferredAddressTypes)")
        .message("spec.listeners[].preferredAddressTypes is only allowed for type nodeport"),
    validation = Rule::new("self.type in ['nodeport', 'loadbalancer'] || !has(self.externalTrafficPolicy)")
        .message("spec.listeners[].externalTrafficPolicy is only allowed for types nodeport and loadbalancer"),
    validation = Rule::new("self.type in ['cluster-ip', 'gateway', 'nodeport', 'loadbalancer'] || !has(self.advertised) || self.advertised.all(a, !has(a.annotations))")
        .message("spec.listeners[].advertised[].annotations is only allowed for types with a Service per broker: cluster-ip, gateway, nodeport and loadbalancer"),
    validation = Rule::new("!has(self.nodePort) || !has(self.advertised) || self.advertised.all(a, !has(a.nodePort) || a.nodePort != self.nodePort)")
        .message("spec.listeners[].nodePort: the bootstrap Service and a broker cannot share a node port"),
    validation = Rule::new("!has(self.authentication) || self.authentication.type != 'tls' || (has(self.tls) && self.tls)")
        .message("spec.listeners[].authentication.type: tls (mTLS) requires tls: true on the listener"),
    validation = Rule::new("!has(self.alternativeNames) || (has(self.tls) && self.tls)")
        .message("spec.listeners[].alternativeNames requires tls: true"),
    validation = Rule::new("!has(self.certificateSecret) || (has(self.tls) && self.tls)")
        .message("spec.listeners[].certificateSecret requires tls: true"),
    validation = Rule::new("self.type != 'gateway' || (has(self.hosts) && has(self.parentRefs))")
        .message("spec.listeners[]: type gateway requires hosts and parentRefs"),
    validation = Rule::new("self.type == 'gateway' || !has(self.parentRefs)")
        .message("spec.listeners[].parentRefs is only allowed for type gateway"),
    validation = Rule::new("!has(self.hosts) || (self.type in ['gateway', 'cluster-ip'] && has(self.tls) && self.tls)")
        .message("spec.listeners[].hosts requires tls: true, and type gateway or cluster-ip"),
    validation = Rule::new("self.type == 'loadbalancer' || (!has(self.loadBalancerClass) && !has(self.loadBalancerSourceRanges))")
        .message("spec.listeners[].loadBalancerClass and loadBalancerSourceRanges are only allowed for type loadbalancer"),
    validation = Rule::new("self.type in ['cluster-ip', 'gateway', 'nodeport', 'loadbalancer'] || (!has(self.ipFamilies) && !has(self.ipFamilyPolicy))")
        .message("spec.listeners[].ipFamilies and ipFamilyPolicy are only allowed for types with a Service per broker: cluster-ip, gateway, nodeport and loadbalancer"),
    validation = Rule::new("!has(self.ipFamilies) || size(self.ipFamilies) < 2 || (self.ipFamilies[0] != self.ipFamilies[1] && has(self.ipFamilyPolicy) && self.ipFamilyPolicy != 'SingleStack')")
        .message("spec.listeners[].ipFamilies: two families must differ, and require ipFamilyPolicy PreferDualStack or RequireDualStack"),
)]
pub struct Listener {
    /// Listener name, unique in the cluster. Kafka uses it in upper case. `controller`, `replication`, `http`
    /// and `admin` are reserved. It can end with `-PORT`, as in a cluster that was adopted from Strimzi.
    #[schemars(regex(pattern = r"^[a-z][a-z0-9]{0,11}(-[0-9]{4,5})?$"), length(max = 18))]
    pub name: String,

    /// Port on the pods and Services. 9090, 9091, 9404 and 9405 are reserved.
    #[schemars(range(min = 1024, max = 65535))]
    pub port: i32,

    /// How the listener is exposed. `internal` advertises each broker's Service DNS name. `cluster-ip`,
    /// `nodeport` and `loadbalancer` create a Service of that type for each broker, plus one for bootstrap.
    /// `gateway` adds a Gateway API TLSRoute to each Service of `cluster-ip`. `pod-ip` advertises pod IPs.
    /// Changing it causes a rolling restart.
    #[serde(rename = "type")]
    pub type_: ListenerType,

    /// Has no effect: `tls` and `authentication` determine the security protocol. Default: `PLAINTEXT`.
    #[serde(default)]
    pub protocol: Protocol,

    /// Enables TLS encryption. Broker certificates cover all advertised addresses. Clients find the CA
    /// certificate in the Secret `CLUSTER-cluster-ca-cert`. Required for a new listener of type `nodeport`,
    /// `loadbalancer` or `gateway`. Default: `false`.
    // The schema must have no default, or the operator could not tell whether the user has stated it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    tls: Option<bool>,

    /// Name of a Secret with your own server certificate in `tls.crt` and `tls.key`. It must be valid for
    /// every advertised host. Requires `tls`. Changes need no restart. Default: certificates issued by the
    /// cluster CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub certificate_secret: Option<String>,

    /// Enables client authentication. Required for a new listener of type `nodeport`, `loadbalancer` or
    /// `gateway`. If unset, or with `type: none`, all clients connect as `User:ANONYMOUS`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Authentication>")]
    authentication: Option<StatedAuthentication>,

    /// Additional subject alternative names (SANs) for the broker certificates, such as a DNS name of the
    /// bootstrap Service. Requires `tls`. Changes need no restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(min = 1, max = 16),
        inner(regex(pattern = r"^(\*\.)?[0-9A-Za-z]([-0-9A-Za-z.:]*[0-9A-Za-z])?$"), length(max = 253))
    )]
    pub alternative_names: Vec<String>,

    /// Host names behind a proxy that routes by SNI. Required for type `gateway`, and allowed for
    /// `cluster-ip`. Requires `tls`. Changes need no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts: Option<ListenerHosts>,

    /// Gateways that the TLSRoutes attach to, for type `gateway`. Changes need no restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 8))]
    pub parent_refs: Vec<ParentRef>,

    /// Node port of the bootstrap Service, for type `nodeport`. Default: assigned by Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,

    /// Node address types to advertise, in order of preference, for type `nodeport`. Changes need no restart.
    /// Default and fallback: the Kubernetes node's internal IP in the primary IP family.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 5))]
    #[x_kube(merge_strategy = ListMerge::Atomic, validation = Rule::new("self.all(t, self.exists_one(o, o == t))").message("spec.listeners[].preferredAddressTypes must not contain duplicates"))]
    pub preferred_address_types: Vec<AddressType>,

    /// Per-broker overrides of the advertised host and port, the node port and the Service annotations.
    /// Changes need no restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["node".into()]))]
    pub advertised: Vec<Advertised>,

    /// NetworkPolicy peers that may connect. Requires a network plugin that enforces NetworkPolicies. Changes
    /// need no restart. Default: all sources.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = crate::network::peers_rule())]
    pub allow_from: Vec<Peer>,

    /// `externalTrafficPolicy` of the listener's Services. The CRD shows the description of the enum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<ExternalTrafficPolicy>,

    /// `loadBalancerClass` of the Services, for type `loadbalancer`. A Service that has an address keeps its
    /// class until you delete it. Default: the cluster's default load balancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(
            pattern = r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[0-9A-Za-z]([-0-9A-Za-z_.]{0,61}[0-9A-Za-z])?$"
        ),
        length(max = 317)
    )]
    pub load_balancer_class: Option<String>,

    /// CIDRs of the clients that the load balancers accept, for type `loadbalancer`. Requires a load balancer
    /// that supports it. Changes need no restart. Default: all sources.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(min = 1, max = 128),
        inner(regex(pattern = r"^[0-9A-Fa-f:.]+/[0-9]{1,3}$"), length(max = 49))
    )]
    #[x_kube(validation = crate::network::source_ranges_rule())]
    pub load_balancer_source_ranges: Vec<String>,

    /// `ipFamilyPolicy` of the listener's Services. The CRD shows the description of the enum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_family_policy: Option<IpFamilyPolicy>,

    /// `ipFamilies` of the Services, for types with a Service per broker. A Service keeps its first family
    /// until you delete it. Default: the Kubernetes cluster's primary family.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 2))]
    pub ip_families: Vec<IpFamily>,

    /// Labels and annotations for the listener's Services and TLSRoutes. Changes need no restart.
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    pub metadata: Metadata,
}

/// How a listener is exposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ListenerType {
    /// Inside Kubernetes, by the DNS name of each broker's Service.
    Internal,
    /// By the IP of a per-broker Service, or through a proxy that `advertised` names.
    ClusterIp,
    /// Outside Kubernetes, through one address of a Gateway.
    Gateway,
    /// Outside Kubernetes, through node ports.
    Nodeport,
    /// Outside Kubernetes, through one load balancer per broker and one for bootstrap.
    #[serde(rename = "loadbalancer")]
    Loadbalancer,
    /// By pod IP, on networks that route to pods.
    PodIp,
}

impl ListenerType {
    /// The value of the `type` field.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Internal => "internal",
            Self::ClusterIp => "cluster-ip",
            Self::Gateway => "gateway",
            Self::Nodeport => "nodeport",
            Self::Loadbalancer => "loadbalancer",
            Self::PodIp => "pod-ip",
        }
    }

    /// Whether this type needs a Service per broker.
    pub fn has_node_services(self) -> bool {
        matches!(self, Self::ClusterIp | Self::Gateway | Self::Nodeport | Self::Loadbalancer)
    }

    /// Whether this type exposes the listener outside Kubernetes.
    pub fn is_external(self) -> bool {
        matches!(self, Self::Gateway | Self::Nodeport | Self::Loadbalancer)
    }
}

/// `externalTrafficPolicy` of the Services, for types `nodeport` and `loadbalancer`. `Local` preserves client
/// source IPs, which `allowFrom` with `ipBlock` needs on many networks. Changes need no restart. Default:
/// `Cluster`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExternalTrafficPolicy {
    /// Every Kubernetes node accepts and forwards connections.
    Cluster,
    /// Only the Kubernetes node that runs the pod accepts connections.
    Local,
}

impl ExternalTrafficPolicy {
    /// The value in a Service spec.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster",
            Self::Local => "Local",
        }
    }
}

/// `ipFamilyPolicy` of the Services, for types with a Service per broker. Changes need no restart. Default:
/// `SingleStack`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum IpFamilyPolicy {
    /// One IP family.
    SingleStack,
    /// Both families if the Kubernetes cluster has them.
    PreferDualStack,
    /// Both families.
    RequireDualStack,
}

impl IpFamilyPolicy {
    /// The value in a Service spec.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::SingleStack => "SingleStack",
            Self::PreferDualStack => "PreferDualStack",
            Self::RequireDualStack => "RequireDualStack",
        }
    }
}

/// An IP family of a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum IpFamily {
    /// IPv4.
    #[serde(rename = "IPv4")]
    Ipv4,
    /// IPv6.
    #[serde(rename = "IPv6")]
    Ipv6,
}

impl IpFamily {
    /// The value in a Service spec.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ipv4 => "IPv4",
            Self::Ipv6 => "IPv6",
        }
    }

    /// Whether `host` is an IP address of the other family.
    pub fn excludes(self, host: &str) -> bool {
        host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_ipv4() != (self == Self::Ipv4))
    }
}

/// Address type of a Kubernetes node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AddressType {
    /// IP address that is reachable from outside the cluster.
    #[serde(rename = "ExternalIP")]
    ExternalIp,
    /// IP address that is reachable inside the cluster.
    #[serde(rename = "InternalIP")]
    InternalIp,
    /// Host name.
    Hostname,
    /// External DNS name.
    #[serde(rename = "ExternalDNS")]
    ExternalDns,
    /// Internal DNS name.
    #[serde(rename = "InternalDNS")]
    InternalDns,
}

impl AddressType {
    /// The value in a Node's `status.addresses[].type`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ExternalIp => "ExternalIP",
            Self::InternalIp => "InternalIP",
            Self::Hostname => "Hostname",
            Self::ExternalDns => "ExternalDNS",
            Self::InternalDns => "InternalDNS",
        }
    }
}

/// The fields of a [`Listener`] that decide who can reach it. Code that compares restrictions destructures
/// this without `..`, so that a new field does not compile until it is handled there.
#[derive(Clone, Copy, Debug)]
pub struct ListenerExposure<'a> {
    /// The listener's `type`.
    pub type_: ListenerType,
    /// The peers that the NetworkPolicy admits.
    pub allow_from: &'a [Peer],
    /// The Gateways that route to it.
    pub parent_refs: &'a [ParentRef],
    /// The class of its load balancers.
    pub load_balancer_class: Option<&'a str>,
    /// The CIDR ranges that its load balancers admit.
    pub source_ranges: &'a [String],
    /// The annotations of its Services.
    pub annotations: &'a BTreeMap<String, String>,
}

impl Listener {
    /// A listener with only the required fields.
    pub fn new(name: String, port: i32, type_: ListenerType) -> Self {
        Self {
            name,
            port,
            type_,
            protocol: Protocol::default(),
            tls: None,
            certificate_secret: None,
            authentication: None,
            alternative_names: Vec::new(),
            hosts: None,
            parent_refs: Vec::new(),
            node_port: None,
            preferred_address_types: Vec::new(),
            advertised: Vec::new(),
            allow_from: Vec::new(),
            external_traffic_policy: None,
            load_balancer_class: None,
            load_balancer_source_ranges: Vec::new(),
            ip_family_policy: None,
            ip_families: Vec::new(),
            metadata: Metadata::default(),
        }
    }

    /// Whether TLS is enabled.
    pub fn tls(&self) -> bool {
        self.tls == Some(true)
    }

    /// How clients authenticate. `None` if they are anonymous, also with `type: none`.
    pub fn authentication(&self) -> Option<&Authentication> {
        match self.authentication.as_ref()? {
            StatedAuthentication::Anonymous => None,
            StatedAuthentication::Required(authentication) => Some(authentication),
        }
    }

    /// Sets `tls` and `authentication`. If the type is external, it also states those that are off.
    pub fn set_security(&mut self, tls: bool, authentication: Option<Authentication>) {
        let is_external = self.type_.is_external();
        let anonymous = is_external.then_some(StatedAuthentication::Anonymous);
        self.tls = (tls || is_external).then_some(tls);
        self.authentication = authentication.map(StatedAuthentication::Required).or(anonymous);
    }

    /// Which of the fields `tls` and `authentication` the manifest omits.
    pub fn omitted_security_fields(&self) -> Vec<&'static str> {
        let tls = self.tls.is_none().then_some("tls");
        let authentication = self.authentication.is_none().then_some("authentication");
        tls.into_iter().chain(authentication).collect()
    }

    /// A copy without `tls: false` and `type: none`, for digests and comparisons.
    #[must_use]
    pub fn normalized(&self) -> Self {
        Self {
            tls: self.tls().then_some(true),
            authentication: self.authentication().cloned().map(StatedAuthentication::Required),
            ..self.clone()
        }
    }

    /// A copy without the fields that affect only Services and policies, for the digest of a pod's settings.
    ///
    /// Setting a field that is kept counts as a request for a restart, which also starts a pending upgrade.
    /// Some dynamically updated fields are kept, because the digests on existing StatefulSets include them. A
    /// changed digest alone restarts no pod whose rendered template is unchanged.
    #[must_use]
    pub fn pod_relevant_fields(&self) -> Self {
        // Without `..`, so that a new field does not compile until it is kept or left out.
        let Self {
            name,
            port,
            type_,
            protocol,
            tls,
            certificate_secret,
            authentication,
            node_port,
            advertised,
            alternative_names: _,
            hosts: _,
            parent_refs: _,
            preferred_address_types: _,
            allow_from: _,
            external_traffic_policy: _,
            load_balancer_class: _,
            load_balancer_source_ranges: _,
            ip_family_policy: _,
            ip_families: _,
            metadata: _,
        } = self.normalized();

        Self {
            protocol,
            tls,
            certificate_secret,
            authentication,
            node_port,
            advertised: advertised.into_iter().filter_map(Advertised::pod_relevant_fields).collect(),
            ..Self::new(name, port, type_)
        }
    }

    /// The fields that decide who can reach the listener.
    pub fn exposure(&self) -> ListenerExposure<'_> {
        // Without `..`, so that a new restriction cannot go unnoticed.
        let Self {
            type_,
            allow_from,
            parent_refs,
            load_balancer_class,
            load_balancer_source_ranges,
            metadata,
            name: _,
            port: _,
            protocol: _,
            tls: _,
            certificate_secret: _,
            authentication: _,
            alternative_names: _,
            hosts: _,
            node_port: _,
            preferred_address_types: _,
            advertised: _,
            external_traffic_policy: _,
            ip_family_policy: _,
            ip_families: _,
        } = self;

        ListenerExposure {
            type_: *type_,
            allow_from,
            parent_refs,
            load_balancer_class: load_balancer_class.as_deref(),
            source_ranges: load_balancer_source_ranges,
            annotations: &metadata.annotations,
        }
    }

    /// A node's entry in `advertised`.
    pub fn broker_overrides(&self, node: NodeId) -> Option<&Advertised> {
        self.advertised.iter().find(|entry| entry.node == node.0)
    }

    /// The broker's advertised host from `advertised` or, failing that, from `hosts`.
    pub fn host_of(&self, node: NodeId) -> Option<String> {
        let explicit = self.broker_overrides(node).and_then(|entry| entry.host.as_deref());
        let explicit = explicit.map(|host| host.trim_start_matches('[').trim_end_matches(']').to_owned());
        explicit.or_else(|| Some(self.hosts.as_ref()?.broker_host(node)))
    }

    /// Kafka's security protocol.
    pub fn security_protocol(&self) -> SecurityProtocol {
        let sasl = self.authentication().filter(|auth| auth.type_ != AuthenticationType::Tls);
        match (self.tls(), sasl) {
            (false, None) => SecurityProtocol::Plaintext,
            (true, None) => SecurityProtocol::Ssl,
            (false, Some(_)) => SecurityProtocol::SaslPlaintext,
            (true, Some(_)) => SecurityProtocol::SaslSsl,
        }
    }

    /// Kafka's names of the enabled SASL mechanisms, the strongest first.
    pub fn mechanisms(&self) -> Vec<&'static str> {
        self.authentication().map(Authentication::mechanism_names).unwrap_or_default()
    }

    /// Whether `authentication.mechanisms` lists this mechanism.
    pub fn lists_mechanism(&self, mechanism: SaslMechanism) -> bool {
        self.authentication().is_some_and(|auth| auth.mechanisms.contains(&mechanism))
    }

    /// Whether clients must present a certificate (mutual TLS).
    pub fn requires_client_certificates(&self) -> bool {
        self.authentication().is_some_and(|auth| auth.type_ == AuthenticationType::Tls)
    }
}

/// Adds `tls: false` and `authentication: {type: none}` where an external listener in the JSON of a cluster's
/// `spec` omits the field. The operator then accepts the spec for a new cluster.
pub fn state_listener_security(spec: &mut Value) {
    let listeners = spec.get_mut("listeners").and_then(Value::as_array_mut);
    for listener in listeners.into_iter().flatten().filter_map(Value::as_object_mut) {
        let type_ = listener.get("type").and_then(|type_| ListenerType::deserialize(type_).ok());
        if !type_.is_some_and(ListenerType::is_external) {
            continue;
        }

        for (key, off) in [("tls", json!(false)), ("authentication", json!(StatedAuthentication::Anonymous))]
        {
            if listener.get(key).is_none_or(Value::is_null) {
                listener.insert(key.to_owned(), off);
            }
        }
    }
}

/// Value of the ignored `protocol` field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Protocol {
    /// The only accepted value.
    #[default]
    #[serde(rename = "PLAINTEXT")]
    Plaintext,
}

/// Overrides for one broker on this listener.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.host) || has(self.port) || has(self.nodePort) || has(self.annotations)")
        .message("spec.listeners[].advertised[]: set at least one of host, port, nodePort, annotations"),
)]
pub struct Advertised {
    /// Node ID of the broker.
    #[schemars(range(min = 0, max = 99999))]
    pub node: i32,

    /// Advertised host name or IP address. Default: determined by the listener type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^([0-9A-Za-z]([-0-9A-Za-z.]*[0-9A-Za-z])?|\[[0-9A-Fa-f:.]+\])$"),
        length(max = 253)
    )]
    pub host: Option<String>,

    /// Advertised port, for use behind a proxy or port mapping. Default: the listener's port, or the node
    /// port for type `nodeport`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<i32>,

    /// Node port of this broker's Service, for type `nodeport`. Default: assigned by Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,

    /// Annotations for this broker's Service, such as those of ExternalDNS. They override the listener's.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::pods::annotations_schema")]
    pub annotations: BTreeMap<String, String>,
}

impl Advertised {
    /// `None` if the entry affects only the node's Service.
    fn pod_relevant_fields(self) -> Option<Self> {
        let Self { node, host, port, node_port, annotations: _ } = self;
        let sets_address = host.is_some() || port.is_some() || node_port.is_some();
        sets_address.then_some(Self { node, host, port, node_port, annotations: BTreeMap::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube::CustomResourceExt;

    fn manifest(type_: &str, security: &Value) -> Value {
        let mut listener = json!({"name": "a", "port": 9094, "type": type_, "protocol": "PLAINTEXT"});
        listener.as_object_mut().unwrap().extend(security.as_object().unwrap().clone());
        listener
    }

    fn open() -> Value {
        json!({"tls": false, "authentication": {"type": "none"}})
    }

    #[test]
    fn the_explicit_form_is_kept_but_means_no_security() {
        let explicit = Listener::deserialize(manifest("nodeport", &open())).unwrap();
        let omitted = Listener::deserialize(manifest("nodeport", &json!({}))).unwrap();

        assert_eq!(json!(explicit), manifest("nodeport", &open()));
        assert_eq!((explicit.tls(), explicit.authentication()), (false, None));
        assert_eq!(explicit.security_protocol(), SecurityProtocol::Plaintext);
        assert_eq!(json!(explicit.normalized()), manifest("nodeport", &json!({})));
        assert_eq!(explicit.omitted_security_fields().len(), 0);
        assert_eq!(omitted.omitted_security_fields(), ["tls", "authentication"]);
    }

    #[test]
    fn only_none_among_the_types_of_the_schema_is_anonymous() {
        let crd = json!(crate::KafkaCluster::crd());
        let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        let fields = &spec["properties"]["listeners"]["items"]["properties"];
        let types = fields["authentication"]["properties"]["type"]["enum"].as_array().unwrap();
        assert_eq!(types.len(), 6);

        for type_ in types {
            let security = json!({"authentication": {"type": type_}});
            let listener = Listener::deserialize(manifest("internal", &security)).unwrap();
            assert_eq!(listener.authentication().is_none(), type_ == "none", "{type_}");
        }
        assert_eq!(fields["tls"].as_object().unwrap().get("default"), None);
    }

    #[test]
    fn an_unknown_type_is_an_error_that_names_it() {
        let listener = manifest("internal", &json!({"authentication": {"type": "kerberos"}}));
        assert!(Listener::deserialize(listener).unwrap_err().to_string().contains("`kerberos`"));
    }

    #[test]
    fn only_the_omitted_fields_of_external_listeners_are_stated() {
        let scram = json!({"type": "scram-sha-512"});
        for (type_, before, after) in [
            ("nodeport", json!({}), open()),
            ("nodeport", json!({"authentication": null}), open()),
            (
                "loadbalancer",
                json!({"authentication": scram}),
                json!({"tls": false, "authentication": scram}),
            ),
            ("gateway", json!({"tls": true}), json!({"tls": true, "authentication": {"type": "none"}})),
            ("internal", json!({}), json!({})),
            ("cluster-ip", json!({"tls": true}), json!({"tls": true})),
        ] {
            let mut spec = json!({"listeners": [manifest(type_, &before)]});
            state_listener_security(&mut spec);
            assert_eq!(spec["listeners"][0], manifest(type_, &after));

            let mut typed = Listener::deserialize(manifest(type_, &before)).unwrap();
            typed.set_security(typed.tls(), typed.authentication().cloned());
            assert_eq!(json!(typed), manifest(type_, &after));
        }
    }

    /// A change of these bytes would start a pending upgrade in every cluster.
    #[test]
    fn the_input_of_the_pod_digest_is_stable() {
        let kept = json!({
            "tls": true, "certificateSecret": "own", "authentication": {"type": "tls"}, "nodePort": 30000,
            "advertised": [{"node": 0, "host": "a.example"}, {"node": 1, "port": 1}, {"node": 2, "nodePort": 2}],
        });
        let left_out = json!({
            "alternativeNames": ["b.example"], "hosts": {"bootstrap": "c.example", "broker": "d.example"},
            "parentRefs": [{"name": "edge"}], "preferredAddressTypes": ["Hostname"],
            "allowFrom": [{"ipBlock": {"cidr": "10.0.0.0/8"}}], "externalTrafficPolicy": "Local",
            "loadBalancerClass": "a", "loadBalancerSourceRanges": ["10.0.0.0/8"],
            "ipFamilyPolicy": "SingleStack", "ipFamilies": ["IPv6"], "metadata": {"labels": {"a": "b"}},
        });

        let mut full = manifest("nodeport", &kept);
        full.as_object_mut().unwrap().extend(left_out.as_object().unwrap().clone());
        full["advertised"][0]["annotations"] = json!({"a": "b"});
        full["advertised"].as_array_mut().unwrap().push(json!({"node": 3, "annotations": {"a": "b"}}));

        let listener: Listener = serde_json::from_value(full).unwrap();
        assert_eq!(json!(listener.pod_relevant_fields()), manifest("nodeport", &kept));
    }
}
