//! `kafka-server-start` and `kafka-storage`. Commands that write to log directories delegate to
//! `ottla-broker`.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use clap::{Parser, Subcommand};
use ottla_config::{Config, Sources};
use serde_json::json;

use super::Tool;
use super::features::OfflineAction;
use crate::output::{Output, joined, plural};
use crate::properties::Properties;

const BROKER: &str = "ottla-broker";
const NO_BROKER: &str =
    "failed to start ottla-broker: it must be in the same directory as this tool, or on the PATH";

/// Starts a node.
#[derive(Debug, Parser)]
pub struct ServerStart {
    /// Start it in the background, with its output in $LOG_DIR/kafkaServer.out, or ./logs
    #[arg(long)]
    daemon: bool,
    /// The node's properties file
    #[arg(value_name = "SERVER.PROPERTIES")]
    file: PathBuf,
    /// Override a property; may be repeated
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

/// Formats and inspects a node's log directories.
#[derive(Debug, Parser)]
pub struct Storage {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show which node and cluster the directories belong to
    Info {
        /// The node's configuration
        #[arg(long, short, value_name = "FILE")]
        config: PathBuf,
    },
    /// Format the log directories
    #[command(disable_help_flag = true)]
    Format {
        #[arg(allow_hyphen_values = true)]
        options: Vec<OsString>,
    },
    /// Print a new cluster ID
    RandomUuid,
    #[command(flatten)]
    Known(OfflineAction),
}

fn broker_command<T: AsRef<OsStr>>(arguments: impl IntoIterator<Item = T>) -> Command {
    let sibling =
        std::env::current_exe().ok().map(|exe| exe.with_file_name(BROKER)).filter(|path| path.exists());
    let mut command = Command::new(sibling.unwrap_or_else(|| BROKER.into()));
    command.args(arguments);
    command
}

impl Tool for ServerStart {
    async fn run(self, _: Output) -> anyhow::Result<()> {
        let mut command = broker_command([&self.file]);
        command.args(self.overrides.iter().flat_map(|pair| ["--override", pair]));
        if !self.daemon {
            return Err(command.exec()).context(NO_BROKER);
        }

        let directory = PathBuf::from(std::env::var_os("LOG_DIR").unwrap_or_else(|| "logs".into()));
        let log = std::fs::create_dir_all(&directory)
            .and_then(|()| std::fs::File::create(directory.join("kafkaServer.out")));
        let log = log.with_context(|| format!("{} cannot be written: set LOG_DIR", directory.display()))?;

        // Use a separate process group, so that Ctrl-C in the terminal does not stop the broker.
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
        command.spawn().map(drop).context(NO_BROKER)
    }
}

impl Tool for Storage {
    const HELP_EXIT_CODE: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        match self.action {
            Action::Info { config } => info(config, out),
            Action::Known(action) => action.show(out),
            Action::Format { options } => {
                Err(broker_command(["format"]).args(options).exec()).context(NO_BROKER)
            }
            Action::RandomUuid => {
                let output =
                    broker_command(["random-uuid"]).stderr(Stdio::inherit()).output().context(NO_BROKER)?;
                ensure!(output.status.success(), "ottla-broker random-uuid failed");
                let id = String::from_utf8(output.stdout)?;
                out.result(&json!({"id": id.trim()}), id.trim());
                Ok(())
            }
        }
    }
}

fn info(file: PathBuf, out: Output) -> anyhow::Result<()> {
    let environment = std::env::vars_os()
        .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)));
    let sources = Sources {
        file: Some(file),
        environment: environment.collect(),
        host_name: "localhost".to_owned(),
        ..Sources::default()
    };
    let config = Config::load(&sources)?.config;

    let mut directories: Vec<_> = config.log_dirs.iter().chain([&config.metadata_log_dir]).collect();
    directories.sort();
    directories.dedup();

    let mut identity = None;
    let mut problems = Vec::new();
    for directory in &directories {
        problems.extend(check_directory(directory, &mut identity).err().map(|problem| problem.to_string()));
    }

    let existing_dirs: Vec<_> =
        directories.iter().filter(|dir| dir.is_dir()).map(|dir| dir.display().to_string()).collect();
    if !existing_dirs.is_empty() {
        out.text(format!(
            "Found log director{}:\n  {}\n",
            if existing_dirs.len() == 1 { "y" } else { "ies" },
            existing_dirs.join("\n  ")
        ));
    }
    if let Some(identity) = &identity {
        out.text(format!(
            "Found metadata: {{{}}}\n",
            joined(identity.iter().map(|(key, value)| format!("{key}={value}")), ", ")
        ));
    }
    out.json(&json!({"directories": existing_dirs, "metadata": identity, "problems": problems}));

    if !problems.is_empty() {
        out.text(format!("Found problem{}:\n  {}\n", plural(problems.len()), problems.join("\n  ")));
        bail!("some log directories have problems");
    }
    Ok(())
}

/// Checks that a directory's `meta.properties` has the same cluster ID and node ID as the `first` one.
fn check_directory(directory: &Path, first: &mut Option<BTreeMap<String, String>>) -> anyhow::Result<()> {
    let path = directory.display();
    let file = directory.join("meta.properties");
    ensure!(directory.exists(), "{path} does not exist");
    ensure!(directory.is_dir(), "{path} is not a directory");
    ensure!(file.exists(), "{path} is not formatted.");

    let properties = Properties::from_file(Some(&file))?.0;
    let first = first.get_or_insert_with(|| properties.clone());
    for kind in ["cluster", "node"] {
        let key = format!("{kind}.id");
        ensure!(
            first.get(&key) == properties.get(&key),
            "Mismatched {kind} IDs between storage directories."
        );
    }
    Ok(())
}
