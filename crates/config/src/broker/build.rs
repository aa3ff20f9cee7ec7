//! Builds the typed [`Config`] from validated settings.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::node::NodeConfig;
use super::{conflicts, node};
use crate::listener::host_and_port;
use crate::reader::Reader;
use crate::security::{authorizer, inter_node, sasl, ssl};
use crate::{
    AdminPort, Cleaner, Config, ConfigError, ConfigErrors, DefaultPorts, Elections, Fetch,
    GroupCoordinatorConfig, InterNodeSecurity, LogTasks, Network, Offsets, Producers, Quorum, Quotas,
    RemoteStorageConfig, Replication, Sasl, Settings, Topics,
};

/// Directories that get no new partitions.
pub(crate) const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
/// The `cordoned.log.dirs` value that selects all directories.
const ALL: &str = "*";
/// The only supported `replica.selector.class`. Without it, consumers always fetch from the leader.
pub const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Builds the config and runs the cross-property checks. Each setting must already be valid on its own.
pub(crate) fn config(settings: &Settings, host_name: &str) -> Result<Config, ConfigErrors> {
    let read = Reader(settings);
    let mut errors = Vec::new();
    let network = network(&read).unwrap_or_else(|error| {
        errors.push(error);
        Network::placeholder()
    });
    let http = listener_address(&read, "ottla.http.listener").unwrap_or_else(|error| {
        errors.push(error);
        None
    });
    let admin = admin(&read).unwrap_or_else(|error| {
        errors.push(error);
        AdminPort::default()
    });
    let authorizer = authorizer::authorizer(&read).unwrap_or_else(|error| {
        errors.push(error);
        None
    });

    errors.extend(conflicts::fatal_conflicts(&read));
    let node = match node::resolve(&read, host_name) {
        Ok(node) if errors.is_empty() => node,
        Ok(_) => return Err(ConfigErrors(errors)),
        Err(node_errors) => {
            errors.extend(node_errors.0);
            return Err(ConfigErrors(errors));
        }
    };

    let sasl = sasl::sasl(&read, &node.listeners)?;
    let tls = ssl::tls(&read, &node.listeners)?;
    let inter_broker_security = if node.roles.broker {
        inter_node::to_brokers(&read, &node.protocols, &node.inter_broker)?
    } else {
        InterNodeSecurity::default()
    };
    let controllers = node.controller_names.first();
    let controller_security =
        controllers.map(|name| inter_node::to_controllers(&read, &node.protocols, name));
    let controller_security = controller_security.transpose()?.unwrap_or_default();

    let default_ports = DefaultPorts { http: !read.is_set("ottla.http.listener"), controller: false };
    Ok(Config {
        host_name: host_name.to_owned(),
        http,
        default_ports,
        admin,
        authorizer,
        sasl,
        tls,
        inter_broker_security,
        controller_security,
        ..assemble(&read, node, network)
    })
}

fn assemble(read: &Reader<'_>, node: NodeConfig, network: Network) -> Config {
    let log_dirs = log_dirs(read);
    let first_log_dir = log_dirs.first().cloned().unwrap_or_default();
    let cordoned = read.list(CORDONED_LOG_DIRS);
    let cordons_all = cordoned.iter().any(|dir| dir == ALL);

    Config {
        cordoned_log_dirs: if cordons_all {
            log_dirs.clone()
        } else {
            cordoned.into_iter().map(PathBuf::from).collect()
        },
        node_id: node.id,
        roles: node.roles,
        // The value is empty if an environment variable refers to a missing label.
        rack: read.optional_text("broker.rack").filter(|rack| !rack.is_empty()),
        listeners: node.listeners,
        advertised_listeners: node.advertised,
        advertised_controller_listeners: node.advertised_controllers,
        controller_listener_names: node.controller_names,
        inter_broker_listener_name: node.inter_broker,
        authorizer: None,
        sasl: Sasl::default(),
        tls: BTreeMap::new(),
        security_file: read
            .optional_text("ottla.security.config.path")
            .filter(|path| !path.is_empty())
            .map(PathBuf::from),
        inter_broker_security: InterNodeSecurity::default(),
        controller_security: InterNodeSecurity::default(),
        quorum: Quorum { voters: node.voters, bootstrap_servers: node.bootstrap_servers, ..quorum(read) },
        metadata_log_dir: read.optional_text("metadata.log.dir").map_or(first_log_dir, PathBuf::from),
        log_dirs,
        elections: elections(read),
        topics: topics(read),
        offsets: offsets(read),
        transaction_coordinator: transaction_coordinator(read),
        group: GroupCoordinatorConfig::read(read),
        network,
        fetch: fetch(read),
        replication: replication(read),
        log: log_tasks(read),
        cleaner: cleaner(read),
        remote_storage: RemoteStorageConfig::read(read),
        backup: crate::BackupConfig::read(read),
        restore: crate::RestoreConfig::read(read),
        producers: producers(read),
        quotas: quotas(read),
        http: None,
        is_in_container: false,
        closes_controller_listener: false,
        default_ports: DefaultPorts::default(),
        admin: AdminPort::default(),
        allows_plaintext_from_nodes: read.flag("ottla.nodes.plaintext.enable"),
        node_tls_skips_sasl: read.flag("ottla.nodes.tls.skip.sasl"),
        max_shutdown_delay: read.millis("ottla.stop.patience.ms"),
        cluster_id: None,
        format_if_empty: false,
        host_name: String::new(),
        settings: read.0.clone(),
    }
}

