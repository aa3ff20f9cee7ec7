//! The Services that a cluster keeps from before its adoption (in-place migration). They have the cluster's
//! labels, but are not rendered from the spec.

use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::ResourceExt;
use ottla_api::names;

/// Empty until an adoption is committed.
#[derive(Clone, Debug, Default)]
pub struct InheritedServices {
    /// The inherited Services that currently exist.
    pub services: Vec<Service>,
    /// The ConfigMap with a JSON copy of each inherited Service, keyed by name.
    pub config_map: Option<ConfigMap>,
}

impl InheritedServices {
    /// The name of the ConfigMap.
    pub fn config_map_name(cluster: &str) -> String {
        format!("{cluster}.inherited-services")
    }

    /// Moves the inherited Services and their ConfigMap out of `services` and `maps`.
    pub(super) fn extract(cluster: &str, services: &mut Vec<Service>, maps: &mut Vec<ConfigMap>) -> Self {
        let name = Self::config_map_name(cluster);
        let config_map = maps.iter().position(|map| map.name_any() == name).map(|index| maps.remove(index));

        let is_inherited = |service: &Service| service.annotations().contains_key(names::ADOPTED_BY);
        let (inherited, rendered_services) = std::mem::take(services).into_iter().partition(is_inherited);
        *services = rendered_services;
        Self { services: inherited, config_map }
    }
}
