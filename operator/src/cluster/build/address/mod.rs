//! Computes each broker's advertised address per listener. It comes from the broker's Services, its pod or
//! its Kubernetes node, unless the spec overrides it.

use super::{names, routes::RouteStates};
use crate::{
    cluster::{
        observe::Observed,
        spec::{Node, ValidatedCluster},
    },
    kube_nodes::KubeNodes,
};
use k8s_openapi::api::core::v1::{Pod, PodStatus, Service};
use kube::ResourceExt;
use ottla_api::cluster::{IpFamily, Listener, ListenerType};
use ottla_client::admin::Address;
use std::collections::{BTreeMap, BTreeSet};

/// Longer lists in the status are truncated to this many entries.
const MAX_LISTED: usize = 10;
/// Kubernetes nodes in the bootstrap servers of a NodePort listener.
const BOOTSTRAP_HOSTS: usize = 3;

/// The addresses that Kubernetes assigned to Services (by Service name) and to Kubernetes nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    services: BTreeMap<String, ServiceAddresses>,
    kube_nodes: Option<KubeNodes>,
    /// The routes that do not work yet.
    pub routes: RouteStates,
}

/// The addresses that Kubernetes assigned to one Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ServiceAddresses {
    node_port: Option<i32>,
    cluster_ip: Option<String>,
    /// The hostname or IP of its load balancer.
    ingress: Option<String>,
}

/// The phase of the broker for which an address is computed.
#[derive(Clone, Copy, Debug)]
pub enum BrokerPhase<'a> {
    /// At startup, when the broker reads its pod IP and host IP from the environment. The current pod, if it
    /// is scheduled, indicates the likely Kubernetes node.
    Starting(Option<&'a Pod>),
    /// While the broker runs in this pod.
    Running(&'a Pod),
}

impl<'a> BrokerPhase<'a> {
    fn pod(self) -> Option<&'a Pod> {
        match self {
            Self::Starting(pod) => pod,
            Self::Running(pod) => Some(pod),
        }
    }

    /// A placeholder for the environment `variable` at startup, or the actual IP from the status of the
    /// running pod.
    fn ip_or_placeholder(
        self,
        variable: &str,
        status_field: impl Fn(&PodStatus) -> Option<&String>,
    ) -> Option<String> {
        match self {
            Self::Starting(_) => Some(format!("${{env:{variable}}}")),
            Self::Running(pod) => status_field(pod.status.as_ref()?).cloned(),
        }
    }
}

impl Addresses {
    /// Reads the addresses from the applied Services.
    pub fn of(services: &[Service], kube_nodes: Option<KubeNodes>) -> Self {
        let services = services.iter().map(|s| (s.name_any(), service_addresses(s))).collect();
        Self { services, kube_nodes, routes: RouteStates::default() }
    }

    /// The node port of a Service.
    pub(super) fn node_port(&self, service: &str) -> Option<i32> {
        self.services.get(service)?.node_port
    }

    /// The cluster IP of a Service.
    pub fn cluster_ip(&self, service: &str) -> Option<String> {
        self.services.get(service)?.cluster_ip.clone()
    }

    pub(super) fn ingress(&self, service: &str) -> Option<String> {
        self.services.get(service)?.ingress.clone()
    }

    /// The address that a broker advertises on `listener`, or `None` if it is not known yet.
    pub fn advertised(
        &self,
        cluster: &ValidatedCluster,
        listener: &Listener,
        node: &Node,
        phase: BrokerPhase<'_>,
    ) -> Option<Address> {
        let service = names::node_listener(&node.name, &listener.name);
        if let Some(previous) = self.routes.unadvertised.get(&service) {
            return previous.clone();
        }

        let default_host = || match listener.type_ {
            ListenerType::Internal => Some(names::service_host(&node.name, &cluster.namespace)),
            ListenerType::ClusterIp | ListenerType::Gateway => self.cluster_ip(&service),
            ListenerType::Loadbalancer => self.ingress(&service),
            ListenerType::Nodeport => self.kube_node_address(listener, phase),
            ListenerType::PodIp => phase.ip_or_placeholder(names::POD_IP, |s| s.pod_ip.as_ref()),
        };
        let overrides = listener.broker_overrides(node.id);
        let host = listener.host_of(node.id).or_else(default_host)?;

        let port = match listener.type_ {
            ListenerType::Nodeport => self.node_port(&service),
            _ => Some(listener.hosts.as_ref().map_or(listener.port, |hosts| hosts.port)),
        };
        let port = overrides.and_then(|g| g.port).or(port)?;
        Some(Address { host, port: u16::try_from(port).ok()? })
    }