impl Network {
    /// Stands in for invalid network settings, so that the remaining checks can still run.
    fn placeholder() -> Network {
        Network {
            send_buffer_bytes: None,
            receive_buffer_bytes: None,
            backlog: 50,
            max_request_bytes: i32::MAX,
            max_idle: None,
            max_connections: None,
            max_connections_per_ip: i32::MAX,
            max_connections_overrides: Vec::new(),
            queued_max_bytes: None,
            max_telemetry_bytes: 0,
        }
    }
}

/// Whether `cordoned` is a subset of `log_dirs`, or just [`ALL`].
pub(crate) fn is_valid_cordon_list(cordoned: &[String], log_dirs: &[PathBuf]) -> bool {
    let is_log_dir = |dir: &String| log_dirs.iter().any(|log_dir| log_dir.as_os_str() == dir.as_str());
    matches!(cordoned, [all] if all == ALL) || cordoned.iter().all(is_log_dir)
}

pub(crate) fn log_dirs(read: &Reader<'_>) -> Vec<PathBuf> {
    let dirs = if read.is_set("log.dirs") { read.list("log.dirs") } else { read.list("log.dir") };
    dirs.into_iter().map(PathBuf::from).collect()
}

fn quorum(read: &Reader<'_>) -> Quorum {
    Quorum {
        voters: Vec::new(),
        bootstrap_servers: Vec::new(),
        auto_join: read.flag("controller.quorum.auto.join.enable"),
        snapshot_after_bytes: read.number("metadata.log.max.record.bytes.between.snapshots"),
        snapshot_interval: read.millis("metadata.log.max.snapshot.interval.ms"),
        segment_bytes: read.number("metadata.log.segment.bytes"),
        segment_ms: read.number("metadata.log.segment.ms"),
        retention_bytes: read.number("metadata.max.retention.bytes"),
        retention_ms: read.number("metadata.max.retention.ms"),
        election_timeout: read.millis("controller.quorum.election.timeout.ms"),
        election_backoff_max: read.millis("controller.quorum.election.backoff.max.ms"),
        fetch_timeout: read.millis("controller.quorum.fetch.timeout.ms"),
        request_timeout: read.millis("controller.quorum.request.timeout.ms"),
        retry_backoff: read.millis("controller.quorum.retry.backoff.ms"),
        heartbeat_interval: read.millis("broker.heartbeat.interval.ms"),
        session_timeout: read.millis("broker.session.timeout.ms"),
    }
}

fn elections(read: &Reader<'_>) -> Elections {
    Elections {
        auto_rebalance: read.flag("auto.leader.rebalance.enable"),
        rebalance_interval: Duration::from_secs(read.number("leader.imbalance.check.interval.seconds")),
        unclean_interval: read.millis("unclean.leader.election.interval.ms"),
    }
}

fn topics(read: &Reader<'_>) -> Topics {
    Topics {
        num_partitions: read.number("num.partitions"),
        replication_factor: read.number("default.replication.factor"),
        auto_create: read.flag("auto.create.topics.enable"),
        delete_enable: read.flag("delete.topic.enable"),
    }
}

