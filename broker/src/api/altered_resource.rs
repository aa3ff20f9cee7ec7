//! Checks shared by AlterConfigs and IncrementalAlterConfigs: validation before the controller applies a
//! change, and warnings afterward.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_controller::ApiError;
use ottla_quorum::image::resource_type;
use ottla_security::{Operation, Resource};
use ottla_wire::{ErrorCode, Str};
use tracing::warn;

use super::RequestContext;
use crate::broker::NodeContext;
use crate::config::keys::{self, Scope, Status};
use crate::config::{Config, has_duplicates, is_dynamic_security_key, jaas};
use crate::net::ConnectionLimits;

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
const CONNECTION_OVERRIDES: &str = "max.connections.per.ip.overrides";

/// Authorizes a change to a resource, and checks that the host names in the request's `configs` resolve.
/// Returns the error, if any.
pub(super) async fn check_resource<'a>(
    node: &NodeContext,
    context: &RequestContext,
    (resource_type, name): (i8, &str),
    mut configs: impl Iterator<Item = (&'a Str, &'a Option<Str>)>,
) -> Option<ApiError> {
    // Resources other than topics and groups require permission on the cluster.
    let (target, code) = match resource_type {
        resource_type::TOPIC => (Resource::Topic(name), ErrorCode::TopicAuthorizationFailed),
        resource_type::GROUP => (Resource::Group(name), ErrorCode::GroupAuthorizationFailed),
        _ => (Resource::Cluster, ErrorCode::ClusterAuthorizationFailed),
    };
    if !node.allows(context, Operation::AlterConfigs, target) {
        return Some(ApiError::from(code));
    }

    let (_, value) = configs.find(|(key, _)| &***key == CONNECTION_OVERRIDES)?;
    let value = value.as_ref().filter(|_| resource_type == resource_type::BROKER)?;
    let message = Str::from(unknown_host(value).await?);
    Some(ApiError { code: ErrorCode::InvalidRequest, message })
}

/// Returns an error if the request cordons log directories that this broker does not have, which only the
/// broker itself can check. `configs` are the properties that the request sets or appends to.
pub(super) fn check_cordoned_dirs<'a>(
    node: &NodeContext,
    context: &RequestContext,
    resource: (i8, &str),
    mut configs: impl Iterator<Item = (&'a Str, &'a Str)>,
) -> Option<ApiError> {
    if !should_validate_locally(node, context, resource) {
        return None;
    }

    let (key, value) =
        configs.find(|(key, value)| &***key == CORDONED_LOG_DIRS && !node.config.may_cordon(value))?;
    let message = format!("{key} must be either * or a list of directories from log.dirs: {value}");
    Some(ApiError { code: ErrorCode::InvalidRequest, message: message.into() })
}

/// Returns an error if this broker's listeners could not use the dynamic configs that `new_configs` returns.
/// Only the broker itself can read the files that they refer to.
pub(super) async fn check_listener_configs(
    node: &Arc<NodeContext>,
    context: &RequestContext,
    resource: (i8, &str),
    new_configs: impl FnOnce() -> BTreeMap<Str, Str>,
) -> Option<ApiError> {
    let new_configs = should_validate_locally(node, context, resource).then(new_configs)?;
    let old_configs = node.controller.image().configs.broker(node.node_id);
    let is_changed = |key: &Str| is_dynamic_security_key(key) && old_configs.get(key) != new_configs.get(key);

    for key in new_configs.keys().filter(|key| is_changed(key) && node.config.is_for_unknown_listener(key)) {
        warn!(
            "{key} has no effect: this broker has no such listener. Check its name, and write it in lower case"
        );
    }

    let changed = new_configs.iter().filter(|(key, _)| is_changed(key));
    let warnings: Vec<_> = changed.flat_map(|(key, value)| jaas::property_warnings(key, value)).collect();
    for warning in warnings {
        warn!("{warning}");
    }

    let node = old_configs.keys().chain(new_configs.keys()).any(is_changed).then(|| Arc::clone(node))?;
    let error = tokio::task::spawn_blocking(move || node.access.check(&new_configs)).await.ok()?.err()?;
    Some(ApiError::new(ErrorCode::InvalidRequest, error.to_string()))
}

/// Whether the resource is this broker and the client may alter it. Unauthorized requests are left for the
/// controller to reject.
fn should_validate_locally(
    node: &NodeContext,
    context: &RequestContext,
    (resource_type, name): (i8, &str),
) -> bool {
    let is_this_broker = resource_type == resource_type::BROKER && name.parse() == Ok(node.node_id);
    is_this_broker && node.would_allow(context, Operation::AlterConfigs, Resource::Cluster)
}

/// Warns about configs that have no effect in Ottla, and about lists with duplicate entries.
pub(super) fn warn_about_ignored_configs<'a>(
    resource_type: i8,
    resource: &str,
    configs: impl Iterator<Item = (&'a Str, &'a Option<Str>)>,
) {
    let scope = match resource_type {
        resource_type::TOPIC => Scope::Topic,
        resource_type::BROKER => Scope::Broker,
        resource_type::GROUP => Scope::Group,
        _ => return,
    };

    for (name, value) in configs {
        let key = keys::find(scope, name);
        if key.map_or(!is_dynamic_security_key(name), |key| key.status == Status::NoEffect) {
            warn!(%resource, "{name} has no effect: Ottla does not use this config. Check its name, or \
                remove it");
        }

        let value = value.as_deref().unwrap_or_default();
        if key.is_some_and(|key| has_duplicates(key, value)) {
            warn!(%resource, "{name}: ignoring duplicate values in {value}");
        }
    }
}

/// Returns the error for the first host in the connection limit overrides that does not resolve. DNS lookups
/// block, so they must not run on the controller's thread.
async fn unknown_host(value: &Str) -> Option<String> {
    // The controller rejects malformed values.
    let network = Config::from_overrides(&[(CONNECTION_OVERRIDES, value)]).ok()?.network;
    let unknown = tokio::task::spawn_blocking(move || ConnectionLimits::resolve(&network).1).await.ok()?;
    unknown.first().map(ToString::to_string)
}
