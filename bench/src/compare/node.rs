//! Runs Apache Kafka or Ottla as a child process, with the same properties. The child is killed when its
//! [`Node`] is dropped, or by the kernel if this process exits first.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;

/// How long a broker may take to stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// The JVM flags that `kafka-server-start` and `kafka-run-class` set.
const DEFAULT_JVM_FLAGS: [&str; 9] = [
    "-Xmx1G",
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
];

pub(super) const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";

/// The broker implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BrokerKind {
    /// Apache Kafka with its stock flags.
    Apache,
    /// Ottla.
    Ottla,
}

/// Where the brokers are.
#[derive(Debug, Clone, clap::Args)]
pub struct BrokerOptions {
    /// Path of ottla-broker (default: in the same directory as this binary)
    #[arg(long, value_name = "FILE")]
    pub ottla: Option<PathBuf>,
    // The install directory for third-party software.
    /// Directory printed by tests/setup.sh, with Apache Kafka's jars in kafka/. Required to run Apache Kafka
    #[arg(long, value_name = "DIR", default_value = "target/peers")]
    pub peers: PathBuf,
    /// First of three ports on 127.0.0.1 for each node
    #[arg(long, default_value_t = 23_100)]
    pub port: u16,
}

impl BrokerOptions {
    pub(super) fn ottla(&self) -> anyhow::Result<PathBuf> {
        match &self.ottla {
            Some(file) => Ok(file.clone()),
            None => Ok(std::env::current_exe()?.with_file_name("ottla-broker")),
        }
    }

    /// The absolute path of a third-party binary or jar directory in the install directory (`--peers`).
    pub(super) fn third_party_path(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.peers.join(name);
        let fix = "check --peers, or install it with tools/bench-tiering.sh";
        path.canonicalize().with_context(|| format!("{} is missing; {fix}", path.display()))
    }

    fn java(&self, flags: &[&str]) -> Vec<String> {
        let mut java = vec!["java".to_owned()];
        java.extend(flags.iter().map(|flag| (*flag).to_owned()));
        java.extend(["-cp".to_owned(), format!("{}/kafka/*", self.peers.display())]);
        java
    }

    fn server_command(&self, kind: BrokerKind, home: &Path) -> anyhow::Result<Vec<String>> {
        let properties = home.join("server.properties").display().to_string();
        Ok(match kind {
            BrokerKind::Ottla => vec![self.ottla()?.display().to_string(), properties],
            BrokerKind::Apache => {
                let logging =
                    format!("-Dlog4j2.configurationFile={}", home.join("log4j2.properties").display());
                let mut java = self.java(&[&DEFAULT_JVM_FLAGS[..], &[&logging]].concat());
                java.extend(["kafka.Kafka".to_owned(), properties]);
                java
            }
        })
    }

    fn format_command(
        &self,
        kind: BrokerKind,
        home: &Path,
        slot: NodeSlot,
        cluster_id: &str,
    ) -> anyhow::Result<Vec<String>> {
        let mut command = match kind {
            BrokerKind::Ottla => vec![self.ottla()?.display().to_string()],
            BrokerKind::Apache => {
                let mut java = self.java(&["-Xmx256M"]);
                java.push("kafka.tools.StorageTool".to_owned());
                java
            }
        };

        let properties = home.join("server.properties").display().to_string();
        command.extend(["format", "-t", cluster_id, "-c", &properties].map(str::to_owned));
        command.extend(["--initial-controllers".to_owned(), slot.voters(self.port)]);
        Ok(command)
    }
}

/// A node's position in its cluster. Every node is both a broker and a controller.
#[derive(Debug, Clone, Copy)]
pub struct NodeSlot {
    /// The zero-based node index.
    pub index: u16,
    /// The cluster size.
    pub nodes: u16,
}

impl NodeSlot {
    /// The only node of its cluster.
    pub const STANDALONE: Self = Self { index: 0, nodes: 1 };

    /// The client port, which is the first of the node's three ports.
    pub(super) fn port(self, base_port: u16) -> u16 {
        base_port + 3 * self.index
    }

    fn all(self) -> impl Iterator<Item = Self> {
        (0..self.nodes).map(move |index| Self { index, nodes: self.nodes })
    }

