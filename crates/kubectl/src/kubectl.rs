//! Runs the user's kubectl, which handles every Kubernetes authentication method.

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The global options: kubectl's namespace and context, and how the plugin authenticates to brokers.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Kubectl {
    /// Namespace of the KafkaCluster or KafkaConnector
    #[arg(long, short, global = true)]
    pub namespace: Option<String>,
    /// Name of the kubeconfig context to use
    #[arg(long, global = true)]
    pub context: Option<String>,
    /// Path of the kubeconfig file
    #[arg(long, global = true, value_name = "FILE")]
    pub kubeconfig: Option<String>,
    /// Connect to brokers with the operator's long-lived key, for when the operator is down
    #[arg(long, global = true)]
    pub use_operator_key: bool,
}

impl Kubectl {
    /// Builds a kubectl command with these arguments.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.args(self.options()).args(arguments).stdin(Stdio::null());
        command
    }

    /// The `--kubeconfig`, `--context` and `--namespace` options, where set.
    pub fn options(&self) -> impl Iterator<Item = String> {
        [("kubeconfig", &self.kubeconfig), ("context", &self.context), ("namespace", &self.namespace)]
            .into_iter()
            .filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?)))
    }

    /// Returns a copy that targets another namespace.
    pub fn with_namespace(&self, namespace: &str) -> Self {
        Self { namespace: Some(namespace.to_owned()), ..self.clone() }
    }

    /// Runs kubectl and returns its stdout. On failure, the error message is its stderr.
    pub fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.command(arguments).output().context("failed to run kubectl")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Creates an object, and returns its name.
    pub fn create(&self, object: &serde_json::Value) -> anyhow::Result<String> {
        self.run_with_input(&["create", "--filename=-", "--output=jsonpath={.metadata.name}"], object)
    }

    /// Like [`Self::run`], with an object on standard input.
    pub fn run_with_input(&self, arguments: &[&str], object: &serde_json::Value) -> anyhow::Result<String> {
        let mut command = self.command(arguments);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let written =
            child.stdin.take().context("kubectl has no input")?.write_all(object.to_string().as_bytes());

        let output = child.wait_with_output()?;
        ensure!(
            output.status.success() && written.is_ok(),
            "{}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// One object, if it exists.
    pub fn get(&self, reference: &str) -> anyhow::Result<Option<serde_json::Value>> {
        let text = self.run(&["get", "--ignore-not-found", "--output=json", reference])?;
        (!text.trim().is_empty())
            .then(|| serde_json::from_str(&text))
            .transpose()
            .context("failed to parse kubectl's output")
    }

    /// The objects that `kubectl get` lists.
    pub fn list<T: DeserializeOwned>(&self, arguments: &[&str]) -> anyhow::Result<Vec<T>> {
        #[derive(Deserialize)]
        struct List<T> {
            items: Vec<T>,
        }

        let text = self.run(&[&["get", "--output=json"], arguments].concat())?;
        Ok(serde_json::from_str::<List<T>>(&text).context("failed to parse kubectl's output")?.items)
    }
}
