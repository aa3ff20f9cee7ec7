//! Configuration: all properties of Kafka 4.4, typed and validated.
//!
//! [`Sources`] (file, environment, `--override`) are merged into [`Settings`]: text values with their
//! origins, each validated against [`keys`]. These become the typed and cross-checked [`Config`] that the
//! rest of the broker reads. Errors are reported together at startup, each with the property, the reason and
//! the origin.

mod broker;
mod client_metrics;
mod dynamic;
mod error;
mod group;
pub mod keys;
mod listener;
mod reader;
mod security;
mod settings;
mod sources;
mod storage;
mod syntax;
#[cfg(test)]
mod tests;
mod topic;
pub mod value;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

pub use broker::build::RACK_AWARE;
pub use broker::client_racks::{CLIENT_RACK_LISTENERS, CLIENT_RACK_SUBNETS, ClientRacks};
use broker::node::{self, AppliedDefaults};
pub use broker::reconfigure::{validate_broker_config, validate_broker_configs};
pub use broker::safeguards::POLICY_CLASSES;
pub use broker::security_reload::is_dynamic_security_key;
pub use broker::validation::has_duplicates;
use broker::{build, conflicts, safeguards, validation};
pub use client_metrics::{Subscription, SubscriptionError};
pub use dynamic::{
    BrokerLayers, BrokerScope, ConfigSource, Lookup, NoConfigs, Synonym, invalid_stored_values, is_dynamic,
    list_append, list_subtract, normalize_value, validate_topic_config,
};
pub use error::{ConfigError, ConfigErrors, Origin};
pub use group::share::{OffsetReset, ShareCoordinator, ShareGroups};
pub use group::{
    Bounds, ConsumerGroups, GroupCoordinatorConfig, Membership, StreamsGroups, group_synonyms,
    validate_group_configs,
};
pub use keys::is_passthrough_key;
pub use listener::{Listener, ListenerName, Mechanism, ProtocolMap, SecurityProtocol};
pub use security::authorizer::AuthorizerConfig;
pub use security::inter_node::{InterNodeSecurity, NodeSaslCredentials};
use security::key_checks;
pub use security::oauth::{OAuth, TokenCheck};
pub use security::sasl::{DelegationTokens, ListenerSasl, Sasl};
pub use security::ssl::{ClientAuth, KeystoreSource, ListenerTls, Secret};
pub use settings::{Setting, Settings};
pub use sources::Sources;
use sources::environment;
pub use sources::rack_file::{HostRack, RackFile};
pub use storage::backup::{
    BACKUP_STORE_PREFIX, BackupConfig, RESTORE_STORE_PREFIX, RestoreConfig, StoreProperties,
};
pub use storage::remote_storage::RemoteStorageConfig;
pub use syntax::jaas_file::{JaasFile, JaasFileError};
pub use syntax::java_regex::{JavaRegex, JavaRegexError};
pub use syntax::mapping_rules::{MappingRuleError, MappingRules};
pub use syntax::{jaas, re2, topic_name};
pub use topic::{TopicConfig, topic_synonyms, topic_value, validate_topic_configs};
pub use value::{PARTITION_LIMITS, partition_limits};

