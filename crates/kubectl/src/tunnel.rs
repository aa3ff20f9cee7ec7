//! Runs Kafka's tools locally against a cluster's inter-broker port, with one port forward per broker. The
//! tools present a certificate signed by the cluster CA, so they need no client listener or KafkaUser.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use ottla_api::cluster::AdoptedNodeState;
use ottla_properties::Charset;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::signal::unix::{SignalKind, signal};

use super::cluster::Cluster;
use super::credentials;
use super::kubectl::Kubectl;

/// The inter-broker port, which the operator also uses.
const PORT: u16 = 9091;

/// Port forwards to a cluster's brokers. They are closed on drop, or when a signal terminates the process.
pub struct Tunnel {
    resources: Arc<TunnelResources>,
    bootstrap: String,
}

/// The child processes and the temporary file, which must be cleaned up before the process exits.
struct TunnelResources {
    children: Mutex<Vec<Child>>,
    /// The tools' client properties, which contain a private key.
    file: PathBuf,
}

impl TunnelResources {
    fn clean_up(&self) {
        // Tools stop before their port forwards, or they would report a lost connection.
        for mut child in self.children.lock().drain(..).rev() {
            let _ = child.kill().and_then(|()| child.wait());
        }
        let _ = std::fs::remove_file(&self.file);
    }

    fn clean_up_on_signal(self: Arc<Self>) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let mut signal = runtime.block_on(async { signal(kind) })?;
            let resources = Arc::clone(&self);
            runtime.spawn(async move {
                signal.recv().await;
                resources.clean_up();
                std::process::exit(128 + kind.as_raw_value());
            });
        }

        std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
        Ok(())
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.resources.clean_up();
    }
}

impl Tunnel {
    /// Opens a port forward to each broker that is currently ready.
    pub fn open(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<Self> {
        cluster.ensure_readable("/spec/adoption")?;
        ensure!(
            cluster.adoption_nodes().iter().all(|node| node.state == AdoptedNodeState::Adopted),
            "not all nodes are adopted yet; finish `kubectl ottla adopt`, or use Kafka's tools"
        );

        let mut pods = cluster.pods(kubectl)?;
        pods.retain(|pod| pod.is_ready() && pod.is_broker());
        ensure!(!pods.is_empty(), "no broker is ready; run `kubectl ottla why` for details");

        let mut tunnel = Self::empty()?;
        let started = pods.iter().map(|pod| {
            let pod = format!("pod/{}", pod.metadata.name);
            let port = format!(":{PORT}");
            tunnel.spawn(&mut kubectl.command(&["port-forward", "--address=127.0.0.1", &pod, &port]))
        });
        let forwards = started.collect::<anyhow::Result<Vec<_>>>()?;

        let mut addresses = BTreeMap::new();
        for (pod, stdout) in pods.iter().map(|pod| &pod.metadata).zip(forwards) {
            let node = pod.name.strip_suffix("-0").unwrap_or(&pod.name);
            let local = local_address(stdout)
                .with_context(|| format!("failed to port-forward to pod {}", pod.name))?;
            addresses.insert(format!("{node}.{}.svc:{PORT}", pod.namespace), local);
        }
        tunnel.bootstrap = Vec::from_iter(addresses.values().cloned()).join(",");

        let pairs =
            Vec::from_iter(addresses.iter().map(|(advertised, local)| format!("{advertised}={local}")));
        let mut properties = vec![
            ("ottla.forwarded.addresses", pairs.join(",")),
            ("default.api.timeout.ms", "15000".to_owned()),
            ("client.id", "kubectl-ottla".to_owned()),
        ];
        properties.extend(credentials::properties(kubectl, cluster)?);

        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(&tunnel.resources.file)?;
        file.write_all(ottla_properties::render(properties, Charset::Utf8).as_bytes())?;
        Ok(tunnel)
    }

    /// Kills the processes started by [`Self::spawn`].
    pub fn stop_processes(&self) {
        self.resources.clean_up();
    }

    /// Creates a tunnel without any port forwards.
    pub fn empty() -> anyhow::Result<Self> {
        let mut random = [0; 8];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| anyhow!("failed to generate random bytes"))?;
        let file = std::env::temp_dir().join(format!("kubectl-ottla-{:x}", u64::from_be_bytes(random)));

        let resources = Arc::new(TunnelResources { children: Mutex::default(), file });
        Arc::clone(&resources).clean_up_on_signal()?;
        Ok(Self { resources, bootstrap: String::new() })
    }

    /// Starts a process that is killed when the tunnel closes. Returns its stdout.
    pub fn spawn(&self, command: &mut Command) -> anyhow::Result<BufReader<ChildStdout>> {
        let mut children = self.resources.children.lock();
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let stdout = child.stdout.take().context("failed to capture the output of a child process")?;
        children.push(child);
        Ok(BufReader::new(stdout))
    }

    /// Builds the command for one of Kafka's tools. `name` can include a subcommand.
    pub fn tool(&self, name: &str, arguments: &[&str]) -> anyhow::Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg0("ottla-tools").args(name.split(' ')).args(["--bootstrap-server", &self.bootstrap]);
        command.arg("--command-config").arg(&self.resources.file).args(arguments);
        Ok(command)
    }

    /// Runs a tool and parses its JSON output. On failure, the error message is its stderr.
    pub fn run_tool<T: DeserializeOwned>(&self, name: &str, arguments: &[&str]) -> anyhow::Result<Vec<T>> {
        let output = self.tool(name, arguments)?.args(["--output", "json"]).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(serde_json::Deserializer::from_slice(&output.stdout).into_iter().collect::<Result<_, _>>()?)
    }
}

/// Parses the local address from `Forwarding from 127.0.0.1:40123 -> 9091`.
pub fn local_address(mut stdout: BufReader<ChildStdout>) -> Option<String> {
    let mut line = String::new();
    stdout.read_line(&mut line).ok()?;
    // Keep draining the pipe: kubectl logs each connection, and exits if its stdout is closed.
    std::thread::spawn(move || io::copy(&mut stdout, &mut io::sink()));
    line.split_whitespace().find(|word| word.starts_with("127.0.0.1:")).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleans_up_after_a_panic_under_the_lock() {
        let children = Mutex::new(vec![Command::new("sleep").arg("10").spawn().unwrap()]);
        let resources = TunnelResources { children, file: PathBuf::new() };
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                let _children = resources.children.lock();
                std::panic::resume_unwind(Box::new(()));
            });
            assert!(thread.join().is_err());
        });

        resources.clean_up();
        assert!(resources.children.lock().is_empty());
    }
}
