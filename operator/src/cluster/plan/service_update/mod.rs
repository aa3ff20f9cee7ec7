//! Adapts a rendered Service to what Kubernetes allows for the existing one. It cannot change the class of a
//! load balancer or the first IP family, and it keeps an IP family policy that is merely omitted.
//!
//! A Service with an address is never replaced, because a revert could not bring the address back.

use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use kube::ResourceExt;
use ottla_api::{cluster::IpFamilyPolicy, names};

/// What to do with one Service.
#[derive(Clone, Debug, PartialEq)]
pub enum ServiceUpdate {
    /// Apply this.
    Apply {
        /// The rendered Service, with the existing values of fields that cannot change.
        service: Box<Service>,
        /// The field that differs from the spec, with its value.
        kept: Option<String>,
    },
    /// Delete the existing Service, a load balancer without an address. A later reconciliation creates it.
    Replace,
    /// The existing Service is being deleted.
    AwaitDeletion,
}

/// Decides how the `existing` Service becomes the `rendered` one.
pub fn plan(mut rendered: Service, existing: Option<&Service>) -> ServiceUpdate {
    let requested = rendered.spec.clone().unwrap_or_default();
    annotate(&mut rendered, names::REQUESTED_CLASS, requested.load_balancer_class.as_ref());
    annotate(&mut rendered, names::REQUESTED_IP_POLICY, requested.ip_family_policy.as_ref());
    let Some((existing, actual)) = existing.and_then(|service| Some((service, service.spec.as_ref()?)))
    else {
        return ServiceUpdate::Apply { service: Box::new(rendered), kept: None };
    };

    let has_other_class = is_load_balancer(&requested)
        && is_load_balancer(actual)
        && requested.load_balancer_class != actual.load_balancer_class;
    let has_other_family = first_family(&requested).zip(first_family(actual)).is_some_and(|(a, b)| a != b);
    if (has_other_class || has_other_family) && existing.metadata.deletion_timestamp.is_some() {
        return ServiceUpdate::AwaitDeletion;
    }

    // If the request is unchanged, a webhook has set the class, and would do so again.
    let previous_request = existing.annotations().get(names::REQUESTED_CLASS);
    let wants_other_class = has_other_class && previous_request != requested.load_balancer_class.as_ref();
    if (wants_other_class || has_other_family) && is_load_balancer(actual) && !has_address(existing) {
        return ServiceUpdate::Replace;
    }

    let mut spec = requested.clone();
    let mut kept = None;
    if has_other_class {
        spec.load_balancer_class.clone_from(&actual.load_balancer_class);
        let is_requested = requested.load_balancer_class.is_some();
        annotate(&mut rendered, names::REQUESTED_CLASS, previous_request.filter(|_| is_requested));
        let class = actual.load_balancer_class.as_deref().unwrap_or("unset");
        kept = is_requested.then(|| format!("loadBalancerClass ({class})"));
    }
    if has_other_family {
        spec.ip_families.clone_from(&actual.ip_families);
        spec.ip_family_policy.clone_from(&actual.ip_family_policy);
        let previous_policy = existing.annotations().get(names::REQUESTED_IP_POLICY);
        annotate(&mut rendered, names::REQUESTED_IP_POLICY, previous_policy);
        kept = first_family(actual).map(|family| format!("first IP family ({family})"));
    } else {
        adapt_ip_settings(&mut spec, actual, existing.annotations().contains_key(names::REQUESTED_IP_POLICY));
    }

    if spec != requested {
        // If the user has just deleted the Service, it must not come back with the old values.
        rendered.metadata.uid = existing.uid();
    }
    rendered.spec = Some(spec);
    ServiceUpdate::Apply { service: Box::new(rendered), kept }
}

/// `had_policy` is whether the listener asked for a policy before.
fn adapt_ip_settings(spec: &mut ServiceSpec, actual: &ServiceSpec, had_policy: bool) {
    let single_stack = IpFamilyPolicy::SingleStack.as_str();
    if had_policy && spec.ip_family_policy.is_none() {
        spec.ip_family_policy = Some(single_stack.to_owned());
    }

    // Kubernetes adds the second family of a dual-stack Service, and rejects a list without it.
    let policy = spec.ip_family_policy.as_ref().or(actual.ip_family_policy.as_ref());
    let is_dual_stack = policy.is_some_and(|policy| policy != single_stack);
    let count = |spec: &ServiceSpec| spec.ip_families.as_ref().map_or(0, Vec::len);
    if is_dual_stack && count(spec) == 1 && count(actual) == 2 {
        spec.ip_families.clone_from(&actual.ip_families);
    }
}

fn annotate(service: &mut Service, key: &str, value: Option<&String>) {
    let annotations = &mut service.metadata.annotations;
    if let Some(value) = value {
        annotations.get_or_insert_default().insert(key.to_owned(), value.clone());
    } else if let Some(annotations) = annotations {
        annotations.remove(key);
    }
}

fn is_load_balancer(spec: &ServiceSpec) -> bool {
    spec.type_.as_deref() == Some("LoadBalancer")
}

fn first_family(spec: &ServiceSpec) -> Option<&String> {
    spec.ip_families.as_ref()?.first()
}

fn has_address(service: &Service) -> bool {
    let ingress = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    ingress.is_some_and(|entries| !entries.is_empty())
}

#[cfg(test)]
mod tests;
