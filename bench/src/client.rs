//! librdkafka configuration and helpers for the load generators.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::config::{ClientConfig, FromClientConfigAndContext as _};
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

/// The maximum number of errors printed per client.
const MAX_LOGGED_ERRORS: u32 = 3;

/// Prints only a client's first few errors, because librdkafka reports an unreachable broker on every retry.
#[derive(Debug, Default)]
pub struct ClientErrorLogger {
    client_name: String,
    count: AtomicU32,
}

impl ClientErrorLogger {
    /// Creates a logger that prefixes each error with `client_name`.
    #[must_use]
    pub fn new(client_name: String) -> Self {
        Self { client_name, count: AtomicU32::new(0) }
    }

    /// Prints an error, unless the limit has been reached.
    pub fn log_error(&self, message: &str) {
        let previous_count = self.count.fetch_add(1, Ordering::Relaxed);
        if previous_count < MAX_LOGGED_ERRORS {
            let suffix = if previous_count + 1 == MAX_LOGGED_ERRORS {
                " (further occurrences are not logged)"
            } else {
                ""
            };
            eprintln!("{}: {message}{suffix}", self.client_name);
        }
    }
}

impl ClientContext for ClientErrorLogger {
    fn error(&self, error: KafkaError, reason: &str) {
        if error.rdkafka_error_code() != Some(RDKafkaErrorCode::PartitionEOF) {
            self.log_error(&format!("{error}: {reason}"));
        }
    }
}

impl ConsumerContext for ClientErrorLogger {}

/// Where the cluster is, and what else every client is told (`key=value`).
#[derive(Debug, Clone, clap::Args)]
pub struct Target {
    /// Bootstrap servers, as a comma-separated list of host:port
    #[arg(long, default_value = "127.0.0.1:9092")]
    pub bootstrap: String,
    /// librdkafka property for every client, as key=value
    #[arg(long = "client", value_name = "KEY=VALUE", value_parser = parse_key_value)]
    pub settings: Vec<(String, String)>,
}

/// Parses a `key=value` command-line argument.
///
/// # Errors
///
/// Fails if there is no `=`.
pub fn parse_key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("{text}: must be key=value"))?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

