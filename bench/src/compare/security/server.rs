//! A single node with a plaintext listener and an optional secured listener, and the loads that run against
//! it.

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Instant;

use ottla_client::ScramHash;
use ottla_wire::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_wire::messages::create_acls_request::AclCreation;
use ottla_wire::messages::{
    AlterUserScramCredentialsRequest, ApiVersionsRequest, CreateAclsRequest, MetadataRequest,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::Options;
use crate::client::Target;
use crate::compare::phase::LoadRun;
use crate::compare::{BROKER_CPU, BrokerKind, BrokerOptions, Cluster, GENERATOR_CPU, TMPFS_TOPIC_CONFIGS};
use crate::connection::Connection;

/// Ports per node: the usual three, followed by the secured listener's port.
const PORTS: u16 = 4;
/// The number of concurrent handshakes in a connection storm.
const CONCURRENT_HANDSHAKES: usize = 250;
/// Used as the user name, the password and the topic name.
const NAME: &str = "bench";

/// The listener that a load generator connects to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Listener {
    Plain,
    Tls,
    Scram,
}

/// A running node.
pub(super) struct Server {
    cluster: Cluster,
    home: PathBuf,
}

impl Server {
    /// Starts Ottla without security. Concurrent nodes need distinct values of `slot`.
    pub(super) fn unsecured(options: &Options, slot: u16) -> anyhow::Result<Self> {
        Self::start(BrokerKind::Ottla, options, slot, None, &[])
    }

    /// Starts Ottla with SCRAM and the authorizer.
    pub(super) fn with_scram_and_acls(options: &Options, slot: u16) -> anyhow::Result<Self> {
        let settings = [
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:ANONYMOUS"),
        ];
        Self::start(BrokerKind::Ottla, options, slot, Some("SASL_PLAINTEXT"), &settings)
    }

    /// Starts a node with TLS. The node and its clients present the same certificate.
    pub(super) fn with_tls(kind: BrokerKind, options: &Options, slot: u16) -> anyhow::Result<Self> {
        let generated = crate::tls::loopback_certificate()?;
        let pem = generated.signing_key.serialize_pem() + &generated.cert.pem();
        let line = pem.replace('\n', "\\n");
        let settings = [
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.key", &line),
            ("ssl.keystore.certificate.chain", &line),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.certificates", &line),
            ("ssl.client.auth", "required"),
            ("ssl.enabled.protocols", "TLSv1.3"),
        ];

        let files = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;

        let server = Self::start(kind, options, slot, Some("SSL"), &settings)?;
        std::fs::write(server.home.join("both.pem"), pem)?;
        Ok(server)
    }

    fn start(
        kind: BrokerKind,
        options: &Options,
        slot: u16,
        secured: Option<&str>,
        extra_properties: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let port = options.broker_options.port + slot * PORTS;
        let secured = secured
            .map(|protocol| format!(",{protocol}://127.0.0.1:{}", port + PORTS - 1))
            .unwrap_or_default();
        let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{}{secured}", port + 1);
        let common = [
            ("listeners", &*listeners),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
            ),
            ("log.retention.check.interval.ms", "1000"),
            ("log.initial.task.delay.ms", "1000"),
        ];

        let home =
            std::path::absolute(&options.tmpfs)?.join(format!("ottla-bench-{}-{slot}", std::process::id()));
        std::fs::create_dir_all(&home)?;

