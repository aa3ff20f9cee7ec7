//! `spec.listeners`: where clients connect, and what each node tells them of its address.

use super::{Authentication, AuthenticationType};
use crate::crd::{network::Peer, pods::Metadata};
use kube::KubeSchema;
use ottla_config::SecurityProtocol;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where clients connect.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.type == 'nodeport' || !has(self.nodePort)")
        .message("spec.listeners[].nodePort belongs to type nodeport"),
    validation = Rule::new("self.type == 'nodeport' || !has(self.advertised) || self.advertised.all(a, !has(a.nodePort))")
        .message("spec.listeners[].advertised[].nodePort belongs to type nodeport"),
    validation = Rule::new("!(self.name in ['controller', 'replication', 'http', 'admin'])")
        .message("spec.listeners[].name: controller, replication, http and admin are the operator's own"),
    validation = Rule::new("!(self.port in [9090, 9091, 9404, 9405])")
        .message("spec.listeners[].port: 9090, 9091, 9404 and 9405 are taken by controller, replication, HTTP and admin"),
    validation = Rule::new("self.type == 'nodeport' || !has(self.preferredAddressTypes)")
        .message("spec.listeners[].preferredAddressTypes belongs to type nodeport"),
    validation = Rule::new("self.type in ['nodeport', 'loadbalancer'] || !has(self.externalTrafficPolicy)")
        .message("spec.listeners[].externalTrafficPolicy belongs to types nodeport and loadbalancer"),
    validation = Rule::new("self.type in ['cluster-ip', 'nodeport', 'loadbalancer'] || !has(self.advertised) || self.advertised.all(a, !has(a.annotations))")
        .message("spec.listeners[].advertised[].annotations belong to types with a Service for each node: cluster-ip, nodeport and loadbalancer"),
    validation = Rule::new("!has(self.nodePort) || !has(self.advertised) || self.advertised.all(a, !has(a.nodePort) || a.nodePort != self.nodePort)")
        .message("spec.listeners[].nodePort: the bootstrap Service and a node cannot share a node port"),
    validation = Rule::new("!has(self.authentication) || self.authentication.type != 'tls' || (has(self.tls) && self.tls)")
        .message("spec.listeners[].authentication.type: clients show certificates only where the listener has tls: true"),
    validation = Rule::new("!has(self.alternativeNames) || (has(self.tls) && self.tls)")
        .message("spec.listeners[].alternativeNames are for certificates, which the listener has with tls: true"),
    validation = Rule::new("!has(self.certificateSecret) || (has(self.tls) && self.tls)")
        .message("spec.listeners[].certificateSecret needs tls: true"),
)]
pub struct Listener {
    /// Unique in the cluster; Kafka's listener name is this in upper case.
    #[schemars(regex(pattern = r"^[a-z][a-z0-9]{0,11}$"), length(max = 12))]
    pub name: String,

    /// Port in the pods and on the cluster's Services.
    #[schemars(range(min = 1024, max = 65535))]
    pub port: i32,

    /// How clients reach it.
    #[serde(rename = "type")]
    pub type_: ListenerType,

    /// Says nothing: the security protocol follows from `tls` and `authentication`.
    #[serde(default)]
    pub protocol: Protocol,

    /// Whether connections are encrypted. Each broker shows a certificate for all names and addresses under
    /// which clients are told to find it; the Secret `CLUSTER-cluster-ca-cert` has what clients check it
    /// with.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,

    /// A Secret with a certificate of yours that all brokers show on this listener, in `tls.crt` and
    /// `tls.key`. It must be for the hosts that they advertise. A change restarts nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub certificate_secret: Option<String>,

    /// How clients say who they are. When absent they are not asked, and all of them are `User:ANONYMOUS`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<Authentication>,

    /// Further names and addresses under which clients reach the brokers, for their certificates: a name in
    /// DNS that leads to the bootstrap Service, for instance. A change restarts nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(min = 1, max = 16),
        inner(regex(pattern = r"^(\*\.)?[0-9A-Za-z]([-0-9A-Za-z.:]*[0-9A-Za-z])?$"), length(max = 253))
    )]
    pub alternative_names: Vec<String>,

    /// Node port of the bootstrap Service; assigned by Kubernetes when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,

    /// Which of its machine's addresses a node tells clients with `nodeport`: that of the first of these
    /// types that the machine has. Without it, or where it has none of them, its internal IP (of IPv4 and
    /// IPv6, that of the Kubernetes cluster's first family). A change restarts nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 5))]
    #[x_kube(merge_strategy = ListMerge::Atomic, validation = Rule::new("self.all(t, self.exists_one(o, o == t))").message("spec.listeners[].preferredAddressTypes: a type is there twice"))]
    pub preferred_address_types: Vec<AddressType>,

    /// What single nodes tell clients in place of the address that the operator works out, and what their
    /// Services carry. A change restarts nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["node".into()]))]
    pub advertised: Vec<Advertised>,

    /// Who may connect, where the Kubernetes cluster's network enforces NetworkPolicies; everybody when
    /// absent. A change restarts nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 32))]
    pub allow_from: Vec<Peer>,

    /// Which machines take connections to the listener's Services from outside: all, or with `Local` those
    /// with the pod alone. Brokers see the clients' own addresses then, as `allowFrom` with `ipBlock` needs
    /// on many networks. A change restarts nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<ExternalTrafficPolicy>,

    /// Labels and annotations of the listener's Services. A change restarts nothing.
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    pub metadata: Metadata,
}

