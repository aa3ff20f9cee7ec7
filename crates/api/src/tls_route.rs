//! The Gateway API's `TLSRoute`, as far as the operator writes and reads it. Its CRD is not Ottla's.

use super::cluster::ParentRef;
use crate::reasons::Reason;
use crate::reasons::cluster::{ROUTE_PENDING, ROUTE_REJECTED};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, ResourceExt};
use serde::{Deserialize, Serialize};

/// Routes TLS connections to a Service by their server name.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "gateway.networking.k8s.io",
    version = "v1",
    kind = "TLSRoute",
    root = "TlsRoute",
    namespaced,
    status = "TlsRouteStatus",
    schema = "disabled",
    doc = "A route of the Gateway API."
)]
#[serde(default, rename_all = "camelCase")]
pub struct TlsRouteSpec {
    /// The Gateways that it attaches to.
    pub parent_refs: Vec<ParentRef>,
    /// The server names that it matches.
    pub hostnames: Vec<String>,
    /// One rule with the Service.
    pub rules: Vec<serde_json::Value>,
}

/// The route's status, written by the Gateway controllers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsRouteStatus {
    parents: Vec<ParentStatus>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ParentStatus {
    parent_ref: ParentRef,
    conditions: Vec<Condition>,
}

/// Why a route does not work yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteProblem {
    /// The reason of the condition `ListenersReady`.
    pub reason: Reason,
    /// The route's name, unless the problem is common to all routes.
    pub route: Option<String>,
    /// The cause, including the Gateway's message if there is one.
    pub cause: String,
    /// Whether all Gateways have accepted the route, and only its Service is not resolved.
    pub is_accepted: bool,
}

impl RouteProblem {
    /// The cause, prefixed with the route's name.
    pub fn message(&self) -> String {
        match &self.route {
            Some(route) => format!("TLSRoute {route}: {}", self.cause),
            None => self.cause.clone(),
        }
    }
}

impl TlsRoute {
    /// Its parents, with their defaults.
    pub fn parents(&self) -> impl Iterator<Item = ParentRef> {
        let namespace = self.metadata.namespace.as_deref().unwrap_or_default();
        self.spec.parent_refs.iter().map(move |parent| parent.with_defaults(namespace))
    }

    /// Whether `parent`, given with its defaults, has accepted the current generation.
    pub fn is_accepted_by(&self, parent: &ParentRef) -> bool {
        self.parents().any(|candidate| candidate == *parent)
            && self.unmet_condition(parent, "Accepted").is_none()
    }

    /// `None` if every parent reports `Accepted` and `ResolvedRefs` for the current generation.
    pub fn problem(&self) -> Option<RouteProblem> {
        let of_type =
            |type_| self.spec.parent_refs.iter().find_map(|parent| self.unmet_condition(parent, type_));
        let unaccepted = of_type("Accepted");
        let is_accepted = unaccepted.is_none();
        let (reason, cause) = unaccepted.or_else(|| of_type("ResolvedRefs"))?;
        Some(RouteProblem { reason, route: Some(self.name_any()), cause, is_accepted })
    }

    fn unmet_condition(&self, parent: &ParentRef, type_: &str) -> Option<(Reason, String)> {
        // Controllers may fill in defaults when they repeat the reference.
        let identity = |reference: &ParentRef| {
            let kind = reference.kind.clone().unwrap_or_else(|| "Gateway".to_owned());
            (
                kind,
                reference.namespace.clone().or_else(|| self.namespace()),
                reference.name.clone(),
                reference.section_name.clone(),
            )
        };
        let is_for_parent = |report: &&ParentStatus| {
            identity(&report.parent_ref) == identity(parent)
                && report
                    .parent_ref
                    .port
                    .is_none_or(|port| parent.port.is_none_or(|expected| expected == port))
        };

        let reports = self.status.iter().flat_map(|status| &status.parents).filter(is_for_parent);
        let is_current = |condition: &&Condition| {
            condition.observed_generation.is_none_or(|observed| Some(observed) == self.metadata.generation)
        };
        let current_condition = reports
            .flat_map(|report| &report.conditions)
            .filter(is_current)
            .find(|condition| condition.type_ == type_);

        let (kind, namespace, name, _) = identity(parent);
        let parent = format!("{kind} {}/{name}", namespace.unwrap_or_default());
        match current_condition.map(|condition| (condition.status.as_str(), condition)) {
            Some(("True", _)) => None,
            Some(("False", condition)) if condition.reason != "Pending" => Some((
                ROUTE_REJECTED,
                format!("{parent} reports {type_}=False ({}: {})", condition.reason, condition.message),
            )),
            _ => Some((ROUTE_PENDING, format!("waiting for {parent} to report {type_}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn problem(parent: &Value, conditions: &[(&str, &str, i64)]) -> Option<(&'static str, bool)> {
        let condition = |(type_, status, generation): &(&str, &str, i64)| {
            json!({"type": type_, "status": status, "observedGeneration": generation, "reason": "Why",
                "message": "", "lastTransitionTime": "2030-01-01T00:00:00Z"})
        };
        let conditions: Vec<_> = conditions.iter().map(condition).collect();
        let route = json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": "TLSRoute",
            "metadata": {"name": "r", "namespace": "shop", "generation": 2},
            "spec": {"parentRefs": [{"name": "edge"}]},
            "status": {"parents": [{"parentRef": parent, "conditions": conditions}]}});
        serde_json::from_value::<TlsRoute>(route)
            .unwrap()
            .problem()
            .map(|problem| (problem.reason.as_str(), problem.is_accepted))
    }

    #[test]
    fn a_route_works_once_its_own_parent_has_confirmed_the_current_generation() {
        let edge = json!({"name": "edge", "namespace": "shop", "kind": "Gateway", "group": "gateway.networking.k8s.io"});
        let accepted = ("Accepted", "True", 2);
        let resolved = ("ResolvedRefs", "True", 2);
        assert_eq!(problem(&edge, &[accepted, resolved]), None);
        assert_eq!(problem(&edge, &[("Accepted", "True", 1), resolved]), Some(("RoutePending", false)));
        assert_eq!(problem(&json!({"name": "other"}), &[accepted, resolved]), Some(("RoutePending", false)));
        assert_eq!(problem(&edge, &[("Accepted", "False", 2), resolved]), Some(("RouteRejected", false)));
        assert_eq!(problem(&edge, &[accepted, ("ResolvedRefs", "False", 2)]), Some(("RouteRejected", true)));
    }
}
