//! The temporary broker process of a restore drill (test restore).

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, anyhow};
use ottla_backup::{RestorePointSelector, time};
use ottla_common::random_uuid;
use ottla_config::RESTORE_STORE_PREFIX;
use ottla_properties::Charset;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::properties::Properties;

const BROKER_BINARY: &str = "ottla-broker";
const LOG_FILE: &str = "broker.log";
const LOGIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const PRINTED_LOG_LINES: usize = 20;
const FIXED_PROPERTIES: [(&str, &str); 11] = [
    ("controller.listener.names", "CONTROLLER"),
    ("inter.broker.listener.name", "DRILL"),
    ("listener.security.protocol.map", "DRILL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    ("sasl.mechanism.controller.protocol", "PLAIN"),
    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
    ("ottla.http.listener", ""),
    ("ottla.restore.brokers", "1"),
    ("ottla.restore.drill", "true"),
    ("ottla.restore.allow.outdated", "true"),
    // Retention would move the offsets that the drill compares.
    ("log.initial.task.delay.ms", "86400000"),
];

/// The backup and restore point that the broker restores.
pub(super) struct DrillSource<'a> {
    /// The object store's properties, without their prefix.
    pub store_properties: &'a BTreeMap<String, String>,
    pub cluster_id: &'a str,
    pub restore_point: RestorePointSelector,
}

/// Dropping it kills the process and removes its files.
pub(super) struct DrillBroker {
    pub address: SocketAddr,
    /// The only login, as `sasl.jaas.config`. Without it, every local user could read the backup.
    pub login: String,
    process: Child,
    work_dir: TempDir,
}

impl DrillBroker {
    pub(super) fn start(parent: &Path, source: &DrillSource<'_>) -> anyhow::Result<Self> {
        // The directory is private, because `server.properties` can contain the object store's credentials.
        let work_dir = tempfile::Builder::new()
            .prefix("ottla-drill-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)
            .with_context(|| format!("failed to create a directory in {}", parent.display()))?;

        let [address, controller] = free_addresses().context("failed to find free ports on 127.0.0.1")?;
        let mut properties = source.properties();
        properties.set("listeners", format!("DRILL://{address},CONTROLLER://{controller}"));
        let password = random_uuid().context("failed to generate a password")?;
        let login = format!(r#"{LOGIN_MODULE} required username="drill" password="{password}""#);
        for listener in ["drill", "controller"] {
            let key = format!("listener.name.{listener}.plain.sasl.jaas.config");
            properties.set(&key, format!(r#"{login} user_drill="{password}";"#));
        }
        properties.set("log.dirs", work_dir.path().join("data").display());

        let process = spawn(work_dir.path(), &properties).with_context(|| {
            format!("failed to start {BROKER_BINARY}, which must be next to this program or in the PATH")
        })?;
        Ok(Self { address, login: login + ";", process, work_dir })
    }

    /// Runs `work` unless the broker exits first, and then stops the broker.
    pub(super) async fn run_until_done<T>(
        mut self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let result = tokio::select! {
            result = work => result,
            status = self.process.wait() => Err(anyhow!("the broker has stopped ({})", status?)),
        };

        // It may have exited already.
        let _ = self.process.kill().await;

        let log = std::fs::read_to_string(self.work_dir.path().join(LOG_FILE)).unwrap_or_default();
        let value = result.map_err(|error| Self::with_log(error, &log))?;
        // ListGroups silently leaves out the groups of a coordinator that has failed to load.
        match log.lines().find(|line| line.contains("ERROR ottla_broker::coordinator::")) {
            Some(line) => Err(anyhow!("a restored coordinator has failed: {line}")),
            None => Ok(value),
        }
    }

    /// Prints the end of the broker's log, and adds its last line to the error.
    fn with_log(error: anyhow::Error, log: &str) -> anyhow::Error {
        let relevant = log.lines().rev().filter(|line| !line.is_empty());
        let newest: Vec<_> = relevant.take(PRINTED_LOG_LINES).collect();
        newest.iter().rev().for_each(|line| stderrln!("{line}"));

        match newest.first() {
            Some(line) => anyhow!("{error:#}. The broker's log ends with: {line}"),
            None => error,
        }
    }
}

impl DrillSource<'_> {
    fn properties(&self) -> Properties {
        let mut properties = Properties::default();
        for (key, value) in FIXED_PROPERTIES {
            properties.set(key, value);
        }
        for (key, value) in self.store_properties {
            properties.set(&format!("{RESTORE_STORE_PREFIX}{key}"), value);
        }

        properties.set("ottla.restore.cluster.id", self.cluster_id);
        properties.set("ottla.restore.allow.partial", self.restore_point.allows_partial);
        properties.set_if_some("ottla.restore.time", self.restore_point.time.map(time::format));
        properties
    }
}

fn free_addresses() -> io::Result<[SocketAddr; 2]> {
    let first = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let second = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    Ok([first.local_addr()?, second.local_addr()?])
}

fn spawn(work_dir: &Path, properties: &Properties) -> io::Result<Child> {
    let file = work_dir.join("server.properties");
    std::fs::write(&file, ottla_properties::render(&properties.0, Charset::Utf8))?;

    let sibling = std::env::current_exe()?.with_file_name(BROKER_BINARY);
    let mut command = Command::new(if sibling.exists() { sibling } else { PathBuf::from(BROKER_BINARY) });
    // In a broker's container, these variables would point to the real cluster's directories and quorum.
    for (name, _) in std::env::vars_os() {
        if ["KAFKA_", "OTTLA_", "CLUSTER_ID"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            command.env_remove(name);
        }
    }

    let log = File::create(work_dir.join(LOG_FILE))?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    command.arg(file).env("OTTLA_LOG", "warn").kill_on_drop(true).spawn()
}