    fn controllers(self, base_port: u16) -> String {
        let addresses = self.all().map(|node| format!("127.0.0.1:{}", node.port(base_port) + 1));
        addresses.collect::<Vec<_>>().join(",")
    }

    fn voters(self, base_port: u16) -> String {
        let directory = |index| format!("{}L6g3nShT-eMCtK--X86sw", char::from(b'A' + (index % 26) as u8));
        let voter = |node: Self| {
            format!("{}@127.0.0.1:{}:{}", node.index + 1, node.port(base_port) + 1, directory(node.index))
        };
        self.all().map(voter).collect::<Vec<_>>().join(",")
    }
}

/// One broker.
pub struct Node {
    kind: BrokerKind,
    home: PathBuf,
    broker_options: BrokerOptions,
    slot: NodeSlot,
    open_file_limit: Option<u64>,
    wrapper: Vec<String>,
    process: Option<Child>,
}

impl Node {
    /// Writes the node's properties and formats its log directory, which must not exist.
    ///
    /// # Errors
    ///
    /// Fails if the format command fails. The error includes its output.
    pub fn format(
        kind: BrokerKind,
        home: PathBuf,
        broker_options: &BrokerOptions,
        slot: NodeSlot,
        extra_properties: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let node = Self::configure(kind, home, broker_options, slot, extra_properties)?;
        node.format_storage()?;
        Ok(node)
    }

    /// Writes the node's properties without creating its log directory, `data`.
    pub(super) fn configure(
        kind: BrokerKind,
        home: PathBuf,
        broker_options: &BrokerOptions,
        slot: NodeSlot,
        extra_properties: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&home).with_context(|| home.display().to_string())?;
        std::fs::write(
            home.join("server.properties"),
            properties(&home, slot, broker_options.port, extra_properties),
        )?;
        std::fs::write(home.join("log4j2.properties"), LOGGING)?;

        let broker_options = broker_options.clone();
        let wrapper = Vec::new();
        Ok(Self { kind, home, broker_options, slot, open_file_limit: None, wrapper, process: None })
    }

    pub(super) fn format_storage(&self) -> anyhow::Result<()> {
        self.format_storage_as(CLUSTER_ID)
    }

    pub(super) fn format_storage_as(&self, cluster_id: &str) -> anyhow::Result<()> {
        let command = self.broker_options.format_command(self.kind, &self.home, self.slot, cluster_id)?;
        let path = self.home.join("format.log");
        let log = File::create(&path)?;
        let child =
            child_command(&command, None)?.stdout(log.try_clone()?).stderr(log).spawn().context("format")?;
        super::wait_for_exit(child, super::READY_TIMEOUT)
            .with_context(|| format!("format: {}", std::fs::read_to_string(&path).unwrap_or_default()))
    }

    /// Prefixes the broker's command with `wrapper` on later starts. The wrapper must `exec` the broker, so
    /// that the child's PID is the broker's.
    pub fn set_wrapper(&mut self, wrapper: Vec<String>) {
        self.wrapper = wrapper;
    }

    /// Sets the broker's open file limit for later starts.
    pub fn set_open_file_limit(&mut self, limit: u64) {
        self.open_file_limit = Some(limit);
    }

    /// Starts the broker, pinned to `cpu` if given. Does not wait until it is ready.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be spawned.
    pub fn start(&mut self, cpu: Option<usize>) -> anyhow::Result<()> {
        let mut command = self.broker_options.server_command(self.kind, &self.home)?;
        if let Some(files) = self.open_file_limit {
            command.splice(0..0, ["prlimit".to_owned(), format!("--nofile={files}:{files}")]);
        }
        command.splice(0..0, self.wrapper.iter().cloned());

        let log = File::options().create(true).append(true).open(self.home.join("log"))?;
        let mut command = child_command(&command, cpu)?;
        let child = command.stdout(log.try_clone()?).stderr(log).current_dir(&self.home).spawn();
        self.process = Some(child.context("start")?);
        Ok(())
    }

    /// The broker's PID.
    ///
    /// # Errors
    ///
    /// Fails if the broker is not running. If it has exited, the error includes the tail of its log.
    pub fn pid(&mut self) -> anyhow::Result<u32> {
        let process = self.process.as_mut().context("the broker was not started")?;
        match process.try_wait()? {
            None => Ok(process.id()),
            Some(status) => anyhow::bail!("the broker exited, {status}:\n{}", self.log_tail()),
        }
    }

    /// The node's working directory.
    #[must_use]
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// The address that clients connect to.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.slot.port(self.broker_options.port)))
    }

    /// The HTTP response of Ottla's `/metrics`.
    pub(super) fn scrape_metrics(&self) -> anyhow::Result<String> {
        let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, self.address().port() + 2))?;
        socket.set_read_timeout(Some(super::READY_TIMEOUT))?;
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;

        let mut response = String::new();
        socket.read_to_string(&mut response)?;
        Ok(response)
    }

    /// Sends SIGTERM and waits for the broker to exit. Kills it after a timeout.
    ///
    /// # Errors
    ///
    /// Fails if the broker was not running or had to be killed.
    pub fn stop(&mut self) -> anyhow::Result<()> {
        let pid = Pid::from_raw(i32::try_from(self.pid()?)?).context("the broker has no PID")?;
        kill_process(pid, Signal::TERM)?;

        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while Instant::now() < deadline {
            if self.process.as_mut().is_none_or(|process| !matches!(process.try_wait(), Ok(None))) {
                self.process = None;
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(20));
        }

        self.kill();
        anyhow::bail!("the broker did not exit within {} s", SHUTDOWN_TIMEOUT.as_secs())
    }

    /// Kills the broker if it is running.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    fn log_tail(&self) -> String {
        let log = std::fs::read(self.home.join("log")).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        lines.iter().skip(lines.len().saturating_sub(20)).copied().collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        let _ = std::fs::remove_dir_all(&self.home);
    }
}

