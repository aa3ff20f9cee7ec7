//! Spawns a client process, sends it commands and collects its events.

pub(super) mod jobs;
pub(super) mod librdkafka;
pub(super) mod protocol;

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, bail};
use parking_lot::{Mutex, MutexGuard};

use self::protocol::{ClientEvent, ClientJob};
use super::case::ClientLibrary;
use super::machine::execute;
use super::tally::ClientStats;
use crate::compare::child_command;

/// Builds the command line for each client library.
pub(super) struct ClientLauncher {
    class_path: String,
}

impl ClientLauncher {
    /// Compiles the Java client into `directory`.
    pub fn compile(jars: &Path, directory: &Path) -> anyhow::Result<Self> {
        let source = directory.join("ParityClient.java");
        std::fs::write(&source, include_str!("ParityClient.java"))?;

        let class_path = format!("{}/*:{}", jars.display(), directory.display());
        execute(Command::new("javac").args(["-proc:none", "-cp", &class_path]).arg(source))?;
        Ok(Self { class_path })
    }

    fn command(&self, library: ClientLibrary) -> anyhow::Result<Vec<String>> {
        Ok(match library {
            ClientLibrary::Java => {
                ["java", "-Xmx2G", "-XX:+UseSerialGC", "-cp", &self.class_path, "ParityClient"]
                    .map(str::to_owned)
                    .into()
            }
            ClientLibrary::Librdkafka => {
                vec![std::env::current_exe()?.display().to_string(), "parity-client".to_owned()]
            }
        })
    }
}

/// Killed on drop.
pub(super) struct ClientProcess {
    child: Child,
    log: PathBuf,
    producers: u32,
    stats: Arc<Mutex<ClientStats>>,
}

impl ClientProcess {
    pub fn start(
        launcher: &ClientLauncher,
        library: ClientLibrary,
        job: ClientJob,
        logs: &Path,
    ) -> anyhow::Result<Self> {
        let log = logs.join(format!("{}.log", job.topic));
        let mut child = child_command(&launcher.command(library)?, None)?
            .arg(serde_json::to_string(&job)?)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log)?)
            .spawn()?;

        let producers = job.producers;
        let stats = Arc::new(Mutex::new(ClientStats::new(job)));
        let events = child.stdout.take().context("the client has no output")?;
        let shared = Arc::clone(&stats);
        std::thread::spawn(move || collect(events, &shared));

        Ok(Self { child, log, producers, stats })
    }

    pub fn stats(&self) -> MutexGuard<'_, ClientStats> {
        self.stats.lock()
    }

    /// Starts to send `rate` records per second, until [`Self::stop`].
    pub fn produce_at(&mut self, rate: f64) -> anyhow::Result<()> {
        self.start_command(&format!("produce {:.0} {}", self.interval_ns(rate), u32::MAX))
    }

    /// Starts to send `rate * seconds` records on a fixed schedule. All are sent, even if that takes longer.
    pub fn produce_for(&mut self, seconds: u8, rate: f64) -> anyhow::Result<()> {
        let interval_ns = self.interval_ns(rate);
        let count = (f64::from(seconds) * 1e9 / interval_ns).ceil();
        self.start_command(&format!("produce {interval_ns:.0} {count:.0}"))
    }

    fn interval_ns(&self, rate: f64) -> f64 {
        1e9 * f64::from(self.producers) / rate.max(0.1)
    }

    /// Starts to send as fast as possible, until `records` are sent or [`Self::stop`].
    pub fn produce_unthrottled(&mut self, records: u32) -> anyhow::Result<()> {
        self.start_command(&format!("produce 0 {}", records.div_ceil(self.producers)))
    }

    pub fn stop(&mut self) -> anyhow::Result<()> {
        self.send("stop")
    }

    pub fn read_topic(&mut self) -> anyhow::Result<()> {
        self.start_command("read")
    }

    pub fn check_running(&mut self) -> anyhow::Result<()> {
        match self.child.try_wait()? {
            Some(status) => bail!("a client ended with {status}; see {}", self.log.display()),
            None => Ok(()),
        }
    }

    fn start_command(&mut self, command: &str) -> anyhow::Result<()> {
        self.stats().is_done = false;
        self.send(command)
    }

    fn send(&mut self, command: &str) -> anyhow::Result<()> {
        self.check_running()?;
        Ok(writeln!(self.child.stdin.as_mut().context("the client has no input")?, "{command}")?)
    }
}

impl Drop for ClientProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn collect(events: ChildStdout, stats: &Mutex<ClientStats>) {
    for line in BufReader::with_capacity(1 << 16, events).lines().map_while(Result::ok) {
        let event = ClientEvent::parse(&line)
            .unwrap_or_else(|| ClientEvent::Error { operation: "output".to_owned(), message: line });
        stats.lock().apply(event, Instant::now());
    }
}