    /// The address of the pod's Kubernetes node to advertise on `listener`.
    pub(super) fn kube_node_address(&self, listener: &Listener, phase: BrokerPhase<'_>) -> Option<String> {
        let preferred = phase.pod().and_then(|pod| self.preferred_address(listener, pod));
        preferred
            .or_else(|| self.secondary_host_ip(listener, phase.pod()?))
            .or_else(|| phase.ip_or_placeholder(names::HOST_IP, |s| s.host_ip.as_ref()))
    }

    /// The first IP family of the broker's Service, which may differ from the spec because it cannot change.
    fn ip_family(&self, listener: &Listener, pod: &Pod) -> Option<IpFamily> {
        let service = names::node_listener(pod.name_any().strip_suffix("-0")?, &listener.name);
        let is_ipv6 = IpFamily::Ipv4.excludes(&self.cluster_ip(&service)?);
        Some(if is_ipv6 { IpFamily::Ipv6 } else { IpFamily::Ipv4 })
    }

    /// The Kubernetes node's other IP, if the node port is not open in the family of its primary one.
    fn secondary_host_ip(&self, listener: &Listener, pod: &Pod) -> Option<String> {
        let family = self.ip_family(listener, pod)?;
        let [primary, secondary] = pod.status.as_ref()?.host_ips.as_deref()? else { return None };
        family.excludes(&primary.ip).then(|| secondary.ip.clone())
    }

    fn preferred_address(&self, listener: &Listener, pod: &Pod) -> Option<String> {
        let addresses = self.kube_nodes.as_ref()?.addresses(pod.spec.as_ref()?.node_name.as_ref()?)?;
        let family = self.ip_family(listener, pod).filter(|_| !listener.ip_families.is_empty());
        let address_of_type = |kind: &str| {
            let mut of_type = addresses.iter().filter(|(type_, _)| type_ == kind).map(|(_, address)| address);
            of_type.find(|address| family.is_none_or(|family| !family.excludes(address))).cloned()
        };
        listener.preferred_address_types.iter().find_map(|kind| address_of_type(kind.as_str()))
    }

    /// The value for `bootstrap.servers`, or `None` if it is not known yet. If advertised hosts are
    /// overridden, it lists those addresses, because clients must be able to reach them but may not reach the
    /// bootstrap Service.
    pub fn bootstrap(
        &self,
        cluster: &ValidatedCluster,
        listener: &Listener,
        observed: &Observed,
    ) -> Option<String> {
        let service = names::bootstrap(&cluster.name, &listener.name);
        let port = u16::try_from(listener.port).ok()?;
        let pods = || {
            observed.pods.iter().filter(|p| p.labels().contains_key(names::BROKER)).map(BrokerPhase::Running)
        };
        let host_port = |host, port| Address { host, port }.to_string();

        if let Some(hosts) = &listener.hosts {
            let host = self.routes.previous_bootstrap.get(&listener.name).unwrap_or(&hosts.bootstrap);
            return Some(host_port(host.clone(), u16::try_from(hosts.port).ok()?));
        }

        let default_servers = || match listener.type_ {
            ListenerType::Internal => {
                Some(host_port(names::service_host(&service, &cluster.namespace), port))
            }
            ListenerType::ClusterIp | ListenerType::Gateway => {
                Some(host_port(self.cluster_ip(&service)?, port))
            }
            ListenerType::Loadbalancer => Some(host_port(self.ingress(&service)?, port)),
            ListenerType::Nodeport => {
                let port = u16::try_from(self.node_port(&service)?).ok()?;
                let hosts: BTreeSet<_> =
                    pods().filter_map(|pod| self.kube_node_address(listener, pod)).collect();
                join_addresses(hosts.into_iter().take(BOOTSTRAP_HOSTS).map(|host| host_port(host, port)))
            }
            ListenerType::PodIp => {
                let hosts =
                    pods().filter_map(|pod| pod.ip_or_placeholder(names::POD_IP, |s| s.pod_ip.as_ref()));
                join_addresses(hosts.map(|host| host_port(host, port)))
            }
        };

        let hosts = cluster.brokers().filter_map(|node| {
            listener.broker_overrides(node.id)?.host.as_ref()?;
            Some(self.advertised(cluster, listener, node, BrokerPhase::Starting(None))?.to_string())
        });
        join_addresses(hosts).or_else(default_servers)
    }

