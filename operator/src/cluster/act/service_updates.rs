//! Prepares the Services for their apply, as [`service_update::plan`] decides.

use super::refusals::{Dependents, Refusal, Refusals};
use crate::{
    cluster::{
        observe::{Observed, find_by_name},
        plan::service_update::{self, ServiceUpdate},
    },
    write::{WriteError, Writer},
};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;

/// Returns the Services to apply now. Deletes those that must be replaced, and records in `refusals` the
/// fields that cannot change.
///
/// # Errors
/// A deletion fails, unless `refusals` tolerates that.
pub async fn prepare(
    rendered: Vec<Service>,
    observed: &Observed,
    refusals: &mut Refusals,
    writer: &Writer,
) -> Result<Vec<Service>, WriteError> {
    let mut services = Vec::new();
    for service in rendered {
        let name = service.name_any();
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

fn kept_field(service: &str, field: &str) -> Refusal {
    let message = format!(
        "Service {service}: Kubernetes cannot change its {field}. Revert the listener's setting, or delete \
         the Service so that it is created again, which changes its address"
    );
    Refusal { reason: "ServiceFieldImmutable", message, dependents: Dependents::None }
}
