//! Command line parsing compatible with Kafka's two parsers, and the options that most tools share.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command};

use crate::client::Client;
use crate::output::Output;
use crate::properties::Properties;

/// Options that Kafka has removed, with their replacements.
const REMOVED_OPTIONS: [(&str, &str); 6] = [
    ("--zookeeper", "--bootstrap-server HOST:9092 with a broker's address; Kafka no longer uses ZooKeeper"),
    ("--authorizer-properties", "--bootstrap-server HOST:9092 with a broker's address"),
    ("--broker-list", "--bootstrap-server"),
    ("--whitelist", "--include"),
    ("--blacklist", "--include"),
    ("--new-consumer", "the same command without it"),
];

const STRAY_ARGS_ID: &str = "stray-words";

/// An invalid command line. Every tool exits with status 1 on this error.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);

/// Returns a usage error unless the condition is true.
macro_rules! ensure_usage {
    ($condition:expr, $($message:tt)+) => {
        let is_valid: bool = $condition;
        if !is_valid {
            return Err($crate::arguments::UsageError(format!($($message)+)).into());
        }
    };
}
pub(crate) use ensure_usage;

/// Parses a tool's arguments. Adds `--output` and `--version` to every tool.
pub fn parse_args(command: Command, args: &[OsString]) -> Result<(ArgMatches, Output), clap::Error> {
    let output = Arg::new("output").short('o').long("output").value_parser(["text", "json"]).global(true);
    let mut command = allow_stray_args(allow_lenient_syntax(command))
        .arg(output.help("json: one object a line, and failures on standard error"))
        .version(concat!("(Ottla ", env!("CARGO_PKG_VERSION"), ") as in Kafka 4.4.0"))
        .arg_required_else_help(true);

    let mut long_options = Vec::new();
    collect_long_names(&command, &mut long_options);
    let args: Vec<_> = args.iter().map(|word| with_two_dashes(word, &long_options)).collect();
    let args = trim_lists(&command, args);

    let matches = command.try_get_matches_from_mut([OsString::new()].into_iter().chain(args.iter().cloned()));
    let matches = matches.map_err(|error| match removed_option_hint(&args, &long_options) {
        Some(advice) => command.error(ErrorKind::UnknownArgument, advice),
        None => error,
    })?;

    // Do not print the arguments: one may be the rest of an unquoted password.
    if matches.try_contains_id(STRAY_ARGS_ID).unwrap_or(false) {
        stderrln!("{}: ignoring arguments that belong to no option", command.get_name());
    }

    let is_json = matches.get_one::<String>("output").is_some_and(|format| format == "json");
    Ok((matches, if is_json { Output::Json } else { Output::Text }))
}

/// Kafka's older parser (jopt-simple) ignores arguments that belong to no option, as in `--cluster
/// kafka-cluster`.
fn allow_stray_args(command: Command) -> Command {
    let strict_tools = ["kafka-groups", "kafka-producer-perf-test", "kafka-verifiable-"];
    let is_strict =
        command.has_subcommands() || strict_tools.iter().any(|prefix| command.get_name().starts_with(prefix));
    if is_strict || command.get_positionals().next().is_some() {
        return command;
    }

    command.arg(Arg::new(STRAY_ARGS_ID).action(ArgAction::Append).hide(true))
}

/// Accepts values as in `--time -1` and `--property key.separator=-`, and repeated flags.
fn allow_lenient_syntax(command: Command) -> Command {
    let adjust = |argument: Arg| match argument.get_action() {
        ArgAction::Set | ArgAction::Append
            if argument.get_num_args().is_none_or(|range| range.takes_values()) =>
        {
            argument.allow_negative_numbers(true)
        }
        ArgAction::SetTrue => {
            let id = argument.get_id().clone();
            argument.overrides_with(id)
        }
        _ => argument,
    };
    command.mut_args(adjust).mut_subcommands(allow_lenient_syntax)
}

fn collect_long_names(command: &Command, names: &mut Vec<String>) {
    names.extend(command.get_arguments().filter_map(Arg::get_long).map(|name| format!("--{name}")));
    command.get_subcommands().for_each(|inner| collect_long_names(inner, names));
}

/// Kafka accepts `-topic` for `--topic`.
fn with_two_dashes(arg: &OsString, long_options: &[String]) -> OsString {
    let longer = arg.to_str().map(|arg| format!("-{arg}"));
    longer
        .filter(|longer| long_options.iter().any(|option| option == name_of(longer)))
        .map_or_else(|| arg.clone(), Into::into)
}

