//! The read-only web UI: an overview of all clusters, and a page for each. It is served from the operator's
//! memory, so a request never reaches the API server.

mod access;
#[cfg(test)]
mod sample_clusters;
#[cfg(test)]
mod tests;
mod view;

use crate::{context::Context, triggers::ClusterKey};
use axum::{
    Router,
    extract::{ConnectInfo, Path, Request, State},
    http::{StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use kube::ResourceExt;
use ottla_api::GuardedCluster;
use serde::Serialize;
use std::{net::SocketAddr, sync::Arc};
use view::ClusterView;

/// Allows only the operator's own scripts and requests.
const POLICY: &str = "default-src 'none'; script-src 'self'; connect-src 'self'; style-src 'unsafe-inline'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path, content type and content.
const FILES: [(&str, &str, &str); 6] = [
    ("/", "text/html; charset=utf-8", include_str!("index.html")),
    ("/draw.js", SCRIPT, include_str!("draw.js")),
    ("/summary.js", SCRIPT, include_str!("summary.js")),
    ("/overview.js", SCRIPT, include_str!("overview.js")),
    ("/cluster.js", SCRIPT, include_str!("cluster.js")),
    ("/page.js", SCRIPT, include_str!("page.js")),
];

/// The page, its scripts and the JSON that they load. With `local_only`, other pods get none of them.
pub fn routes(context: Arc<Context>, local_only: bool) -> Router {
    let files = FILES.into_iter().fold(Router::new(), |router, (path, kind, text)| {
        let headers = [(header::CONTENT_TYPE, kind), (header::CONTENT_SECURITY_POLICY, POLICY)];
        router.route(path, get(move || std::future::ready((headers.clone(), text))))
    });
    files
        .route("/overview", get(overview))
        .route("/clusters", get(clusters))
        .route("/clusters/{namespace}/{name}", get(cluster))
        .route_layer(middleware::from_fn_with_state(local_only, enforce_local_only))
        .with_state(context)
}

async fn enforce_local_only(
    State(local_only): State<bool>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    if local_only && !access::is_local(peer) {
        return (StatusCode::FORBIDDEN, "the Helm value webUi.localOnly is set: use kubectl port-forward\n")
            .into_response();
    }
    next.run(request).await
}

/// All clusters without their long lists. It does not start the collection of consumer lag.
async fn overview(
    State(context): State<Arc<Context>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
) -> Response {
    let mut all = views(&context, peer, |_| true);
    all.iter_mut().for_each(ClusterView::drop_details);
    json(&all)
}

async fn clusters(
    State(context): State<Arc<Context>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
) -> Response {
    context.lag_requested.notify_one();
    json(&views(&context, peer, |_| true))
}

async fn cluster(
    State(context): State<Arc<Context>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Path((namespace, name)): Path<(String, String)>,
) -> Response {
    let requested_key = ClusterKey { namespace, name };
    let Some(view) = views(&context, peer, |key| *key == requested_key).pop() else {
        let message =
            format!("KafkaCluster {}/{} was not found\n", requested_key.namespace, requested_key.name);
        return (StatusCode::NOT_FOUND, message).into_response();
    };
    context.lag_requested.notify_one();
    json(&view)
}

/// The selected clusters as `peer` may see them, by namespace and name. Every route gets its data here.
fn views(context: &Context, peer: SocketAddr, is_selected: impl Fn(&ClusterKey) -> bool) -> Vec<ClusterView> {
    let view = |cluster: &GuardedCluster| {
        let key = ClusterKey { namespace: cluster.namespace().unwrap_or_default(), name: cluster.name_any() };
        is_selected(&key).then(|| ClusterView::new(key, cluster, context))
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
