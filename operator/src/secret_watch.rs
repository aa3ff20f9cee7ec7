//! Watches the metadata of Secrets, so that unchanged ones need no polling.
//!
//! There is no label filter, because user-provided passwords have none of the operator's labels. Without
//! permission to list and watch Secrets, nothing is known and the readers poll.

use crate::{cluster::observe::api, context::Context, triggers::ClusterKey};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Secret;
use kube::{
    ResourceExt,
    core::PartialObjectMeta,
    runtime::{
        WatchStreamExt,
        watcher::{self, Event, watcher},
    },
};
use ottla_api::names;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// Delay before a forbidden watch is tried again.
const RETRY_FORBIDDEN: Duration = Duration::from_secs(600);

type Metadata = PartialObjectMeta<Secret>;

/// Watches the namespace `scope` (`None` for all namespaces) until `stop`.
pub async fn run(context: Arc<Context>, scope: Option<&str>, stop: CancellationToken) {
    let run = async {
        loop {
            watch_until_forbidden(&context, scope).await;
            context.secret_versions.clear(scope);
            tracing::info!(
                namespace = scope,
                "no permission to list and watch Secrets: polling them instead"
            );
            tokio::time::sleep(RETRY_FORBIDDEN).await;
        }
    };
    stop.run_until_cancelled(run).await;
}

async fn watch_until_forbidden(context: &Context, scope: Option<&str>) {
    let api = api::<Metadata>(context.writer.client(), scope);
    let mut events = watcher(api, watcher::Config::default().page_size(100)).default_backoff().boxed();
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => record(event, scope, context),
            Err(error) if is_forbidden(&error) => return,
            Err(error) => tracing::warn!(%error, "watch of Secrets failed; will retry"),
        }
    }
}

fn is_forbidden(error: &watcher::Error) -> bool {
    use watcher::Error::{InitialListFailed, WatchError, WatchFailed, WatchStartFailed};
    match error {
        InitialListFailed(kube::Error::Api(status))
        | WatchStartFailed(kube::Error::Api(status))
        | WatchFailed(kube::Error::Api(status))
        | WatchError(status) => status.code == 403,
        _ => false,
    }
}

fn record(event: Event<Metadata>, scope: Option<&str>, context: &Context) {
    let set = |secret: &Metadata, version: Option<&str>| {
        let namespace = secret.namespace().unwrap_or_default();
        context.secret_versions.set(scope, &namespace, &secret.name_any(), version);
    };

    match event {
        Event::Init => context.secret_versions.clear(scope),
        Event::InitApply(secret) | Event::Apply(secret) => set(&secret, secret.resource_version().as_deref()),
        Event::Delete(secret) => {
            set(&secret, None);
            if let Some(cluster) = cluster_to_repair(&secret) {
                context.metadata.trigger_reconcile(&cluster);
            }
        }
        Event::InitDone => {}
    }
}

/// The cluster to reconcile so that a deleted Secret is re-created immediately. `None` for a CA Secret: it
/// may be in the middle of being restored, and a new CA would lock out all clients.
fn cluster_to_repair(secret: &Metadata) -> Option<ClusterKey> {
    let name = secret.labels().get(names::CLUSTER)?.clone();
    let cas = [names::cluster_ca_secret(&name), names::clients_ca_secret(&name)];
    let cluster = ClusterKey { namespace: secret.namespace()?, name };
    (!cas.contains(&secret.name_any())).then_some(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;
    use http::{Request, Response};
    use kube::{Client, client::Body};
    use serde_json::json;

    #[tokio::test]
    async fn a_forbidden_watch_leaves_no_version_behind() {
        let (service, mut server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
        let context = Arc::new(fixtures::context(Client::new(service, "shop")));
        tokio::spawn(run(Arc::clone(&context), None, CancellationToken::new()));
        let secret = json!({"metadata": {"namespace": "shop", "name": "ada", "resourceVersion": "7"}});
        let list = json!({"metadata": {"resourceVersion": "9"}, "items": [secret]});
        let denial = json!({"kind": "Status", "status": "Failure", "reason": "Forbidden", "code": 403});
        let is_known = || context.secret_versions.is_at("shop", "ada", Some("7"));

        for (code, body) in [(200, list), (403, denial)] {
            let (request, respond) = server.next_request().await.unwrap();
            assert!(request.headers()["accept"].to_str().unwrap().contains("PartialObjectMetadata"));
            assert_eq!(is_known(), code == 403);
            let body = Body::from(body.to_string().into_bytes());
            respond.send_response(Response::builder().status(code).body(body).unwrap());
        }

        let version_dropped = async {
            while is_known() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), version_dropped).await.unwrap();
    }

    #[test]
    fn a_deleted_ca_is_not_replaced_right_away() {
        let repairs = |name: String| {
            let metadata = json!({"namespace": "shop", "name": name, "labels": names::labels("demo")});
            cluster_to_repair(&serde_json::from_value(json!({"metadata": metadata})).unwrap()).is_some()
        };
        assert!(repairs(names::trust_secret("demo")) && repairs(names::node_secret("demo-main-0")));
        assert!(!repairs(names::cluster_ca_secret("demo")) && !repairs(names::clients_ca_secret("demo")));
    }
}