/// A node's validated configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// `node.id` (or `broker.id`).
    pub node_id: i32,
    /// `process.roles`.
    pub roles: Roles,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `listeners`: the addresses to bind, including controller listeners.
    pub listeners: Vec<Listener>,
    /// The addresses advertised to clients and brokers: `advertised.listeners`, or derived from `listeners`.
    /// Excludes controller listeners.
    pub advertised_listeners: Vec<Listener>,
    /// The addresses in the controller's registration and in the quorum's voter set.
    pub advertised_controller_listeners: Vec<Listener>,
    /// `controller.listener.names`.
    pub controller_listener_names: Vec<ListenerName>,
    /// `inter.broker.listener.name`.
    pub inter_broker_listener_name: ListenerName,
    /// The authorizer's settings, or `None` if authorization is disabled.
    pub authorizer: Option<AuthorizerConfig>,
    /// Client authentication on SASL listeners.
    pub sasl: Sasl,
    /// The settings of each TLS listener.
    pub tls: BTreeMap<ListenerName, ListenerTls>,
    /// `ottla.security.config.path`: see [`Config::with_security`].
    pub security_file: Option<PathBuf>,
    /// TLS and SASL for connections to brokers.
    pub inter_broker_security: InterNodeSecurity,
    /// TLS and SASL for connections to controllers.
    pub controller_security: InterNodeSecurity,
    /// Metadata quorum.
    pub quorum: Quorum,
    /// `log.dirs`, or `log.dir`: at least one.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, or the first of `log_dirs`.
    pub metadata_log_dir: PathBuf,
    /// `cordoned.log.dirs`: the log directories that get no new partitions (KIP-1066).
    pub cordoned_log_dirs: Vec<PathBuf>,
    /// The controller's periodic leader elections.
    pub elections: Elections,
    /// Defaults of new topics.
    pub topics: Topics,
    /// `__consumer_offsets`.
    pub offsets: Offsets,
    /// Consumer groups.
    pub group: GroupCoordinatorConfig,
    /// `__transaction_state` and transaction timeouts.
    pub transaction_coordinator: TransactionCoordinator,
    /// Connections and requests.
    pub network: Network,
    /// Fetches.
    pub fetch: Fetch,
    /// Partition replication.
    pub replication: Replication,
    /// Background log maintenance.
    pub log: LogTasks,
    /// The log cleaner.
    pub cleaner: Cleaner,
    /// Tiered storage.
    pub remote_storage: RemoteStorageConfig,
    /// Continuous backup.
    pub backup: BackupConfig,
    /// Restore from a backup.
    pub restore: RestoreConfig,
    /// Idempotent producers.
    pub producers: Producers,
    /// How quotas are measured.
    pub quotas: Quotas,
    /// `ottla.http.listener`: the host and port for health checks and metrics, or `None` if disabled. An
    /// empty host means all addresses. [`Config::http_address`] has the address to bind.
    pub http: Option<(String, u16)>,
    /// Whether the node runs in one of Ottla's container images.
    pub is_in_container: bool,
    /// Whether the controller listener stays closed. That is so on a secured single node that has it only by
    /// default: no other node needs it, and every local user could change the metadata through it.
    pub closes_controller_listener: bool,
    /// The ports that are defaults rather than explicitly configured.
    pub default_ports: DefaultPorts,
    /// The admin port.
    pub admin: AdminPort,
    /// `ottla.nodes.plaintext.enable`: whether a node with a certificate also allows plaintext between nodes.
    pub allows_plaintext_from_nodes: bool,
    /// `ottla.nodes.tls.skip.sasl`: whether a node certificate replaces the SASL login between nodes.
    pub node_tls_skips_sasl: bool,
    /// `ottla.stop.patience.ms`: the maximum time that a broker delays a shutdown that would make the cluster
    /// unavailable.
    pub max_shutdown_delay: Duration,
    /// The cluster ID that the log directories must have. If it comes from the environment variable
    /// `CLUSTER_ID`, empty directories are formatted with it. `OTTLA_CLUSTER_ID` does not trigger formatting.
    pub cluster_id: Option<String>,
    /// Whether to format empty log directories at startup. True if there is no properties file,
    /// `process.roles` is not set, or `CLUSTER_ID` is set.
    pub format_if_empty: bool,
    /// The local host name, advertised for listeners without a host.
    pub host_name: String,
    /// All static settings, for DescribeConfigs and the defaults of topics.
    pub settings: Settings,
}

/// The ports that a node binds by default, without explicit configuration. If one is already in use, perhaps
/// by another node on the same host, the node still starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DefaultPorts {
    /// The port of `ottla.http.listener`.
    pub http: bool,
    /// The controller port of a node without `process.roles`, which can fall back to any free port.
    pub controller: bool,
}

/// `process.roles`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Roles {
    /// Serves clients.
    pub broker: bool,
    /// May vote in the metadata quorum.
    pub controller: bool,
}

/// `ottla.admin.*`: the port for status queries and runtime changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AdminPort {
    /// `ottla.admin.listener`: the host and port, or `None` if disabled. An empty host binds all addresses.
    pub listener: Option<(String, u16)>,
    /// `ottla.admin.tls.certificate.path`.
    pub certificate: PathBuf,
    /// `ottla.admin.tls.key.path`.
    pub key: PathBuf,
    /// `ottla.admin.tls.ca.path`.
    pub ca: PathBuf,
}