    /// Status messages for the Services or routes of `listener` whose address is needed but not available
    /// yet.
    pub fn pending(&self, cluster: &ValidatedCluster, listener: &Listener) -> Vec<String> {
        if !listener.type_.has_node_services() {
            return Vec::new();
        }
        if listener.type_ == ListenerType::Gateway {
            return truncate_list(self.routes.of_listener(cluster, listener), "TLSRoutes");
        }

        let is_unknown =
            |node: &&Node| self.advertised(cluster, listener, node, BrokerPhase::Starting(None)).is_none();
        let nodes =
            cluster.brokers().filter(is_unknown).map(|n| names::node_listener(&n.name, &listener.name));

        let bootstrap = names::bootstrap(&cluster.name, &listener.name);
        let has_hosts = listener.advertised.iter().any(|a| a.host.is_some());
        let is_assigned = match listener.type_ {
            ListenerType::Loadbalancer => self.ingress(&bootstrap).is_some(),
            ListenerType::Nodeport => self.node_port(&bootstrap).is_some(),
            _ => self.cluster_ip(&bootstrap).is_some(),
        };
        let bootstrap = (!is_assigned && !has_hosts).then_some(bootstrap);

        let message = match listener.type_ {
            ListenerType::Loadbalancer => "waiting for a load balancer address",
            _ => "waiting for an address",
        };
        let all: Vec<_> =
            bootstrap.into_iter().chain(nodes).map(|name| format!("Service {name}: {message}")).collect();
        truncate_list(all, "Services")
    }

    /// The brokers that clients cannot reach on a listener that works for others, each with that listener.
    pub fn unreachable(&self, cluster: &ValidatedCluster) -> BTreeMap<i32, String> {
        let mut unreachable = BTreeMap::new();
        for listener in &cluster.listeners {
            let is_reachable = |node: &&Node| {
                !self.routes.problems.contains_key(&names::node_listener(&node.name, &listener.name))
                    && self.advertised(cluster, listener, node, BrokerPhase::Starting(None)).is_some()
            };
            let (reachable, others): (Vec<_>, Vec<_>) = cluster.brokers().partition(is_reachable);
            let others = others.into_iter().filter(|_| !reachable.is_empty());
            unreachable.extend(others.map(|node| (node.id.0, listener.name.clone())));
        }

        unreachable
    }

    /// Warns about `preferredAddressTypes` that have no effect.
    pub fn warnings(&self, cluster: &ValidatedCluster, observed: &Observed) -> Vec<String> {
        let prefers = |l: &&Listener| !l.preferred_address_types.is_empty();
        let warning = |listener: &Listener| {
            let field = format!("spec.listeners[{}].preferredAddressTypes", listener.name);
            if self.kube_nodes.is_none() {
                return Some(format!(
                    "{field}: has no effect, because the operator has no permission to read Nodes (Helm \
                     value clusterRole); brokers advertise their Kubernetes node's internal IP"
                ));
            }

            let is_placed = |p: &&Pod| p.spec.as_ref().is_some_and(|s| s.node_name.is_some());
            let mut brokers =
                observed.pods.iter().filter(|p| p.labels().contains_key(names::BROKER)).filter(is_placed);
            let pod = brokers.find(|p| self.preferred_address(listener, p).is_none())?;
            let kube_node = pod.spec.as_ref()?.node_name.as_ref()?;
            Some(format!(
                "{field}: Kubernetes node {kube_node} has no address of these types, so its internal IP is \
                 advertised"
            ))
        };

        cluster.listeners.iter().filter(prefers).filter_map(warning).collect()
    }
}

fn service_addresses(service: &Service) -> ServiceAddresses {
    let spec = service.spec.as_ref();
    let is_address = |ip: &String| ip.parse::<std::net::IpAddr>().is_ok();
    let balancer = service.status.as_ref().and_then(|s| s.load_balancer.as_ref()?.ingress.as_ref());
    // Prefer the hostname, which stays valid when the IPs behind it change.
    let ingress = |i: &k8s_openapi::api::core::v1::LoadBalancerIngress| {
        let host = [&i.hostname, &i.ip].into_iter().flatten().find(|text| !text.is_empty());
        host.cloned()
    };

    ServiceAddresses {
        node_port: spec.and_then(|s| s.ports.as_ref()?.iter().find_map(|p| p.node_port)),
        cluster_ip: spec.and_then(|s| s.cluster_ip.clone()).filter(is_address),
        ingress: balancer.into_iter().flatten().find_map(ingress),
    }
}

fn truncate_list(all: Vec<String>, kind: &str) -> Vec<String> {
    let more = all.len().saturating_sub(MAX_LISTED);
    all.into_iter().take(MAX_LISTED).chain((more > 0).then(|| format!("{more} more {kind}"))).collect()
}

fn join_addresses(addresses: impl Iterator<Item = String>) -> Option<String> {
    Some(addresses.collect::<Vec<_>>().join(",")).filter(|a| !a.is_empty())
}

#[cfg(test)]
impl Addresses {
    /// Node ports by Service, for tests.
    pub fn node_ports<const N: usize>(ports: [(&str, i32); N]) -> Self {
        let assigned = |port| ServiceAddresses { node_port: Some(port), ..ServiceAddresses::default() };
        let services =
            ports.into_iter().map(|(service, port)| (service.to_owned(), assigned(port))).collect();
        Self { services, ..Self::default() }
    }
}

#[cfg(test)]
mod tests;