/// How clients reach a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ListenerType {
    /// From inside the Kubernetes cluster, by the name of each node's own Service.
    Internal,
    /// Over Services of the listener's own, one a node, by their addresses; or through whatever leads to
    /// these Services, with `advertised`.
    ClusterIp,
    /// From outside, over a port of the Kubernetes nodes.
    Nodeport,
    /// From outside, over a load balancer for each broker and one to find them all.
    #[serde(rename = "loadbalancer")]
    Loadbalancer,
    /// Where pods' addresses are reached directly.
    PodIp,
}

impl ListenerType {
    /// As in the resource.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Internal => "internal",
            Self::ClusterIp => "cluster-ip",
            Self::Nodeport => "nodeport",
            Self::Loadbalancer => "loadbalancer",
            Self::PodIp => "pod-ip",
        }
    }

    /// Each broker has a Service for it.
    pub fn has_node_services(self) -> bool {
        matches!(self, Self::ClusterIp | Self::Nodeport | Self::Loadbalancer)
    }
}

/// Kubernetes' field of a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExternalTrafficPolicy {
    /// All machines, which hand on what is for a pod elsewhere.
    Cluster,
    /// Those with the pod.
    Local,
}

impl ExternalTrafficPolicy {
    /// As Kubernetes writes it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster",
            Self::Local => "Local",
        }
    }
}

/// Kinds of addresses that Kubernetes knows of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AddressType {
    /// Reached from outside.
    #[serde(rename = "ExternalIP")]
    ExternalIp,
    /// Reached by the other machines.
    #[serde(rename = "InternalIP")]
    InternalIp,
    /// What the machine calls itself.
    Hostname,
    /// A name of the external address.
    #[serde(rename = "ExternalDNS")]
    ExternalDns,
    /// A name of the internal address.
    #[serde(rename = "InternalDNS")]
    InternalDns,
}

impl AddressType {
    /// As Kubernetes writes it.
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

impl Listener {
    /// Kafka's security protocol.
    pub fn security_protocol(&self) -> SecurityProtocol {
        match (self.tls, self.mechanism()) {
            (false, None) => SecurityProtocol::Plaintext,
            (true, None) => SecurityProtocol::Ssl,
            (false, Some(_)) => SecurityProtocol::SaslPlaintext,
            (true, Some(_)) => SecurityProtocol::SaslSsl,
        }
    }

    /// The SASL mechanism by which clients say who they are.
    pub fn mechanism(&self) -> Option<&'static str> {
        self.authentication.as_ref()?.type_.mechanism()
    }

    /// Whether clients have to show a certificate.
    pub fn asks_for_certificates(&self) -> bool {
        self.authentication.as_ref().is_some_and(|it| it.type_ == AuthenticationType::Tls)
    }
}

/// What can be said in `protocol`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Protocol {
    /// The only word.
    #[default]
    #[serde(rename = "PLAINTEXT")]
    Plaintext,
}

/// What one node tells clients on a listener, and what its Service carries.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.host) || has(self.port) || has(self.nodePort) || has(self.annotations)")
        .message("spec.listeners[].advertised[]: set at least one of host, port, nodePort, annotations"),
)]
pub struct Advertised {
    /// The node's id.
    #[schemars(range(min = 0, max = 99999))]
    pub node: i32,

    /// Host name or address in place of the node's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^([0-9A-Za-z]([-0-9A-Za-z.]*[0-9A-Za-z])?|\[[0-9A-Fa-f:.]+\])$"),
        length(max = 253)
    )]
    pub host: Option<String>,

    /// Port that clients use where it is mapped to another one on the way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<i32>,

    /// Node port of this node's Service; assigned by Kubernetes when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,

    /// Annotations of this node's Service, over the listener's: for what makes names in DNS or load balancers
    /// of them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::crd::pods::annotations_schema")]
    pub annotations: BTreeMap<String, String>,
}
