//! The command line, which starts a node or formats its storage. The options match `kafka-server-start` and
//! `kafka-storage`.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::config::{Config, ConfigErrors, LoadedConfig, Sources};
use crate::storage::{FormatArgs, key_and_value};

/// A Kafka broker. Without arguments it runs as a single node on port 9092, with its data in ./data.
#[derive(Debug, Parser)]
#[command(name = "ottla-broker", version, about, args_conflicts_with_subcommands = true)]
pub struct Cli {
    /// Kafka-style properties file. KAFKA_* environment variables and --override take precedence.
    #[arg(value_name = "SERVER.PROPERTIES")]
    file: Option<PathBuf>,
    /// Set a configuration property. Can be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = key_and_value)]
    overrides: Vec<(String, String)>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Format the log directories of a node.
    Format(FormatArgs),
    /// Print a new cluster ID.
    RandomUuid,
}

/// The action selected on the command line.
#[derive(Debug)]
pub enum Action {
    /// Run a node.
    Serve(Sources),
    /// Format a node's storage.
    Format(FormatArgs, Sources),
    /// Print a new cluster ID.
    RandomUuid,
}

impl Cli {
    /// Returns the selected action, with the environment and the host name as additional config sources.
    pub fn action(self, environment: Vec<(String, String)>, host_name: String) -> Action {
        let sources = |file| Sources { file, text: None, overrides: self.overrides, environment, host_name };
        match self.command {
            // `format` reads the same configuration as the node, so that it prepares the directories the node
            // uses.
            Some(Command::Format(args)) => {
                let sources = sources(Some(args.config.clone()));
                Action::Format(args, sources)
            }
            Some(Command::RandomUuid) => Action::RandomUuid,
            None => Action::Serve(sources(self.file)),
        }
    }
}

/// Loads the configuration. As in Kafka, an advertised listener without a host gets this machine's canonical
/// name.
///
/// # Errors
/// As [`Config::load`].
pub fn load(sources: &Sources) -> Result<LoadedConfig, ConfigErrors> {
    let loaded = Config::load(sources)?;
    // Query DNS only if an advertised listener uses the host name.
    if !loaded.config.advertises(&sources.host_name) {
        return Ok(loaded);
    }
    Config::load(&Sources { host_name: canonical_host_name(&sources.host_name), ..sources.clone() })
}

/// The reverse DNS name of the host's first address, if that name resolves back to the address. Falls back to
/// the address, or to `host_name` if it does not resolve.
fn canonical_host_name(host_name: &str) -> String {
    let mut addresses: Vec<_> = dns_lookup::lookup_host(host_name).into_iter().flatten().collect();
    // Java puts IPv4 addresses first.
    addresses.sort_by_key(|address| address.is_ipv6());
    let Some(address) = addresses.first().copied() else { return host_name.to_owned() };

    let resolves_back = |name: &String| {
        dns_lookup::lookup_host(name).is_ok_and(|mut addresses| addresses.any(|other| other == address))
    };
    dns_lookup::lookup_addr(&address).ok().filter(resolves_back).unwrap_or_else(|| address.to_string())
}

/// This process's environment, without variables that are not valid UTF-8.
pub fn environment() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// This host's name.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn action(args: &[&str]) -> Result<Action, String> {
        let args = std::iter::once("ottla-broker").chain(args.iter().copied());
        let cli = Cli::try_parse_from(args).map_err(|error| error.to_string())?;
        Ok(cli.action(Vec::new(), "host".into()))
    }

    #[test]
    fn a_node_is_started_with_or_without_a_file() {
        let Ok(Action::Serve(sources)) = action(&[]) else { panic!("expected Action::Serve") };
        assert_eq!((sources.file, sources.overrides), (None, Vec::new()));

        let args = ["server.properties", "--override", "node.id=3", "--override", "listeners=A://:1=2"];
        let Ok(Action::Serve(sources)) = action(&args) else { panic!("expected Action::Serve") };
        assert_eq!(sources.file, Some("server.properties".into()));
        let expected = [("node.id", "3"), ("listeners", "A://:1=2")];
        assert_eq!(sources.overrides, expected.map(|(key, value)| (key.to_owned(), value.to_owned())));

        assert!(action(&["--override", "node.id"]).unwrap_err().contains("KEY=VALUE"));
    }

    #[test]
    fn storage_commands_accept_kafka_storage_options() {
        let args =
            ["format", "-t", "x", "-c", "f", "--standalone", "-g", "-r", "4.3", "-f", "group.version=0"];
        let Ok(Action::Format(format, sources)) = action(&args) else { panic!("expected Action::Format") };
        assert_eq!(sources.file.as_deref(), Some(std::path::Path::new("f")));
        assert!(format.standalone && format.ignore_formatted);
        assert_eq!(format.features, [("group.version".to_owned(), 0)]);
        assert_eq!(format.release_version.as_deref(), Some("4.3"));

        assert!(matches!(action(&["random-uuid"]), Ok(Action::RandomUuid)));
        assert!(action(&["format", "-c", "f"]).unwrap_err().contains("--cluster-id"));
        assert!(
            action(&["format", "-t", "x", "-c", "f", "-s", "-N"])
                .unwrap_err()
                .contains("cannot be used with")
        );
        assert!(
            action(&["format", "-t", "x", "-c", "f", "-f", "a=b"])
                .unwrap_err()
                .contains("not a valid feature level")
        );
    }
}