/// The metadata quorum and its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    /// `controller.quorum.voters`: the voters of a static quorum.
    pub voters: Vec<Voter>,
    /// `controller.quorum.bootstrap.servers`.
    pub bootstrap_servers: Vec<(String, u16)>,
    /// `controller.quorum.auto.join.enable`.
    pub auto_join: bool,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_after_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; zero disables time-based snapshots.
    pub snapshot_interval: Duration,
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: i32,
    /// `metadata.log.segment.ms`.
    pub segment_ms: i64,
    /// `metadata.max.retention.bytes`; negative is unlimited.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`; negative is unlimited.
    pub retention_ms: i64,
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout: Duration,
    /// `controller.quorum.election.backoff.max.ms`.
    pub election_backoff_max: Duration,
    /// `controller.quorum.fetch.timeout.ms`.
    pub fetch_timeout: Duration,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout: Duration,
    /// `controller.quorum.retry.backoff.ms`.
    pub retry_backoff: Duration,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `broker.session.timeout.ms`.
    pub session_timeout: Duration,
}

/// The active controller's periodic leader elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elections {
    /// `auto.leader.rebalance.enable`.
    pub auto_rebalance: bool,
    /// `leader.imbalance.check.interval.seconds`.
    pub rebalance_interval: Duration,
    /// `unclean.leader.election.interval.ms`.
    pub unclean_interval: Duration,
}

/// A static voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// The node ID.
    pub id: i32,
    /// The controller listener's host.
    pub host: String,
    /// The controller listener's port.
    pub port: u16,
}

/// How topics are created by default, and whether they may be deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topics {
    /// `num.partitions`.
    pub num_partitions: i32,
    /// `default.replication.factor`.
    pub replication_factor: i16,
    /// `auto.create.topics.enable`.
    pub auto_create: bool,
    /// `delete.topic.enable`.
    pub delete_enable: bool,
}

/// The offsets topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offsets {
    /// `offsets.topic.num.partitions`.
    pub num_partitions: i32,
    /// `offsets.topic.replication.factor`.
    pub replication_factor: i16,
    /// `offsets.topic.segment.bytes`.
    pub segment_bytes: i32,
    /// `offsets.retention.minutes`.
    pub retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `offset.metadata.max.bytes`.
    pub metadata_max_bytes: i32,
    /// `offsets.commit.timeout.ms`.
    pub commit_timeout: Duration,
    /// `offsets.topic.compression.codec`.
    pub compression: ottla_wire::batch::Compression,
    /// `offsets.load.buffer.size`.
    pub load_buffer_bytes: i32,
}

/// The settings for `__transaction_state` and transaction timeouts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionCoordinator {
    /// `transaction.state.log.num.partitions`.
    pub num_partitions: i32,
    /// `transaction.state.log.replication.factor`.
    pub replication_factor: i16,
    /// `transaction.state.log.min.isr`.
    pub min_isr: i32,
    /// `transaction.state.log.segment.bytes`.
    pub segment_bytes: i32,
    /// `transaction.state.log.load.buffer.size`.
    pub load_buffer_bytes: i32,
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub abort_interval: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_interval: Duration,
    /// `transactional.id.expiration.ms`.
    pub id_expiration: Duration,
}

/// Connections and requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// `socket.send.buffer.bytes`; `None` (-1) uses the OS default.
    pub send_buffer_bytes: Option<i32>,
    /// `socket.receive.buffer.bytes`; `None` (-1) uses the OS default.
    pub receive_buffer_bytes: Option<i32>,
    /// `socket.listen.backlog.size`.
    pub backlog: i32,
    /// `socket.request.max.bytes`.
    pub max_request_bytes: i32,
    /// `connections.max.idle.ms`; `None` (negative) disables the timeout.
    pub max_idle: Option<Duration>,
    /// `max.connections`, if it is set.
    pub max_connections: Option<i32>,
    /// `max.connections.per.ip`.
    pub max_connections_per_ip: i32,
    /// `max.connections.per.ip.overrides`.
    pub max_connections_overrides: Vec<(String, i32)>,
    /// `queued.max.request.bytes`; with `None` (-1), the broker chooses the limit.
    pub queued_max_bytes: Option<i64>,
    /// `telemetry.max.bytes`.
    pub max_telemetry_bytes: i32,
}

/// Fetches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    /// `fetch.max.bytes`.
    pub max_bytes: i32,
    /// `max.incremental.fetch.session.cache.slots`.
    pub session_slots: i32,
    /// `max.partitions.per.fetch.session`: at least 1.
    pub max_session_partitions: usize,
    /// `max.request.partition.size.limit`: partitions in one DescribeTopicPartitions response.
    pub max_described_partitions: i32,
    /// `ottla.client.rack.*`.
    pub client_racks: ClientRacks,
}

