//! Starts the Kubernetes client, leader election, the controllers and the HTTP server, and shuts them down
//! gracefully.

use crate::{
    broker_stats,
    cluster::{controller, status::unwatched, volumes},
    connect,
    context::{Backoff, ClusterStates, Context, PodIds, SecretVersions, TenantState, report::Events},
    definition,
    kafka::Pool,
    kube_nodes,
    lease::{KUBE_REQUEST_TIMEOUT, LeaderElector, Leadership},
    metadata::Metadata,
    secret_watch, store_watch,
    telemetry::{self, Health, Metrics},
    tenant,
    topic::{self, watch::Watches},
    triggers::Triggers,
    user, web_ui,
    write::Writer,
};
use anyhow::Context as _;
use clap::Args;
use futures::{StreamExt, future, stream};
use kube::{Client, Config, client::ClientBuilder};
use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio_util::sync::CancellationToken;
use tower::{BoxError, util::MapFutureLayer};

/// How the operator runs.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// Default broker image, for KafkaClusters that do not set one
    #[arg(long, env = "OTTLA_BROKER_IMAGE", default_value = concat!("ottla-broker:", env!("CARGO_PKG_VERSION")))]
    pub broker_image: String,
    /// The operator's own image, which downloads plugins in the pods of Kafka Connect workers
    #[arg(long, env = "OTTLA_OPERATOR_IMAGE", default_value = concat!("ottla-operator:", env!("CARGO_PKG_VERSION")))]
    pub operator_image: String,
    /// Pull policy of that image. Default: Kubernetes' default
    #[arg(long, env = "OTTLA_OPERATOR_IMAGE_PULL_POLICY")]
    pub operator_image_pull_policy: Option<String>,
    /// Source of the user and group IDs of broker pods: the image (65532), or the platform, as on OpenShift
    #[arg(long, env = "OTTLA_POD_IDS", value_enum, default_value_t)]
    pub pod_ids: PodIds,
    /// Reject KafkaClusters that have a listener without `authentication`
    #[arg(long, env = "OTTLA_REQUIRE_AUTHENTICATION", action = clap::ArgAction::Set, default_value_t = false)]
    pub require_authentication: bool,
    /// Comma-separated namespaces to watch. Default: all namespaces
    #[arg(long, env = "OTTLA_WATCH_NAMESPACES", value_delimiter = ',')]
    pub watch_namespaces: Vec<String>,
    /// Name of the leader election Lease
    #[arg(long, default_value = "ottla-operator")]
    pub lease_name: String,
    /// Namespace of the leader election Lease. Default: the current namespace
    #[arg(long)]
    pub lease_namespace: Option<String>,
    /// Namespace of the operator's pods, which NetworkPolicies allow to reach the brokers. If unset, the
    /// ports that the operator uses accept traffic from any source
    #[arg(long, env = "POD_NAMESPACE")]
    pub namespace: Option<String>,
    /// Comma-separated namespaces that NetworkPolicies allow to read the metrics of clusters with
    /// `authorization`, besides the cluster's and the operator's
    #[arg(long, env = "OTTLA_PROMETHEUS_NAMESPACES", value_delimiter = ',')]
    pub prometheus_namespaces: Vec<String>,
    /// Identity of this instance in the leader election Lease
    #[arg(long, env = "POD_NAME", default_value_t = format!("ottla-operator-{}", std::process::id()))]
    pub identity: String,
    /// Add the label `cluster` to metrics, with the same value as `ottla_cluster`
    #[arg(long, env = "OTTLA_CLUSTER_LABEL", action = clap::ArgAction::Set, default_value_t = true)]
    pub cluster_label: bool,
    /// Serve the web UI only to localhost, which includes `kubectl port-forward`
    #[arg(long, env = "OTTLA_WEB_UI_LOCAL_ONLY", action = clap::ArgAction::Set, default_value_t = true)]
    pub web_ui_local_only: bool,
    /// Reconcile KafkaConnects and KafkaConnectors, if their CRDs are installed and may be listed
    #[arg(long, env = "OTTLA_KAFKA_CONNECT", action = clap::ArgAction::Set, default_value_t = true)]
    pub kafka_connect: bool,
    /// Listen address for /livez, /readyz, /metrics and the web UI. `[::]` includes IPv4
    #[arg(long, default_value = "[::]:8080")]
    pub http: SocketAddr,
}

