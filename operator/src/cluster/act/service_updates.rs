//! Prepares the Services for their apply, as [`service_update::plan`] and [`node_ports`] decide.

use super::refusals::{Dependents, Refusal, Refusals};
use crate::{
    cluster::{
        build::service::belongs_to,
        observe::{Observed, find_by_name},
        plan::{
            node_ports,
            service_update::{self, ServiceUpdate},
        },
        spec::ValidatedCluster,
    },
    write::{WriteError, Writer},
};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use ottla_api::reasons::cluster::{APPLY_REFUSED, SERVICE_FIELD_IMMUTABLE};

/// Returns the Services to apply now. Deletes those that must be replaced, and records in `refusals` the
/// fields that cannot change.
///
/// # Errors
/// A deletion fails, unless `refusals` tolerates that.
pub async fn prepare(
    rendered: Vec<Service>,
    cluster: &ValidatedCluster,
    observed: &Observed,
    refusals: &mut Refusals,
    writer: &Writer,
) -> Result<Vec<Service>, WriteError> {
    let mut services = Vec::new();
    for mut service in rendered {
        let name = service.name_any();
        // An old listener frees its ports by itself.
        if let Some((port, holder)) = node_ports::yield_taken_port(&mut service, &observed.services)
            && cluster.listeners.iter().any(|listener| belongs_to(holder, listener))
        {
            refusals.record(taken_port(&name, port, &holder.name_any()));
        }

        let existing = find_by_name(&observed.services, &name);
        match (service_update::plan(service, existing), existing) {
            (ServiceUpdate::Apply { service, kept }, _) => {
                if let Some(field) = kept {
                    refusals.record(kept_field(&name, &field));
                }
                services.push(*service);
            }
            // This does nothing if the load balancer has just got an address.
            (ServiceUpdate::Replace, Some(existing)) => {
                refusals.tolerate(writer.delete_unchanged(existing).await, Dependents::None)?;
            }
            _ => {}
        }
    }
    Ok(services)
}

fn taken_port(service: &str, port: i32, holder: &str) -> Refusal {
    let message = format!(
        "Service {service}: node port {port} is already allocated to Service {holder}. Give that one a free \
         port in spec.listeners. To swap two ports, move one of them to a free port first"
    );
    Refusal { reason: APPLY_REFUSED, message, dependents: Dependents::None }
}

fn kept_field(service: &str, field: &str) -> Refusal {
    let message = format!(
        "Service {service}: Kubernetes cannot change its {field}. Revert the listener's setting, or delete \
         the Service so that it is created again, which changes its address"
    );
    Refusal { reason: SERVICE_FIELD_IMMUTABLE, message, dependents: Dependents::None }
}