/// The settings for follower fetching, ISR membership and replication throttling.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replication {
    /// `num.replica.fetchers`: connections to each leader.
    pub fetchers: usize,
    /// `replica.fetch.max.bytes`: the limit per partition in a response.
    pub fetch_max_bytes: i32,
    /// `replica.fetch.min.bytes`.
    pub fetch_min_bytes: i32,
    /// `replica.fetch.response.max.bytes`.
    pub response_max_bytes: i32,
    /// `replica.fetch.wait.max.ms`.
    pub fetch_max_wait: Duration,
    /// `replica.socket.timeout.ms`: the timeout for a broker's response.
    pub socket_timeout: Duration,
    /// `replica.fetch.backoff.ms`: the maximum backoff after an error.
    pub fetch_backoff: Duration,
    /// `replica.lag.time.max.ms`: a follower that has not caught up within this time is out of sync.
    pub max_lag: Duration,
    /// `leader.replication.throttled.rate`: bytes per second to out-of-sync replicas of throttled partitions.
    pub leader_throttled_rate: i64,
    /// `follower.replication.throttled.rate`: bytes per second that this broker's out-of-sync replicas of
    /// throttled partitions fetch.
    pub follower_throttled_rate: i64,
    /// `replication.quota.window.num`: the number of samples for these rates.
    pub quota_windows: u32,
    /// `replication.quota.window.size.seconds`: length of a sample.
    pub quota_window: Duration,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`: for moves of replicas between directories.
    pub alter_log_dirs_rate: i64,
    /// `alter.log.dirs.replication.quota.window.num`: the number of samples for this rate.
    pub alter_log_dirs_windows: u32,
    /// `alter.log.dirs.replication.quota.window.size.seconds`: length of a sample.
    pub alter_log_dirs_window: Duration,
    /// `num.replica.alter.log.dirs.threads`: the number of concurrent moves. Defaults to the number of log
    /// directories.
    pub alter_log_dirs_threads: usize,
    /// `replica.selector.class`: whether consumers are sent to a replica in their rack. There is no other
    /// selector.
    pub rack_aware: bool,
}

/// The settings for background log maintenance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogTasks {
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `log.initial.task.delay.ms`.
    pub initial_delay: Duration,
    /// `log.flush.scheduler.interval.ms`.
    pub flush_check_interval: Duration,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub recovery_checkpoint_interval: Duration,
    /// `log.flush.start.offset.checkpoint.interval.ms`.
    pub start_checkpoint_interval: Duration,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_interval: Duration,
    /// `num.recovery.threads.per.data.dir`.
    pub recovery_threads: i32,
    /// `ottla.disk.reserve.bytes`: space on each file system that clients may not fill. `None` (-1) derives
    /// it from the file system's size, and 0 disables it.
    pub disk_reserve_bytes: Option<u64>,
}

/// The settings for log compaction.
#[derive(Debug, Clone, PartialEq)]
pub struct Cleaner {
    /// `log.cleaner.enable`.
    pub enable: bool,
    /// `log.cleaner.threads`.
    pub threads: usize,
    /// `log.cleaner.dedupe.buffer.size`: the total size of all threads' offset maps.
    pub dedupe_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`: how full a map may become.
    pub load_factor: f64,
    /// `log.cleaner.io.buffer.size`: the total size of all threads' I/O buffers.
    pub io_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`: reads plus writes, across all threads.
    pub max_bytes_per_second: f64,
    /// `log.cleaner.backoff.ms`: how long a thread sleeps when there is nothing to clean.
    pub backoff: Duration,
}

/// Idempotent producers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Producers {
    /// `producer.id.expiration.ms`.
    pub expiration: Duration,
    /// `producer.id.expiration.check.interval.ms`.
    pub expiration_check_interval: Duration,
    /// `transaction.partition.verification.enable`.
    pub verifies_transactions: bool,
    /// `add.partitions.to.txn.retry.backoff.ms`: the maximum backoff between attempts.
    pub add_partitions_backoff: Duration,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: the total time for all attempts.
    pub add_partitions_timeout: Duration,
}

/// How quotas are measured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quotas {
    /// `quota.window.num`: the number of samples per rate.
    pub windows: u32,
    /// `quota.window.size.seconds`: length of a sample.
    pub window: Duration,
    /// `controller.quota.window.num`: the number of samples, which determines the burst of a mutation quota.
    pub mutation_windows: u32,
    /// `controller.quota.window.size.seconds`.
    pub mutation_window: Duration,
}

/// A configuration, and warnings about it.
#[derive(Debug, Clone)]
pub struct LoadedConfig {
    /// The configuration.
    pub config: Config,
    /// Warnings, each naming its key.
    pub warnings: Vec<String>,
}

impl Config {
    /// Reads, checks and resolves all sources.
    ///
    /// # Errors
    /// All invalid properties or, if there are none, the conflicts between properties.
    pub fn load(sources: &Sources) -> Result<LoadedConfig, ConfigErrors> {
        let mut warnings = Vec::new();
        let mut settings = Settings::from_sources(sources, &mut warnings)?;
        let errors = validation::validate_settings(&mut settings, sources.is_validate_only(), &mut warnings);
        if !errors.is_empty() {
            return Err(ConfigErrors(errors));
        }

        settings.sync_synonyms("node.id", "broker.id");
        let configured_map = settings.text(safeguards::PROTOCOL_MAP).map(str::to_owned);
        let defaults = node::apply_single_node_defaults(&mut settings);
        let mut config = build::config(&settings, &sources.host_name)?;

        let mut security_errors = key_checks::unknown_listener_errors(&settings, &settings);
        security_errors.extend(key_checks::ignored_variable_errors(&config, &sources.environment));
        if !security_errors.is_empty() {
            return Err(ConfigErrors(security_errors));
        }

        let mut missing_safeguards = safeguards::policy_errors(&settings);
        let container = environment::container(&sources.environment);
        let is_development = container == Some("dev") && !sources.is_validate_only();
        let open_controller = safeguards::open_controller_error(configured_map.as_deref(), &config);
        if defaults == AppliedDefaults::NodeWithController {
            config.closes_controller_listener = open_controller.is_some() && !is_development;
        } else {
            missing_safeguards.extend(open_controller);
        }
        if !missing_safeguards.is_empty() && !is_development {
            return Err(ConfigErrors(missing_safeguards));
        }
        warnings.extend(missing_safeguards.iter().map(ToString::to_string));

        let mut non_fatal_errors = conflicts::non_fatal_conflicts(&settings);
        non_fatal_errors.extend(topic::tiering::conflicting_defaults(&settings));
        if sources.is_validate_only() && !non_fatal_errors.is_empty() {
            return Err(ConfigErrors(non_fatal_errors));
        }
        warnings.extend(non_fatal_errors.iter().map(ToString::to_string));

        config.is_in_container = container.is_some();
        config.default_ports.controller = defaults == AppliedDefaults::NodeWithController;
        config.cluster_id = environment::cluster_id(&sources.environment).map(str::to_owned);
        config.format_if_empty =
            defaults != AppliedDefaults::Nothing || sources.file.is_none() || config.cluster_id.is_some();
        let expected = || environment::expected_cluster_id(&sources.environment).map(str::to_owned);
        config.cluster_id = config.cluster_id.or_else(expected);

        Ok(LoadedConfig { config, warnings })
    }

    /// Whether `OTTLA_CLUSTER_ID` alone sets the cluster ID, as in the pods of every operator release. The
    /// operator decides itself when a volume is rebuilt.
    pub fn is_run_by_operator(&self) -> bool {
        self.cluster_id.is_some() && !self.format_if_empty
    }

    /// Whether a listener is advertised under this host name.
    pub fn advertises(&self, host: &str) -> bool {
        let listeners = self.advertised_listeners.iter().chain(&self.advertised_controller_listeners);
        listeners.into_iter().any(|listener| listener.host == host)
    }

    /// Lets the OS choose the controller's port. Only for a single-node cluster.
    pub fn use_ephemeral_controller_port(&mut self) {
        let is_controller =
            |listener: &&mut Listener| self.controller_listener_names.contains(&listener.name);
        self.listeners.iter_mut().filter(is_controller).for_each(|listener| listener.port = 0);
        self.advertised_controller_listeners.iter_mut().for_each(|listener| listener.port = 0);
    }

    /// The configuration without any settings: broker and controller, port 9092, data in `./data`.
    pub fn default_single_node() -> Config {
        Config::load(&Sources { host_name: "localhost".into(), ..Sources::default() })
            .expect("the defaults are valid, as a test shows")
            .config
    }

    /// The broker's config layers, without dynamic configs.
    pub fn layers(&self) -> BrokerLayers<'_> {
        BrokerLayers::static_only(&self.settings)
    }

    /// Applies `overrides` to the single-node defaults. For tests and tools.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn from_overrides(overrides: &[(&str, &str)]) -> Result<Config, ConfigErrors> {
        let overrides =
            overrides.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Ok(Config::load(&Sources { overrides, host_name: "localhost".into(), ..Sources::default() })?.config)
    }
}