impl Options {
    /// Builds the options from defaults and environment variables only.
    pub fn parse_from_defaults() -> Self {
        #[derive(clap::Parser)]
        struct OptionsParser {
            #[command(flatten)]
            options: Options,
        }
        <OptionsParser as clap::Parser>::parse_from(["ottla-operator"]).options
    }
}

/// Runs the operator until SIGTERM or SIGINT. The runtime is single-threaded, because the work is light and
/// I/O-bound, and this saves memory.
///
/// This function is not `async`, or the whole future would be compiled again in the binary crate.
///
/// # Errors
/// Fails if no Kubernetes client can be created, or the HTTP address is in use.
pub fn run(options: Options) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(operate(options))
}

async fn operate(options: Options) -> anyhow::Result<()> {
    let stop = stop_on_signal()?;
    let client = client().await?;
    let serve = |health, sources| {
        telemetry::serve(
            options.http,
            health,
            web_ui::routes(sources, options.web_ui_local_only),
            stop.clone(),
        )
    };
    operate_with(client, &options, &stop, serve).await
}

/// Runs the operator until `stop`. The caller provides the API client and the HTTP server, so that the
/// simulation runs the same wiring.
pub(crate) async fn operate_with<Server>(
    client: Client,
    options: &Options,
    stop: &CancellationToken,
    serve: impl FnOnce(Health, web_ui::Sources) -> Server,
) -> anyhow::Result<()>
where
    Server: Future<Output = std::io::Result<()>> + Send + 'static,
{
    let lease_namespace =
        options.lease_namespace.clone().unwrap_or_else(|| client.default_namespace().to_owned());
    let (elector, leadership) =
        LeaderElector::new(client.clone(), &lease_namespace, &options.lease_name, &options.identity);

    let metrics = Arc::new(Metrics::default());
    let caches_synced = Arc::new(AtomicBool::new(false));
    let (kube_nodes, node_watch) = kube_nodes::watch(&client, stop.clone());
    let clusters = ClusterStates::default();
    let context = Arc::new(Context {
        writer: Writer::new(client.clone(), leadership.clone(), Arc::clone(&metrics)),
        events: Events::new(client, &options.identity),
        default_image: options.broker_image.clone(),
        pod_ids: options.pod_ids,
        requires_authentication: options.require_authentication,
        operator: format!("{lease_namespace}/{}", options.lease_name),
        namespace: options.namespace.clone().filter(|name| !name.is_empty()),
        operator_image: ottla_connect::OperatorImage {
            reference: options.operator_image.clone(),
            pull_policy: options.operator_image_pull_policy.clone().filter(|policy| !policy.is_empty()),
        },
        prometheus_namespaces: options.prometheus_namespaces.clone(),
        connect_scopes: if options.kafka_connect { scopes(&options.watch_namespaces) } else { Vec::new() },
        backoff: Backoff::default(),
        kafka: Pool::new(leadership.clone(), Arc::clone(&metrics)),
        metadata: Metadata::new(Arc::clone(&metrics)),
        kube_nodes,
        cluster_cache: metrics.clusters.clone(),
        clusters: clusters.clone(),
        lag_requested: tokio::sync::Notify::new(),
        secret_versions: SecretVersions::default(),
        tenants: TenantState::new(clusters),
        triggers: Triggers::default(),
        metrics: Arc::clone(&metrics),
    });
    let health = Health {
        metrics,
        caches_synced: Arc::clone(&caches_synced),
        leadership: leadership.clone(),
        cluster_label: options.cluster_label,
    };

    // Release the Lease last, because this instance may write until the controllers have stopped.
    let controllers_stopped = CancellationToken::new();
    let lease = tokio::spawn(elector.run(controllers_stopped.clone()));
    let sources = web_ui::Sources::new(context);
    let http = tokio::spawn(serve(health, sources.clone()));
    let controllers = controllers(&sources, options, &leadership, &caches_synced, stop);
    tokio::select! {
        biased;
        _ = future::join(controllers, node_watch) => {}
        result = http => result?.with_context(|| format!("failed to serve HTTP on {}", options.http))?,
    }

    controllers_stopped.cancel();
    lease.await?;
    Ok(())
}

async fn client() -> anyhow::Result<Client> {
    let mut config = Config::infer()
        .await
        .context("found neither an in-cluster Kubernetes configuration nor a kubeconfig")?;
    config.connect_timeout = Some(Duration::from_secs(5));
    let client = ClientBuilder::try_from(config)
        .context("failed to create a Kubernetes client from the configuration")?;
    Ok(client.with_layer(&MapFutureLayer::new(with_request_timeout)).build())
}

