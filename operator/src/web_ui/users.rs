//! The list of a cluster's `KafkaUser`s. It reads no Secret.

use super::{
    Sources, json,
    list::{ListPage, ListQuery, ListRow, RowState},
};
use crate::{triggers::ClusterKey, user::controller};
use axum::response::Response;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::reflector::Store;
use ottla_api::{
    KafkaUser,
    conditions::{self, ConditionType},
    reasons::cluster::READY,
    user::AuthenticationType,
};
use serde::Serialize;
use std::collections::HashMap;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UserList<'a> {
    /// The operator has read all `KafkaUser`s.
    has_resources: bool,
    /// The client gets only the number of users in each state.
    is_redacted: bool,
    #[serde(flatten)]
    page: ListPage<'a, UserDetails<'a>>,
}

#[derive(Serialize)]
struct UserDetails<'a> {
    authentication: Option<AuthenticationType>,
    /// The message that belongs to the reason.
    message: Option<&'a str>,
}

/// The requested page for a local client. Others get no user names or messages.
pub fn respond(key: &ClusterKey, query: &ListQuery, is_local: bool, sources: &Sources) -> Response {
    let stores = sources.users.get();
    let cached: Vec<_> = stores.into_iter().flatten().flat_map(Store::state).collect();
    let parsed = cached.iter().filter_map(|guarded| guarded.0.as_ref().ok());
    let users: Vec<_> = parsed
        .filter(|user| controller::key(user) == *key)
        .map(|user| (user, user.username(), user.qualified_name()))
        .collect();

    let rows: Vec<_> = users.iter().map(|(user, name, resource)| row(user, name, resource)).collect();
    let page = if is_local { ListPage::select(rows, query) } else { ListPage::counts_only(&rows) };
    json(&UserList { has_resources: stores.is_some(), is_redacted: !is_local, page })
}

/// The number of `KafkaUser`s with a problem. `None` until the operator has read all of them.
pub fn problems_by_cluster(sources: &Sources) -> Option<HashMap<ClusterKey, usize>> {
    let mut counts = HashMap::new();
    for guarded in sources.users.get()?.iter().flat_map(Store::state) {
        if let Ok(user) = &guarded.0
            && state(current_conditions(user)).is_problem()
        {
            *counts.entry(controller::key(user)).or_default() += 1;
        }
    }
    Some(counts)
}

fn row<'a>(user: &'a KafkaUser, name: &'a str, resource: &'a str) -> ListRow<'a, UserDetails<'a>> {
    let all = current_conditions(user);
    let cause = conditions::find(ConditionType::Ready, all).filter(|ready| ready.reason != READY);

    ListRow {
        name,
        resource: Some(resource),
        state: state(all),
        reason: cause.map(|ready| ready.reason.as_str()),
        details: UserDetails {
            authentication: user.spec.authentication.as_ref().map(|authentication| authentication.type_),
            message: cause.map(|ready| ready.message.as_str()),
        },
    }
}

/// Empty if the status is for an earlier spec.
fn current_conditions(user: &KafkaUser) -> &[Condition] {
    let status = user.status.as_ref().filter(|status| status.observed_generation == user.metadata.generation);
    status.map(|status| status.conditions.as_slice()).unwrap_or_default()
}

fn state(all: &[Condition]) -> RowState {
    RowState::of_conditions(conditions::is_ready(all), conditions::is_true(ConditionType::Degraded, all))
}
