//! What every node has, whatever its roles.

use std::sync::Arc;

use ottla_controller::ControllerHandle;
use ottla_security::{Access, Operation, Purpose, Resource, ResourceType};
use ottla_wire::Str;

use crate::config::Config;
use crate::quota::Quotas;
use crate::request::RequestContext;
use crate::telemetry::Metrics;
use crate::telemetry::loggers::Loggers;

/// What the handlers of the controller's APIs get. Those of the broker's APIs find it in [`super::Broker`].
#[derive(Debug)]
pub struct NodeContext {
    /// The node's configuration as it was started with.
    pub config: Arc<Config>,
    /// `cluster.id`.
    pub cluster_id: Str,
    /// `node.id`.
    pub node_id: i32,
    /// The controller.
    pub controller: ControllerHandle,
    /// Limits of clients.
    pub quotas: Arc<Quotas>,
    /// Levels of what is logged.
    pub loggers: Arc<Loggers>,
    /// Everything that is counted.
    pub metrics: Arc<Metrics>,
    /// Who gets in, and what they may do.
    pub access: Access,
}

impl NodeContext {
    /// Whether the client may do this, which it wants to do now.
    pub fn allows(&self, context: &RequestContext, operation: Operation, resource: Resource<'_>) -> bool {
        self.answer(context, operation, resource, Purpose::Access)
    }

    /// Whether the client has a right on the cluster that spares it those on single resources.
    pub fn allows_everywhere(&self, context: &RequestContext, operation: Operation) -> bool {
        self.answer(context, operation, Resource::Cluster, Purpose::Shortcut)
    }

    /// Whether the client may do this, to tell it so or to choose what it is shown.
    pub fn would_allow(
        &self,
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.answer(context, operation, resource, Purpose::Listing)
    }

    /// Whether the client may do this to some resource of a type, whichever that is.
    pub fn allows_some(&self, context: &RequestContext, operation: Operation, kind: ResourceType) -> bool {
        let Some(authorizer) = &*self.access.authorizer() else { return true };
        let image = self.controller.image();
        authorizer.allows_some(&image.security, context.requester(), operation, kind)
    }

    /// Whether the client may see and change access control entries. Where nobody decides by them they are of
    /// no use, but to the operator: they are to be there before somebody does.
    pub fn takes_acls(&self, context: &RequestContext) -> bool {
        self.access.authorizer().is_some() || context.principal.is_node()
    }

    fn answer(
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
            // The quorum could never form if nodes that are not super users were refused, too.
            Some(stale) if operation == Operation::ClusterAction => {
                authorizer.allows(&stale, client, operation, resource, purpose)
            }
            Some(_) => authorizer.allows_before_loading(client, operation, resource, purpose),
        }
    }
}