/// Builds a command whose process is killed when this process exits, pinned to `cpu` if given. `setpriv` and
/// `taskset` exec their argument, so the child's PID is that of the actual command.
///
/// # Errors
///
/// Fails if `command` is empty.
pub fn child_command(command: &[String], cpu: Option<usize>) -> anyhow::Result<Command> {
    anyhow::ensure!(!command.is_empty(), "no command");

    let mut child = Command::new("setpriv");
    child.args(["--pdeathsig", "KILL"]);
    if let Some(cpu) = cpu {
        child.args(["taskset", "-c"]).arg(cpu.to_string());
    }
    child.args(command).stdin(Stdio::null());
    Ok(child)
}

/// Apache Kafka's `server.properties` for one node, with our own ports, directory and number of replicas.
fn properties(home: &Path, slot: NodeSlot, base_port: u16, extra_properties: &[(&str, &str)]) -> String {
    let id = slot.index + 1;
    let replicas = slot.nodes.min(3);
    let port = slot.port(base_port);
    let controller = port + 1;
    let http = port + 2;
    let controllers = slot.controllers(base_port);
    let listener = extra_properties
        .iter()
        .find(|(key, _)| *key == "inter.broker.listener.name")
        .map_or("PLAINTEXT", |property| property.1);

    let mut properties = format!(
        "process.roles=broker,controller\n\
         node.id={id}\n\
         listeners={listener}://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers={controllers}\n\
         log.dirs={}\n\
         num.network.threads=3\n\
         num.io.threads=8\n\
         socket.send.buffer.bytes=102400\n\
         socket.receive.buffer.bytes=102400\n\
         socket.request.max.bytes=104857600\n\
         num.recovery.threads.per.data.dir=2\n\
         offsets.topic.replication.factor={replicas}\n\
         transaction.state.log.replication.factor={replicas}\n\
         transaction.state.log.min.isr=1\n\
         log.retention.hours=168\n\
         log.segment.bytes=1073741824\n\
         log.retention.check.interval.ms=300000\n\
         ottla.http.listener=127.0.0.1:{http}\n",
        home.join("data").display()
    );
    for (key, value) in extra_properties {
        properties.push_str(&format!("{key}={value}\n"));
    }
    properties
}

/// Logs only at WARN and above, because more logging would slow down Apache Kafka.
const LOGGING: &str = "\
status = error
appender.console.type = Console
appender.console.name = STDOUT
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = [%d] %p %m (%c)%n
rootLogger.level = WARN
rootLogger.appenderRefs = stdout
rootLogger.appenderRef.stdout.ref = STDOUT
";
