//! The state common to brokers and controllers.

use std::sync::Arc;

use ottla_controller::ControllerHandle;
use ottla_security::{Operation, Purpose, Resource, ResourceType, SecurityState};
use ottla_wire::Str;

use crate::config::Config;
use crate::quota::Quotas;
use crate::request::RequestContext;
use crate::telemetry::Metrics;
use crate::telemetry::loggers::Loggers;

/// The context of the controller API handlers. Broker API handlers reach it through [`super::Broker`].
#[derive(Debug)]
pub struct NodeContext {
    /// The static configuration that the node was started with.
    pub config: Arc<Config>,
    /// `cluster.id`.
    pub cluster_id: Str,
    /// `node.id`.
    pub node_id: i32,
    /// The controller.
    pub controller: ControllerHandle,
    /// Client quotas.
    pub quotas: Arc<Quotas>,
    /// Log levels.
    pub loggers: Arc<Loggers>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Authentication and authorization state.
    pub access: Arc<SecurityState>,
}

impl NodeContext {
    /// Authorizes an operation that the client is attempting.
    pub fn allows(&self, context: &RequestContext, operation: Operation, resource: Resource<'_>) -> bool {
        self.authorize(context, operation, resource, Purpose::Access)
    }

    /// Whether the client has a cluster-level permission that makes per-resource checks unnecessary.
    pub fn allows_cluster_wide(&self, context: &RequestContext, operation: Operation) -> bool {
        self.authorize(context, operation, Resource::Cluster, Purpose::BroadPermission)
    }

    /// Checks a permission without an access attempt, to report authorized operations or to filter a listing.
    pub fn would_allow(
        &self,
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.authorize(context, operation, resource, Purpose::Listing)
    }

    /// Whether the client may perform the operation on at least one resource of this type.
    pub fn allows_some(&self, context: &RequestContext, operation: Operation, kind: ResourceType) -> bool {
        let Some(authorizer) = &*self.access.authorizer() else { return true };
        let image = self.controller.image();
        authorizer.allows_any_resource(&image.security, context.requester(), operation, kind)
    }

    /// Whether the ACL APIs are available to the client. Without an authorizer, only the operator needs them,
    /// to create ACLs before authorization is enabled.
    pub fn acl_apis_enabled(&self, context: &RequestContext) -> bool {
        self.access.authorizer().is_some() || context.principal.is_node()
    }

    fn authorize(
        &self,
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
        purpose: Purpose,
    ) -> bool {
        let Some(authorizer) = &*self.access.authorizer() else { return true };
        let client = context.requester();
        match self.controller.stale_security() {
            None => {
                authorizer.allows(&self.controller.image().security, client, operation, resource, purpose)
            }
            // The quorum could never form if nodes that are not super users were denied too.
            Some(stale) if operation == Operation::ClusterAction => {
                authorizer.allows(&stale, client, operation, resource, purpose)
            }
            Some(_) => authorizer.allows_before_loading(client, operation, resource, purpose),
        }
    }
}
