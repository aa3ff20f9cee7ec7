//! The read-only web UI: an overview of all clusters, a page for each, and lists of its topics and users. It
//! is served from the operator's memory, so a request never reaches the API server.

mod access;
mod list;
mod problems;
#[cfg(test)]
mod sample_clusters;
#[cfg(test)]
mod tests;
mod topics;
mod users;
mod view;

use crate::{
    context::Context, topic::store::SharedTopicStore, triggers::ClusterKey,
    user::controller::SharedUserStores,
};
use axum::{
    Router,
    extract::{ConnectInfo, Path, RawQuery, Request, State},
    http::{StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use kube::ResourceExt;
use list::ListQuery;
use ottla_api::GuardedCluster;
use problems::ProblemCounter;
use serde::Serialize;
use std::{net::SocketAddr, sync::Arc};
use view::ClusterView;

/// Allows only the operator's own scripts and requests.
const POLICY: &str = "default-src 'none'; script-src 'self'; connect-src 'self'; style-src 'unsafe-inline'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path, content type and content.
const FILES: [(&str, &str, &str); 7] = [
    ("/", "text/html; charset=utf-8", include_str!("index.html")),
    ("/draw.js", SCRIPT, include_str!("draw.js")),
    ("/summary.js", SCRIPT, include_str!("summary.js")),
    ("/overview.js", SCRIPT, include_str!("overview.js")),
    ("/cluster.js", SCRIPT, include_str!("cluster.js")),
    ("/lists.js", SCRIPT, include_str!("lists.js")),
    ("/page.js", SCRIPT, include_str!("page.js")),
];

/// The operator's state that the UI shows.
#[derive(Clone)]
pub struct Sources {
    /// The clusters and their metadata.
    pub context: Arc<Context>,
    /// The `KafkaTopic`s.
    pub topics: SharedTopicStore,
    /// The `KafkaUser`s.
    pub users: SharedUserStores,
}

impl Sources {
    /// Starts with empty caches of topics and users, which their controllers fill.
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, topics: Arc::default(), users: Arc::default() }
    }
}

/// The page, its scripts and the JSON that they load. With `local_only`, other pods get none of them.
pub fn routes(sources: Sources, local_only: bool) -> Router {
    let files = FILES.into_iter().fold(Router::new(), |router, (path, kind, text)| {
        let headers = [(header::CONTENT_TYPE, kind), (header::CONTENT_SECURITY_POLICY, POLICY)];
        router.route(path, get(move || std::future::ready((headers.clone(), text))))
    });
    files
        .route("/overview", get(overview))
        .route("/clusters", get(clusters))
        .route("/clusters/{namespace}/{name}", get(cluster))
        .route("/clusters/{namespace}/{name}/{list}", get(topics_or_users))
        .route_layer(middleware::from_fn_with_state(local_only, enforce_local_only))
        .with_state(sources)
}

async fn enforce_local_only(
    State(local_only): State<bool>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    if local_only && !access::is_local(peer) {
        let message = "the web UI is local only: use kubectl port-forward, or set the Helm value \
                       webUi.localOnly to false\n";
        return (StatusCode::FORBIDDEN, message).into_response();
    }
    next.run(request).await
}

/// All clusters without their long lists. It does not start the collection of consumer lag.
async fn overview(State(sources): State<Sources>, ConnectInfo(peer): ConnectInfo<SocketAddr>) -> Response {
    let mut all = views(&sources, peer, |_| true);
    all.iter_mut().for_each(ClusterView::drop_details);
    json(&all)
}

async fn clusters(State(sources): State<Sources>, ConnectInfo(peer): ConnectInfo<SocketAddr>) -> Response {
    sources.context.lag_requested.notify_one();
    json(&views(&sources, peer, |_| true))
}

async fn cluster(
    State(sources): State<Sources>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path((namespace, name)): Path<(String, String)>,
) -> Response {
    let requested_key = ClusterKey { namespace, name };
    let Some(view) = views(&sources, peer, |key| *key == requested_key).pop() else {
        return not_found(&requested_key);
    };
    sources.context.lag_requested.notify_one();
    json(&view)
}

/// One page of a cluster's topics or users.
async fn topics_or_users(
    State(sources): State<Sources>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path((namespace, name, list)): Path<(String, String, String)>,
    RawQuery(query): RawQuery,
) -> Response {
    let key = ClusterKey { namespace, name };
    if !sources.context.cluster_cache.contains(&key.namespace, &key.name) {
        return not_found(&key);
    }
    let query = match ListQuery::parse(query.as_deref().unwrap_or_default()) {
        Ok(query) => query,
        Err(error) => return (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response(),
    };

    match list.as_str() {
        "topics" => topics::respond(&key, &query, &sources),
        "users" => users::respond(&key, &query, access::is_local(peer), &sources),
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

fn not_found(key: &ClusterKey) -> Response {
    let message = format!("KafkaCluster {}/{} was not found\n", key.namespace, key.name);
    (StatusCode::NOT_FOUND, message).into_response()
}

/// The selected clusters as `peer` may see them, by namespace and name.
fn views(sources: &Sources, peer: SocketAddr, is_selected: impl Fn(&ClusterKey) -> bool) -> Vec<ClusterView> {
    let context = &sources.context;
    let problems = ProblemCounter::new(sources);
    let view = |cluster: &GuardedCluster| {
        let key = ClusterKey { namespace: cluster.namespace().unwrap_or_default(), name: cluster.name_any() };
        is_selected(&key).then(|| ClusterView::new(key, cluster, context, &problems))
    };

    let mut all: Vec<_> = context.cluster_cache.all().iter().filter_map(|cluster| view(cluster)).collect();
    if !access::is_local(peer) {
        all.iter_mut().for_each(access::redact);
    }
    all.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
    all
}

fn json(value: &impl Serialize) -> Response {
    match serde_json::to_string(value) {
        Ok(text) => ([(header::CONTENT_TYPE, "application/json")], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