/// Times out requests to an unresponsive API server. Watches are unaffected, because their response headers
/// arrive immediately.
pub(crate) async fn with_request_timeout<T>(
    response: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, BoxError> {
    tokio::time::timeout(KUBE_REQUEST_TIMEOUT, response).await.unwrap_or_else(|elapsed| Err(elapsed.into()))
}

/// Runs all controllers until `stop`, and waits for work in progress to finish.
async fn controllers(
    sources: &web_ui::Sources,
    options: &Options,
    leadership: &Leadership,
    caches_synced: &Arc<AtomicBool>,
    stop: &CancellationToken,
) {
    let context = &sources.context;
    let scopes = scopes(&options.watch_namespaces);
    let client = context.writer.client();
    let mut clusters = Vec::new();
    let mut cluster_controllers = Vec::new();
    for scope in &scopes {
        let reconcile_all = stream::select(lease_acquisitions(leadership), context.kube_nodes.changes());
        let (store, run) =
            controller::run(Arc::clone(context), scope.as_deref(), reconcile_all, stop.clone());
        clusters.push(store);
        cluster_controllers.push(run);
    }
    context.cluster_cache.set_stores(clusters.clone());

    let watches = Watches::new(client.clone(), scopes.clone());
    let topics = topic::controller::run(
        Arc::clone(context),
        clusters.clone(),
        watches,
        Arc::clone(&sources.topics),
        leadership.clone(),
        Arc::clone(caches_synced),
        stop.clone(),
    );
    let users = user::controller::run(
        Arc::clone(context),
        clusters.clone(),
        scopes.clone(),
        Arc::clone(&sources.users),
        leadership.clone(),
        stop.clone(),
    );
    let tenants =
        tenant::controller::run(Arc::clone(context), clusters.clone(), scopes.clone(), stop.clone());
    let connect = options
        .kafka_connect
        .then(|| connect::run(Arc::clone(context), clusters.clone(), leadership.clone(), stop.clone()));
    let disk_monitor = volumes::filling::run(Arc::clone(context), clusters, stop.clone());
    let unwatched_reporter =
        unwatched::run(Arc::clone(context), scopes.clone(), leadership.clone(), stop.clone());
    let secrets =
        scopes.iter().map(|scope| secret_watch::run(Arc::clone(context), scope.as_deref(), stop.clone()));
    let stores =
        scopes.iter().map(|scope| store_watch::run(Arc::clone(context), scope.as_deref(), stop.clone()));

    future::join5(
        future::join3(users, tenants, future::OptionFuture::from(connect)),
        future::join_all(stores),
        future::join_all(secrets),
        future::join(
            broker_stats::run(Arc::clone(context), stop.clone()),
            definition::run(Arc::clone(context), stop.clone()),
        ),
        future::join4(future::join_all(cluster_controllers), topics, disk_monitor, unwatched_reporter),
    )
    .await;
}

/// The namespaces to watch, deduplicated. If none is given, a single `None` stands for all namespaces.
fn scopes(namespaces: &[String]) -> Vec<Option<String>> {
    let unique_names: BTreeSet<_> =
        namespaces.iter().map(|name| name.trim()).filter(|name| !name.is_empty()).collect();
    if unique_names.is_empty() {
        vec![None]
    } else {
        unique_names.into_iter().map(|name| Some(name.to_owned())).collect()
    }
}

/// Yields an item each time this instance acquires the Lease.
fn lease_acquisitions(leadership: &Leadership) -> impl futures::Stream<Item = ()> + Send + use<> {
    stream::unfold(leadership.clone(), async |mut leadership| {
        leadership.lost().await;
        leadership.acquired().await;
        Some(((), leadership))
    })
    .boxed()
}

fn stop_on_signal() -> anyhow::Result<CancellationToken> {
    use tokio::signal::unix::{SignalKind, signal};
    let stop = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;

    let token = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("shutting down the operator");
        token.cancel();
    });
    Ok(stop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deduplicates_namespaces_and_defaults_to_all() {
        let scopes_of = |names: &[&str]| {
            let names: Vec<_> = names.iter().map(|n| (*n).to_owned()).collect();
            scopes(&names)
        };
        assert_eq!(scopes_of(&[]), [None]);
        assert_eq!(scopes_of(&[""]), [None], "an empty variable");
        assert_eq!(scopes_of(&["b", " a", "b", ""]), [Some("a".to_owned()), Some("b".to_owned())]);
    }
}
