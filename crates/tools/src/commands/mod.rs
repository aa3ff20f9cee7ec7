//! The registry of tools, with their error reporting and exit codes.

mod acls;
mod api_versions;
mod backup;
mod client_metrics;
mod cluster;
mod configs;
mod console_consumer;
mod console_producer;
mod consumer_groups;
mod consumer_perf_test;
mod delegation_tokens;
mod delete_records;
mod dump_log;
mod features;
mod get_offsets;
mod group_common;
mod groups;
mod leader_election;
mod log_dirs;
mod metadata_quorum;
mod producer_perf_test;
mod reassign;
mod server;
mod share_consumer_perf_test;
mod share_groups;
mod streams_groups;
mod topics;
mod transactions;
mod verifiable_consumer;
mod verifiable_producer;
mod verifiable_share_consumer;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;

use crate::arguments::{self, UsageError};
use crate::output::{self, Output};
use crate::signals::Interrupted;

/// A tool's entry point, called with its name and arguments.
pub type EntryPoint = fn(&'static str, &[OsString]) -> ExitCode;

/// All tools by name.
pub const TOOLS: &[(&str, EntryPoint)] = &[
    ("kafka-acls", run::<acls::Acls>),
    ("kafka-broker-api-versions", run::<api_versions::ApiVersions>),
    ("kafka-client-metrics", run::<client_metrics::ClientMetrics>),
    ("kafka-cluster", run::<cluster::Cluster>),
    ("kafka-configs", run::<configs::Configs>),
    ("kafka-console-consumer", run::<console_consumer::ConsoleConsumer>),
    ("kafka-console-producer", run::<console_producer::ConsoleProducer>),
    ("kafka-console-share-consumer", run::<console_consumer::ConsoleShareConsumer>),
    ("kafka-consumer-groups", run::<consumer_groups::ConsumerGroups>),
    ("kafka-consumer-perf-test", run::<consumer_perf_test::ConsumerPerfTest>),
    ("kafka-delegation-tokens", run::<delegation_tokens::DelegationTokens>),
    ("kafka-delete-records", run::<delete_records::DeleteRecords>),
    ("kafka-dump-log", run::<dump_log::DumpLog>),
    ("kafka-features", run::<features::Features>),
    ("kafka-get-offsets", run::<get_offsets::GetOffsets>),
    ("kafka-groups", run::<groups::Groups>),
    ("kafka-leader-election", run::<leader_election::LeaderElection>),
    ("kafka-log-dirs", run::<log_dirs::LogDirs>),
    ("kafka-metadata-quorum", run::<metadata_quorum::MetadataQuorum>),
    ("kafka-producer-perf-test", run::<producer_perf_test::ProducerPerfTest>),
    ("kafka-reassign-partitions", run::<reassign::Reassign>),
    ("kafka-server-start", run::<server::ServerStart>),
    ("kafka-share-consumer-perf-test", run::<share_consumer_perf_test::ShareConsumerPerfTest>),
    ("kafka-share-groups", run::<share_groups::ShareGroups>),
    ("kafka-storage", run::<server::Storage>),
    ("kafka-streams-groups", run::<streams_groups::StreamsGroups>),
    ("kafka-topics", run::<topics::Topics>),
    ("kafka-transactions", run::<transactions::Transactions>),
    ("kafka-verifiable-consumer", run::<verifiable_consumer::VerifiableConsumer>),
    ("kafka-verifiable-producer", run::<verifiable_producer::VerifiableProducer>),
    ("kafka-verifiable-share-consumer", run::<verifiable_share_consumer::VerifiableShareConsumer>),
    ("ottla-backup", run::<backup::Backup>),
];

/// A tool's command line.
trait Tool: clap::Parser {
    /// Some Kafka tools print errors to standard output with this prefix, and scripts depend on that.
    const ERROR_PREFIX: Option<&str> = None;
    /// The exit code after a failure.
    const FAILURE_EXIT_CODE: u8 = 1;
    /// The exit code after `--help`.
    const HELP_EXIT_CODE: u8 = 1;

    /// Executes the command.
    async fn run(self, out: Output) -> anyhow::Result<()>;
}

/// A failure that the tool has already reported on standard output.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct AlreadyReported(String);

fn run<T: Tool>(name: &'static str, args: &[OsString]) -> ExitCode {
    let parsed = arguments::parse_args(T::command().name(name).bin_name(name), args);
    let (tool, out) = match parsed.and_then(|(matches, out)| Ok((T::from_arg_matches(&matches)?, out))) {
        Ok(parsed) => parsed,
        Err(error) => return report_parse_error(&error, T::HELP_EXIT_CODE).into(),
    };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = runtime.map_err(anyhow::Error::from).and_then(|runtime| {
        let outcome = runtime.block_on(tool.run(out));
        // A hanging DNS lookup must not delay the exit.
        runtime.shutdown_background();
        outcome
    });

    let status = outcome.map_or_else(
        |error| report_failure(name, &error, out, (T::ERROR_PREFIX, T::FAILURE_EXIT_CODE)),
        |()| 0,
    );

    let Some(error) = output::write_error() else { return status.into() };
    stderrln!(
        "{name}: failed to write to standard output: {error}. The output is incomplete; check what the \
         command changed before you repeat it"
    );
    status.max(1).into()
}

fn report_parse_error(error: &clap::Error, help_exit_code: u8) -> u8 {
    let _ = error.print();
    match error.kind() {
        ErrorKind::DisplayHelp => help_exit_code,
        ErrorKind::DisplayVersion => 0,
        _ => 1,
    }
}

fn report_failure(
    name: &str,
    error: &anyhow::Error,
    out: Output,
    (prefix, status): (Option<&str>, u8),
) -> u8 {
    if let Some(Interrupted(status)) = error.downcast_ref() {
        return *status;
    }

    let may_use_stdout = out == Output::Text && !error.is::<UsageError>() && !error.is::<AlreadyReported>();
    if let Some(prefix) = prefix.filter(|_| may_use_stdout) {
        out.text(format!("{prefix}{error:#}"));
        return status;
    }

    stderrln!("{name}: {error:#}");
    1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tool_rejects_an_unknown_option() {
        for (name, run) in TOOLS {
            assert_eq!(run(name, &["--no-such-option".into()]), ExitCode::FAILURE, "{name}");
        }
    }
}
