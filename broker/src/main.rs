//! `ottla-broker` starts a node or formats its storage. When invoked under the name of one of Kafka's CLI
//! tools, it acts as that tool.
#![expect(clippy::disallowed_methods, reason = "the binary is the I/O layer")]

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::{CommandFactory as _, FromArgMatches as _};
use ottla_broker::cli::{self, Action, Cli};
use ottla_broker::config::{Config, RackFile, Sources};
use ottla_broker::memory::usable_memory_bytes;
use ottla_broker::signals::StopSignals;
use ottla_broker::storage::FormatArgs;
use ottla_broker::telemetry::loggers::Loggers;
use ottla_broker::telemetry::{SingleLine, initial_levels};
use ottla_broker::{admin, node, storage};
use ottla_common::clock;
use ottla_common::random_uuid;
use ottla_log::disk::StdDisk;
use tokio::runtime::Runtime;
use tracing::{error, info, warn};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, fmt, reload};

const VERSION: &str = ottla_version::with_commit!();
/// The limit of the blocking pool. Each kind of work has a lower limit of its own, so the threads that wait
/// for a stalled disk do not fill the pool. Threads start on demand and end when idle.
const BLOCKING_THREADS: usize = 2048;
/// Handlers need little stack space.
const THREAD_STACK_BYTES: usize = 512 * 1024;
/// The delay between attempts to start on a full disk.
const DISK_FULL_BACKOFF: Duration = Duration::from_secs(2);
/// How long startup waits for log directories that another process has locked. A process that is being killed
/// can take several seconds to exit.
const LOCK_TIMEOUT: Duration = Duration::from_secs(15);
const LOCK_RETRY_BACKOFF: Duration = Duration::from_millis(200);
const RACK_POLL_INTERVAL: Duration = Duration::from_millis(200);

fn main() -> ExitCode {
    if let Some(exit_code) = ottla_tools::run_as_called(VERSION) {
        return exit_code;
    }

    let matches = Cli::command().version(VERSION).get_matches();
    let args = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

    let result = match args.action(cli::environment(), cli::host_name()) {
        Action::Serve(sources) => serve(&sources),
        Action::Format(args, sources) => format(&args, &sources),
        Action::RandomUuid => random_uuid().context("random-uuid").map(|id| println!("{id}")),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla-broker: {}", format_error_chain(&error));
            ExitCode::FAILURE
        }
    }
}

/// Formats the error with its causes, skipping those that the message already contains.
fn format_error_chain(error: &anyhow::Error) -> String {
    let causes = error.chain().skip(1).map(ToString::to_string);
    causes.fold(error.to_string(), |message, cause| {
        if message.contains(&cause) { message } else { format!("{message}: {cause}") }
    })
}

fn format(args: &FormatArgs, sources: &Sources) -> anyhow::Result<()> {
    let loaded = cli::load(sources)?;
    for warning in &loaded.warnings {
        eprintln!("ottla-broker: {warning}");
    }

    for line in storage::format::command(args, &loaded.config, &StdDisk, clock::now())? {
        println!("{line}");
    }
    Ok(())
}

fn serve(sources: &Sources) -> anyhow::Result<()> {
    ottla_allocator::limit_retained_memory(workers(), usable_memory_bytes()).context("threads")?;

    let loggers = start_logging();
    let loaded = cli::load(sources)?;
    for warning in &loaded.warnings {
        warn!("{warning}");
    }

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .worker_threads(workers())
        .thread_name("broker")
        .thread_stack_size(THREAD_STACK_BYTES)
        .max_blocking_threads(BLOCKING_THREADS)
        .build()
        .context("threads")?;

    let result = run(&runtime, loaded.config, sources, loggers);
    runtime.shutdown_background();
    result
}

/// The number of worker threads. With at least two, one can append while the other stays free.
fn workers() -> usize {
    let configured = std::env::var("TOKIO_WORKER_THREADS").ok().and_then(|count| count.parse().ok());
    configured
        .filter(|count| *count > 0)
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(2, |cores| cores.get().max(2)))
}

/// Serves until a signal asks the process to stop, or until the node fails.
fn run(runtime: &Runtime, config: Config, sources: &Sources, loggers: Arc<Loggers>) -> anyhow::Result<()> {
    runtime.block_on(async {
        let mut signals = StopSignals::new().context("signals")?;
        let started = async { start(with_rack_from_file(config, sources).await?, loggers).await };
        let node = tokio::select! {
            node = started => node?,
            () = signals.received() => return Ok(()),
        };

        let failed = tokio::select! {
            () = signals.received() => false,
            () = node.failed() => true,
        };
        node.stop().await;

        if failed {
            error!("stopped after a failure; see the preceding errors for the cause");
            anyhow::bail!("the node stopped after a fatal error; see the log for the cause");
        }
        info!("bye");
        Ok(())
    })
}

