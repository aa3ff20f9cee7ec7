//! The training mix of profile-guided optimization (PGO). The compiler optimizes code that the mix never runs
//! for size, so the mix covers the paths that move records.
//!
//! Each load has a fixed number of records, so that its share of the profile depends little on the machine.
//! No load is one that `production` measures.

mod clients;
mod librdkafka;
mod mix;
mod nodes;
mod payload;
mod storage;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::value_parser;

use self::clients::Clients;
use self::mix::{MIX, TrainingLoad};
use self::nodes::TrainingNodes;
use super::scratch::{ScratchDir, TlsIdentity};
use super::store::join;

/// The time limit of a client. It is generous, because an instrumented broker is slow.
const TIMEOUT: Duration = Duration::from_secs(300);
const QUICK_DIVISOR: u32 = 20;
/// How long the load runs before a node stops, and while it is down.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Path of ottla-broker, which is also a client (default: in the same directory as this binary)
    #[arg(long, value_name = "FILE")]
    ottla: Option<PathBuf>,
    /// Directory for the raw profiles of an instrumented broker. Fails unless every node writes its profile
    #[arg(long, value_name = "DIR")]
    profiles: Option<PathBuf>,
    /// Send a twentieth of most loads, as a smoke test
    #[arg(long)]
    quick: bool,
    /// First of nine ports on 127.0.0.1
    #[arg(long, default_value_t = 23_100, value_parser = value_parser!(u16).range(1..=65_527))]
    port: u16,
    /// Directory for the nodes' data
    #[arg(long, default_value = "target/bench-data")]
    disk: PathBuf,
}

/// Runs the mix on a cluster with mTLS, ACLs and a backup, and again on a plaintext cluster.
///
/// # Errors
///
/// Fails if a client misses a record, or if a node exits without its profile.
pub fn run(options: &Options) -> anyhow::Result<()> {
    for (name, is_secured) in [("mTLS", true), ("plaintext", false)] {
        eprintln!("training on a cluster with {name}");
        train_cluster(options, is_secured).context(name)?;
    }
    Ok(())
}

fn train_cluster(options: &Options, is_secured: bool) -> anyhow::Result<()> {
    let directory = ScratchDir::create(&options.disk, "training")?;
    let identity = is_secured.then(|| TlsIdentity::create(&directory)).transpose()?;
    let mut nodes = TrainingNodes::configure(options, &directory, identity.as_ref())?;
    let clients = Clients::create(&nodes, &directory, identity.as_ref())?;

    step("start", || nodes.start_all(&clients.target))?;
    if is_secured {
        step("ACLs", || clients.add_acls())?;
    }

    for load in &MIX {
        step(load.topic, || clients.run_on_new_topic(&options.scaled(load), &[]))?;
        nodes.scrape_metrics()?;
    }
    step("share group", || clients.read_with_share_group(&options.scaled(&mix::STEADY)))?;

    step("cold backlog", || storage::read_cold(&mut nodes, &clients, &options.scaled(&mix::BULK)))?;
    step("compaction", || storage::compact(&mut nodes, &clients))?;
    step("tiered storage", || storage::read_tiered(&mut nodes, &clients))?;

    // A shorter load would end before the node stops.
    step("restart", || restart_under_load(&mut nodes, &clients, &mix::RESTART))?;
    step("crash", || recover_from_crash(&mut nodes, &clients, &options.scaled(&mix::CRASH)))?;
    step("shutdown", || nodes.stop_all())
}

fn step(name: &'static str, run: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let start = Instant::now();
    run().context(name)?;
    eprintln!("  {name}: {:.1?}", start.elapsed());
    Ok(())
}

fn restart_under_load(
    nodes: &mut TrainingNodes,
    clients: &Clients,
    load: &TrainingLoad,
) -> anyhow::Result<()> {
    clients.create_topic(load, &[])?;

    std::thread::scope(|scope| {
        let running = scope.spawn(|| clients.run(load));
        std::thread::sleep(RESTART_PAUSE);
        nodes.stop_first()?;
        std::thread::sleep(RESTART_PAUSE);
        nodes.start_first(&clients.target)?;
        join(running)
    })
}

/// A killed process writes no profile. This node has just restarted, so little is lost.
fn recover_from_crash(
    nodes: &mut TrainingNodes,
    clients: &Clients,
    load: &TrainingLoad,
) -> anyhow::Result<()> {
    clients.run_on_new_topic(load, &[])?;
    nodes.kill_first()?;
    nodes.start_first(&clients.target)
}

impl Options {
    fn scaled(&self, load: &TrainingLoad) -> TrainingLoad {
        let divisor = if self.quick { QUICK_DIVISOR } else { 1 };
        TrainingLoad { records: load.records / divisor, ..*load }
    }
}