/// Removes trailing commas from the values of list options, as Java's `String.split` does. An option with an
/// empty list is dropped.
fn trim_lists(command: &Command, args: Vec<OsString>) -> Vec<OsString> {
    let lists = command.get_arguments().filter(|argument| argument.get_value_delimiter().is_some());
    let names: Vec<_> = lists.filter_map(Arg::get_long).map(|name| format!("--{name}")).collect();
    let is_list = |name: &str| names.iter().any(|known| known == name);

    let mut trimmed = Vec::<OsString>::new();
    for word in args {
        let follows_list = trimmed.last().and_then(|last| last.to_str()).is_some_and(is_list);
        match word.to_str().map(|text| text.trim_end_matches(',')) {
            Some("") if follows_list => drop(trimmed.pop()),
            Some(text) if text.strip_suffix('=').is_some_and(is_list) => {}
            Some(text) if follows_list || is_list(name_of(text)) => trimmed.push(text.into()),
            _ => trimmed.push(word),
        }
    }
    trimmed
}

fn name_of(word: &str) -> &str {
    word.split_once('=').map_or(word, |(name, _)| name)
}

fn removed_option_hint(args: &[OsString], long_options: &[String]) -> Option<String> {
    let is_used = |name: &str| args.iter().filter_map(|word| word.to_str()).any(|word| name_of(word) == name);
    let (name, replacement) = REMOVED_OPTIONS
        .iter()
        .find(|(name, _)| is_used(name) && !long_options.iter().any(|option| option == name))?;
    Some(format!("{name} was removed: use {replacement}"))
}

/// Options for connecting to brokers.
#[derive(Debug, Args)]
pub struct BrokerConnectionArgs {
    /// Brokers to connect to, separated by commas
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// Client properties file, for example with TLS and SASL settings
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl BrokerConnectionArgs {
    /// Loads the client properties from `--command-config`, or else from the file of a `deprecated` option.
    pub fn properties_or(&self, deprecated: Option<&Path>) -> anyhow::Result<Properties> {
        let mut properties = Properties::from_file(self.command_config.as_deref().or(deprecated))?;
        properties.set("bootstrap.servers", &self.bootstrap_server);
        Ok(properties)
    }

    /// Creates a client, which connects on first use.
    pub fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::new(&self.properties_or(None)?)?)
    }
}

/// Options for connecting to brokers or controllers.
#[derive(Debug, Args)]
pub struct NodeConnectionArgs {
    /// Brokers to connect to, separated by commas
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "bootstrap_controller")]
    bootstrap_server: Option<String>,
    /// Controllers to connect to instead of brokers
    #[arg(long, value_name = "HOST:PORT")]
    pub bootstrap_controller: Option<String>,
    /// Client properties file, for example with TLS and SASL settings
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

impl NodeConnectionArgs {
    /// Creates a client, which connects on first use.
    pub fn client(&self) -> anyhow::Result<Client> {
        let mut properties = Properties::from_file(self.command_config.as_deref())?;
        let servers = &self.bootstrap_server;
        let controllers = &self.bootstrap_controller;
        ensure_usage!(
            servers.is_some() || controllers.is_some(),
            "specify --bootstrap-server or --bootstrap-controller"
        );

        properties.set("bootstrap.servers", servers.as_deref().unwrap_or_default());
        properties.set("bootstrap.controllers", controllers.as_deref().unwrap_or_default());
        Ok(Client::new(&properties)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<ArgMatches, String> {
        let command =
            BrokerConnectionArgs::augment_args(Command::new("tool")).arg(Arg::new("time").long("time"));
        let args: Vec<_> = line.split(' ').map(OsString::from).collect();
        parse_args(command, &args).map(|(matches, _)| matches).map_err(|error| error.to_string())
    }

    #[test]
    fn accepts_a_single_dash_and_negative_values() {
        let matches = parse_line("-bootstrap-server=a:1 -time -2").unwrap();
        assert_eq!(matches.get_one::<String>("time").unwrap(), "-2");
    }

    #[test]
    fn ignores_stray_arguments_but_rejects_unknown_options() {
        let matches = parse_line("one --bootstrap-server a:1 two --time 5 three").unwrap();
        assert_eq!(matches.get_one::<String>("time").unwrap(), "5");
        assert!(parse_line("--bootstrap-server a:1 --tiem 5").is_err());
    }

    #[test]
    fn suggests_the_replacement_for_a_removed_option() {
        let error = parse_line("--zookeeper localhost:2181").unwrap_err();
        assert!(error.contains("--zookeeper was removed: use --bootstrap-server"), "{error}");
    }

    #[test]
    fn only_list_options_lose_trailing_commas() {
        let command = Command::new("tool").arg(Arg::new("ids").long("ids").value_delimiter(','));
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();

        for (line, expected) in [
            ("--ids 1, --separator ,", "--ids 1 --separator ,"),
            ("--ids=1,,2,, --name=a,", "--ids=1,,2 --name=a,"),
            ("--ids , --ids= --all", "--all"),
        ] {
            assert_eq!(trim_lists(&command, words(line)), words(expected));
        }
    }
}