/// Gives a broker without a rack the one in its [`RackFile`], if it has such a file.
async fn with_rack_from_file(config: Config, sources: &Sources) -> anyhow::Result<Config> {
    let Some(file) = RackFile::from_environment(&sources.environment).filter(|_| config.rack.is_none())
    else {
        return Ok(config);
    };

    let path = file.path.display();
    info!(%path, host = file.host, "waiting up to {:?} for the rack of this host", RackFile::TIMEOUT);
    let http = config.http_address(config.authorizer.is_some());
    let rack = tokio::select! {
        biased;
        rack = poll_rack(&file) => rack,
        () = admin::serve_not_ready(http.as_ref(), RackFile::TIMEOUT) => None,
    };
    let Some(rack) = rack else {
        warn!(
            %path, host = file.host,
            "starting without a rack, because the file has none for this host; see status.warnings of the \
             KafkaCluster"
        );
        return Ok(config);
    };

    let mut sources = sources.clone();
    sources.overrides.push(("broker.rack".to_owned(), rack));
    Ok(cli::load(&sources)?.config)
}

/// Waits until the file names this host, and returns its rack.
async fn poll_rack(file: &RackFile) -> Option<String> {
    loop {
        let text = std::fs::read_to_string(&file.path).unwrap_or_default();
        if let Some(line) = file.find(&text) {
            return line.rack.map(str::to_owned);
        }
        tokio::time::sleep(RACK_POLL_INTERVAL).await;
    }
}

/// A running node: a broker, possibly combined with a controller, or a dedicated controller.
enum Node {
    Broker(node::Node),
    Controller(node::ControllerNode),
}

impl Node {
    async fn failed(&self) {
        match self {
            Self::Broker(node) => node.failed().await,
            Self::Controller(node) => node.failed().await,
        }
    }

    async fn stop(self) {
        match self {
            Self::Broker(node) => node.stop().await,
            Self::Controller(node) => node.stop().await,
        }
    }
}

/// Starts a node. On a full disk it waits for space, because a restart would not help. It waits up to
/// [`LOCK_TIMEOUT`] for log directories that another process has locked, because that process may be about to
/// exit.
async fn start(config: Config, loggers: Arc<Loggers>) -> anyhow::Result<Node> {
    let mut locked_since = None;
    loop {
        let config = config.clone();
        let loggers = Arc::clone(&loggers);
        let http = config.http_address(config.authorizer.is_some());
        let is_broker = config.roles.broker;
        let started = if is_broker {
            node::start_with_loggers(config, loggers).await.map(Node::Broker)
        } else {
            node::start_controller(config, loggers).await.map(Node::Controller)
        };

        match started {
            Err(error) if error.is_no_space() => {
                error!(%error, "not enough disk space to start; retrying. Free space or expand the disk");
                admin::serve_not_ready(http.as_ref(), DISK_FULL_BACKOFF).await;
            }
            Err(error) if error.is_locked() => {
                let since = *locked_since.get_or_insert_with(|| {
                    warn!(%error, "log directory is locked; waiting up to {LOCK_TIMEOUT:?} for the other process to exit");
                    Instant::now()
                });
                if since.elapsed() > LOCK_TIMEOUT {
                    return Err(error.into());
                }
                tokio::time::sleep(LOCK_RETRY_BACKOFF).await;
            }
            started => return Ok(started?),
        }
    }
}

/// Logs to standard output, as JSON with `OTTLA_LOG_FORMAT=json`. `OTTLA_LOG` sets the initial levels in the
/// syntax of `RUST_LOG`: a level, or `target=level`, separated by commas.
fn start_logging() -> Arc<Loggers> {
    let directives = std::env::var("OTTLA_LOG").unwrap_or_default();
    let (configured, ignored) = initial_levels::parse(&directives);
    let configured = initial_levels::with_fixed_audit_level(configured);
    let initial = Loggers::new(&configured, Box::new(|_| ())).targets();
    let (filter, handle) = reload::Layer::new(initial);

    let json = std::env::var("OTTLA_LOG_FORMAT").is_ok_and(|format| format == "json");
    let plain =
        fmt::layer().with_ansi(std::io::stdout().is_terminal()).with_writer(|| SingleLine(std::io::stdout()));
    let lines = if json { fmt::layer().json().boxed() } else { plain.boxed() };
    tracing_subscriber::registry().with(filter).with(lines).init();

    for entry in ignored {
        // Printed directly, because the valid entries could filter out a log event.
        eprintln!(
            "ottla-broker: ignoring {entry:?} in OTTLA_LOG: expected LEVEL or LOGGER=LEVEL, where LEVEL is \
             trace, debug, info, warn, error or off"
        );
    }

    let apply = move |targets| {
        if let Err(error) = handle.reload(targets) {
            warn!(%error, "failed to change log levels; the previous levels stay in effect");
        }
    };
    Arc::new(Loggers::new(&configured, Box::new(apply)))
}
