//! AlterClientQuotas (49): the active controller sets and removes quotas.

use std::collections::BTreeSet;

use ottla_controller::{ApiError, client_quotas_error};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::NodeContext;
use crate::quota;

/// Requires `AlterConfigs` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    if !node.allows(context, Operation::AlterConfigs, Resource::Cluster) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        return client_quotas_error(&request, &ApiError::from(code));
    }

    let unknown = unknown_hosts(&request).await;
    node.controller.alter_client_quotas(request, unknown).await
}

/// Returns the hosts in the request that do not resolve. DNS lookups block, so they must not run on the
/// controller's thread.
async fn unknown_hosts(request: &AlterClientQuotasRequest) -> BTreeSet<Str> {
    let parts = request.entries.iter().flat_map(|entry| &entry.entity);
    let hosts = parts.filter(|part| &*part.entity_type == "ip").filter_map(|part| part.entity_name.clone());
    let hosts: BTreeSet<Str> = hosts.collect();
    if hosts.is_empty() {
        return hosts;
    }

    let unknown = |host: &Str| !host.is_empty() && quota::resolve_host(host).is_empty();
    let resolve = move || hosts.into_iter().filter(unknown).collect();
    tokio::task::spawn_blocking(resolve).await.unwrap_or_default()
}