impl Target {
    /// The configuration that every client starts with.
    #[must_use]
    pub fn config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &self.bootstrap);
        // Reconnect to a restarted broker within a second.
        config.set("reconnect.backoff.ms", "50").set("reconnect.backoff.max.ms", "1000");
        for (key, value) in &self.settings {
            config.set(key, value);
        }
        config
    }

    /// Builds the TLS config for raw connections from librdkafka's `ssl.ca.location`,
    /// `ssl.certificate.location` and `ssl.key.location`. Each connection does a full handshake, as a
    /// separate client would.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read.
    pub fn tls(&self) -> anyhow::Result<Option<Arc<rustls::ClientConfig>>> {
        let file = |key: &str| self.settings.iter().find(|(name, _)| name == key).map(|(_, path)| path);
        let certificates =
            |path: &String| CertificateDer::pem_file_iter(path)?.collect::<Result<Vec<_>, _>>();

        let Some(ca_file) = file("ssl.ca.location") else { return Ok(None) };
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates(ca_file)?);

        let config = crate::tls::client_builder()?.with_root_certificates(roots);
        let mut config = match file("ssl.certificate.location").zip(file("ssl.key.location")) {
            Some((certificate, key)) => config
                .with_client_auth_cert(certificates(certificate)?, PrivateKeyDer::from_pem_file(key)?)?,
            None => config.with_no_client_auth(),
        };
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Some(Arc::new(config)))
    }

    /// Creates a consumer that joins no group. Use [`assign`] to set its partitions.
    ///
    /// # Errors
    ///
    /// Fails if librdkafka rejects a property.
    pub fn standalone_consumer(&self, client_name: &str) -> anyhow::Result<BaseConsumer<ClientErrorLogger>> {
        let mut config = self.config();
        config.set("group.id", format!("{client_name}-unused")).set("enable.auto.commit", "false");
        config.set("enable.partition.eof", "true").set("check.crcs", "true");
        config.set("auto.offset.reset", "error");
        BaseConsumer::from_config_and_context(&config, ClientErrorLogger::new(client_name.to_owned()))
            .context("consumer")
    }

    /// Creates the topic unless it exists, waits until every partition has a leader, and returns the
    /// partition count.
    ///
    /// # Errors
    ///
    /// Times out after a minute.
    pub fn ensure_topic(&self, topic: &Topic) -> anyhow::Result<i32> {
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut last_error = anyhow::anyhow!("no response");
        while Instant::now() < deadline {
            match self.create_topic(topic).and_then(|()| self.ready_partition_count(&topic.name)) {
                Ok(partitions) => return Ok(partitions),
                Err(error) => last_error = error,
            }
            std::thread::sleep(Duration::from_millis(100));
        }

        Err(last_error.context(format!("topic {}", topic.name)))
    }

    fn admin(&self) -> anyhow::Result<AdminClient<ClientErrorLogger>> {
        let logger = ClientErrorLogger::new("admin".to_owned());
        AdminClient::from_config_and_context(&self.config(), logger).context("admin client")
    }

    fn create_topic(&self, topic: &Topic) -> anyhow::Result<()> {
        let new_topic = topic.configs.iter().fold(
            NewTopic::new(&topic.name, topic.partitions, TopicReplication::Fixed(topic.replication)),
            |new_topic, (key, value)| new_topic.set(key, value),
        );
        let options = AdminOptions::new().request_timeout(Some(Duration::from_secs(10)));

        let results = futures::executor::block_on(self.admin()?.create_topics([&new_topic], &options))?;
        match results.into_iter().next() {
            Some(Ok(_)) | Some(Err((_, rdkafka::types::RDKafkaErrorCode::TopicAlreadyExists))) => Ok(()),
            Some(Err((_, code))) => anyhow::bail!("create: {code}"),
            None => anyhow::bail!("no response to CreateTopics"),
        }
    }

    /// Deletes a topic.
    ///
    /// # Errors
    ///
    /// Returns the broker's error.
    pub fn delete_topic(&self, topic: &str) -> anyhow::Result<()> {
        let options = AdminOptions::new().request_timeout(Some(Duration::from_secs(10)));
        let results = futures::executor::block_on(self.admin()?.delete_topics(&[topic], &options))?;
        match results.into_iter().next() {
            Some(Err((_, code))) => anyhow::bail!("delete {topic}: {code}"),
            _ => Ok(()),
        }
    }

    fn ready_partition_count(&self, topic: &str) -> anyhow::Result<i32> {
        let metadata = self.admin()?.inner().fetch_metadata(Some(topic), Duration::from_secs(10))?;
        let topic_metadata = metadata
            .topics()
            .iter()
            .find(|topic_metadata| topic_metadata.name() == topic)
            .context("not in the metadata")?;

        let with_leader =
            topic_metadata.partitions().iter().filter(|partition| partition.leader() >= 0).count();
        anyhow::ensure!(
            with_leader > 0 && with_leader == topic_metadata.partitions().len(),
            "partitions have no leader yet"
        );
        Ok(i32::try_from(with_leader)?)
    }
}

/// A topic to create.
#[derive(Debug, Clone)]
pub struct Topic {
    /// The topic name.
    pub name: String,
    /// The partition count. Ignored if the topic exists.
    pub partitions: i32,
    /// The replication factor.
    pub replication: i32,
    /// Topic-level properties.
    pub configs: Vec<(String, String)>,
}

/// Returns the low and high watermarks of each partition.
///
/// # Errors
///
/// Fails if a partition's offsets are still unavailable at `deadline`.
pub fn watermarks<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    topic: &str,
    partitions: i32,
    deadline: Instant,
) -> anyhow::Result<Vec<(i64, i64)>> {
    (0..partitions)
        .map(|partition| {
            loop {
                match consumer.fetch_watermarks(topic, partition, Duration::from_secs(5)) {
                    Ok(offsets) => return Ok(offsets),
                    Err(error) if Instant::now() > deadline => {
                        return Err(error).with_context(|| format!("offsets of {topic}-{partition}"));
                    }
                    Err(_) => {
                        // librdkafka caches metadata for minutes. Once it drops a partition's leader, the
                        // partition stays "unknown" until the topic's metadata is requested again.
                        let _ = consumer.fetch_metadata(Some(topic), Duration::from_secs(5));
                        std::thread::sleep(Duration::from_millis(50));
                    }
                }
            }
        })
        .collect()
}

/// Assigns partitions and their start offsets to a consumer.
///
/// # Errors
///
/// Returns librdkafka's error.
pub fn assign<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    topic: &str,
    start_offsets: impl IntoIterator<Item = (i32, i64)>,
) -> anyhow::Result<()> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in start_offsets {
        list.add_partition_offset(topic, partition, Offset::Offset(offset))?;
    }
    consumer.assign(&list).context("assign")
}