fn offsets(read: &Reader<'_>) -> Offsets {
    let minutes: u64 = read.number("offsets.retention.minutes");
    Offsets {
        num_partitions: read.number("offsets.topic.num.partitions"),
        replication_factor: read.number("offsets.topic.replication.factor"),
        segment_bytes: read.number("offsets.topic.segment.bytes"),
        retention: Duration::from_secs(minutes.saturating_mul(60)),
        retention_check_interval: read.millis("offsets.retention.check.interval.ms"),
        metadata_max_bytes: read.number("offset.metadata.max.bytes"),
        compression: read.codec("offsets.topic.compression.codec"),
        commit_timeout: read.millis("offsets.commit.timeout.ms"),
        load_buffer_bytes: read.number("offsets.load.buffer.size"),
    }
}

fn transaction_coordinator(read: &Reader<'_>) -> crate::TransactionCoordinator {
    crate::TransactionCoordinator {
        num_partitions: read.number("transaction.state.log.num.partitions"),
        replication_factor: read.number("transaction.state.log.replication.factor"),
        min_isr: read.number("transaction.state.log.min.isr"),
        segment_bytes: read.number("transaction.state.log.segment.bytes"),
        load_buffer_bytes: read.number("transaction.state.log.load.buffer.size"),
        max_timeout_ms: read.number("transaction.max.timeout.ms"),
        abort_interval: read.millis("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
        expiry_interval: read.millis("transaction.remove.expired.transaction.cleanup.interval.ms"),
        id_expiration: read.millis("transactional.id.expiration.ms"),
    }
}

fn network(read: &Reader<'_>) -> Result<Network, ConfigError> {
    let buffer = |key: &str| Some(read.number::<i32>(key)).filter(|bytes| *bytes >= 0);
    let idle: i64 = read.number("connections.max.idle.ms");
    Ok(Network {
        send_buffer_bytes: buffer("socket.send.buffer.bytes"),
        receive_buffer_bytes: buffer("socket.receive.buffer.bytes"),
        backlog: read.number("socket.listen.backlog.size"),
        max_request_bytes: read.number("socket.request.max.bytes"),
        max_idle: u64::try_from(idle).ok().map(Duration::from_millis),
        max_connections: read.is_set("max.connections").then(|| read.number("max.connections")),
        max_connections_per_ip: read.number("max.connections.per.ip"),
        max_connections_overrides: connection_overrides(read)?,
        max_telemetry_bytes: read.number("telemetry.max.bytes"),
        queued_max_bytes: Some(read.number("queued.max.request.bytes")).filter(|bytes| *bytes > 0),
    })
}

fn connection_overrides(read: &Reader<'_>) -> Result<Vec<(String, i32)>, ConfigError> {
    const KEY: &str = "max.connections.per.ip.overrides";
    let pair = |pair: String| {
        let (host, limit) = pair.rsplit_once(':')?;
        Some((host.trim().to_owned(), limit.trim().parse().ok().filter(|limit: &i32| *limit >= 0)?))
    };

    // Allow a trailing comma, as Kafka does.
    let pairs = crate::value::list(&read.text(KEY)).into_iter().filter(|pair| !pair.is_empty());
    let pairs = pairs.map(pair).collect::<Option<Vec<_>>>();
    pairs.ok_or_else(|| read.invalid(KEY, "must be a list of address:limit".into()))
}

fn fetch(read: &Reader<'_>) -> Fetch {
    Fetch {
        max_bytes: read.number("fetch.max.bytes"),
        session_slots: read.number("max.incremental.fetch.session.cache.slots"),
        max_session_partitions: read.number("max.partitions.per.fetch.session"),
        max_described_partitions: read.number("max.request.partition.size.limit"),
        client_racks: crate::ClientRacks::read(read),
    }
}

fn replication(read: &Reader<'_>) -> Replication {
    Replication {
        fetchers: read.number("num.replica.fetchers"),
        fetch_max_bytes: read.number("replica.fetch.max.bytes"),
        fetch_min_bytes: read.number("replica.fetch.min.bytes"),
        response_max_bytes: read.number("replica.fetch.response.max.bytes"),
        fetch_max_wait: read.millis("replica.fetch.wait.max.ms"),
        socket_timeout: read.millis("replica.socket.timeout.ms"),
        fetch_backoff: read.millis("replica.fetch.backoff.ms"),
        max_lag: read.millis("replica.lag.time.max.ms"),
        leader_throttled_rate: read.number("leader.replication.throttled.rate"),
        follower_throttled_rate: read.number("follower.replication.throttled.rate"),
        quota_windows: read.number("replication.quota.window.num"),
        quota_window: Duration::from_secs(read.number("replication.quota.window.size.seconds")),
        alter_log_dirs_rate: read.number("replica.alter.log.dirs.io.max.bytes.per.second"),
        alter_log_dirs_windows: read.number("alter.log.dirs.replication.quota.window.num"),
        alter_log_dirs_window: Duration::from_secs(
            read.number("alter.log.dirs.replication.quota.window.size.seconds"),
        ),
        alter_log_dirs_threads: match read.number("num.replica.alter.log.dirs.threads") {
            0 => log_dirs(read).len(),
            threads => threads,
        },
        rack_aware: read.text("replica.selector.class") == RACK_AWARE,
    }
}

fn log_tasks(read: &Reader<'_>) -> LogTasks {
    LogTasks {
        retention_check_interval: read.millis("log.retention.check.interval.ms"),
        initial_delay: read.millis("log.initial.task.delay.ms"),
        flush_check_interval: read.millis("log.flush.scheduler.interval.ms"),
        recovery_checkpoint_interval: read.millis("log.flush.offset.checkpoint.interval.ms"),
        start_checkpoint_interval: read.millis("log.flush.start.offset.checkpoint.interval.ms"),
        high_watermark_checkpoint_interval: read.millis("replica.high.watermark.checkpoint.interval.ms"),
        recovery_threads: read.number("num.recovery.threads.per.data.dir"),
        disk_reserve_bytes: u64::try_from(read.number::<i64>("ottla.disk.reserve.bytes")).ok(),
    }
}

fn cleaner(read: &Reader<'_>) -> Cleaner {
    Cleaner {
        enable: read.flag("log.cleaner.enable"),
        threads: read.number("log.cleaner.threads"),
        dedupe_bytes: read.number("log.cleaner.dedupe.buffer.size"),
        load_factor: read.double("log.cleaner.io.buffer.load.factor"),
        io_bytes: read.number("log.cleaner.io.buffer.size"),
        max_bytes_per_second: read.double("log.cleaner.io.max.bytes.per.second"),
        backoff: read.millis("log.cleaner.backoff.ms"),
    }
}

fn producers(read: &Reader<'_>) -> Producers {
    Producers {
        expiration: read.millis("producer.id.expiration.ms"),
        expiration_check_interval: read.millis("producer.id.expiration.check.interval.ms"),
        verifies_transactions: read.flag("transaction.partition.verification.enable"),
        add_partitions_backoff: read.millis("add.partitions.to.txn.retry.backoff.ms"),
        add_partitions_timeout: read.millis("add.partitions.to.txn.retry.backoff.max.ms"),
    }
}

fn quotas(read: &Reader<'_>) -> Quotas {
    Quotas {
        windows: read.number("quota.window.num"),
        window: Duration::from_secs(read.number("quota.window.size.seconds")),
        mutation_windows: read.number("controller.quota.window.num"),
        mutation_window: Duration::from_secs(read.number("controller.quota.window.size.seconds")),
    }
}

/// The host and port of a non-Kafka listener, or `None` if it is disabled.
fn listener_address(read: &Reader<'_>, key: &str) -> Result<Option<(String, u16)>, ConfigError> {
    let text = read.text(key);
    if text.is_empty() {
        return Ok(None);
    }

    let address = host_and_port(&text);
    address
        .map(Some)
        .ok_or_else(|| read.invalid(key, "must be HOST:PORT, :PORT, or empty to disable the listener".into()))
}

fn admin(read: &Reader<'_>) -> Result<AdminPort, ConfigError> {
    const KEY: &str = "ottla.admin.listener";
    let path = |key: &str| PathBuf::from(read.text(key));
    let port = AdminPort {
        listener: listener_address(read, KEY)?,
        certificate: path("ottla.admin.tls.certificate.path"),
        key: path("ottla.admin.tls.key.path"),
        ca: path("ottla.admin.tls.ca.path"),
    };

    let is_missing_tls_file =
        [&port.certificate, &port.key, &port.ca].iter().any(|path| path.as_os_str().is_empty());
    if port.listener.is_some() && is_missing_tls_file {
        Err(read.invalid(
            KEY,
            "needs ottla.admin.tls.certificate.path, ottla.admin.tls.key.path and ottla.admin.tls.ca.path"
                .into(),
        ))
    } else {
        Ok(port)
    }
}