        let broker_options = BrokerOptions { port, ..options.broker_options.clone() };
        let mut cluster =
            Cluster::format(kind, &home, &broker_options, 1, &[&common, extra_properties].concat())?;
        cluster.start(Some(BROKER_CPU))?;
        Ok(Self { cluster, home })
    }

    /// Creates the user and `count` ACLs for it. Half of the ACLs are prefixed, and one allows access to the
    /// topic.
    pub(super) fn create_user_and_acls(&self, count: usize) -> anyhow::Result<()> {
        let mut admin = Connection::open(self.cluster.first_address()?, NAME)?;
        let user = ScramCredentialUpsertion {
            name: NAME.into(),
            mechanism: 2,
            iterations: 4096,
            salt: NAME.into(),
            salted_password: ScramHash::Sha512
                .salted_password(NAME, NAME.as_bytes(), NonZeroU32::try_from(4096)?)
                .into(),
            ..Default::default()
        };
        admin.call(&AlterUserScramCredentialsRequest { upsertions: vec![user], ..Default::default() }, 0)?;

        let topic = 2;
        let all = 2;
        let allow = 3;
        let literal = 3;
        let prefixed = 4;
        let acl = |number: usize| AclCreation {
            resource_type: topic,
            resource_name: if number == 0 { NAME.into() } else { format!("b{number}").into() },
            resource_pattern_type: if number.is_multiple_of(2) { prefixed } else { literal },
            principal: format!("User:{NAME}").into(),
            host: "*".into(),
            operation: all,
            permission_type: allow,
            ..Default::default()
        };

        let response = admin
            .call(&CreateAclsRequest { creations: (0..count).map(acl).collect(), ..Default::default() }, 3)?;
        anyhow::ensure!(
            response.results.iter().all(|result| result.error_code == 0),
            "failed to create the ACLs"
        );
        Ok(())
    }

    fn target(&self, listener: Listener) -> anyhow::Result<Target> {
        let pem = &*self.home.join("both.pem").display().to_string();
        let settings = match listener {
            Listener::Plain => {
                return Ok(Target { bootstrap: self.cluster.bootstrap(), settings: Vec::new() });
            }
            Listener::Tls => [
                ("security.protocol", "SSL"),
                ("ssl.ca.location", pem),
                ("ssl.certificate.location", pem),
                ("ssl.key.location", pem),
            ],
            Listener::Scram => [
                ("security.protocol", "SASL_PLAINTEXT"),
                ("sasl.mechanism", "SCRAM-SHA-512"),
                ("sasl.username", NAME),
                ("sasl.password", NAME),
            ],
        };

        let bootstrap = format!("127.0.0.1:{}", self.cluster.first_address()?.port() + PORTS - 1);
        Ok(Target {
            bootstrap,
            settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        })
    }

    /// Runs a load with 1 KiB values at `rate` MB/s. `load` is the subcommand, `pour` (librdkafka) or `flood`
    /// (prebuilt batches), optionally followed by flags.
    pub(super) fn run_load(
        &mut self,
        load: &str,
        listener: Listener,
        rate: u32,
        seconds: f64,
    ) -> anyhow::Result<LoadRun> {
        let Target { bootstrap, settings } = self.target(listener)?;
        let command = format!(
            "{load} --bootstrap={bootstrap} --topic={NAME} --partitions=4 --rate={rate} --seconds={seconds} --ramp=1"
        );
        let mut arguments: Vec<_> = command.split(' ').map(str::to_owned).collect();
        arguments.extend(TMPFS_TOPIC_CONFIGS.map(|config| format!("--topic-config={config}")));
        arguments.extend(settings.iter().map(|(key, value)| format!("--client={key}={value}")));

        let load_run =
            LoadRun::run(&mut self.cluster, &arguments, Some(GENERATOR_CPU), &self.home, seconds + 120.0)?;
        anyhow::ensure!(load_run.outcome.failed == 0, "{} records have failed", load_run.outcome.failed);
        Ok(load_run)
    }

    /// Returns the seconds until all clients have completed the TLS handshake and fetched metadata. They all
    /// stay connected until then.
    pub(super) fn time_connection_storm(&self, clients: usize) -> anyhow::Result<f64> {
        let target = self.target(Listener::Tls)?;
        let address = target.bootstrap.parse::<SocketAddr>()?;
        let tls = target.tls()?;
        let connect = |_| -> anyhow::Result<Connection> {
            let mut connection = Connection::open(address, NAME)?.with_tls(tls.as_ref())?;
            connection.call(&ApiVersionsRequest::default(), 0)?;
            connection.call(&MetadataRequest::default(), 9)?;
            Ok(connection)
        };

        let start = Instant::now();
        let _connected = std::thread::scope(|scope| {
            let connect_clients =
                || (0..clients / CONCURRENT_HANDSHAKES).map(connect).collect::<anyhow::Result<Vec<_>>>();
            let threads: Vec<_> = (0..CONCURRENT_HANDSHAKES).map(|_| scope.spawn(connect_clients)).collect();
            let results = threads
                .into_iter()
                .map(|thread| thread.join().map_err(|_| anyhow::anyhow!("a client's thread panicked"))?);
            results.collect::<anyhow::Result<Vec<_>>>()
        })?;
        Ok(start.elapsed().as_secs_f64())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.cluster.nodes().for_each(crate::compare::Node::kill);
        let _ = std::fs::remove_dir_all(&self.home);
    }
}
