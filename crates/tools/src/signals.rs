//! Graceful shutdown of producers, consumers and offset resets on SIGINT and SIGTERM.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The tool was stopped by a signal. Contains the exit code that a JVM would return.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("interrupted")]
pub struct Interrupted(pub u8);

/// SIGINT and SIGTERM.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the handlers, so that the signals no longer terminate the process.
    pub fn catch() -> io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Runs a future until it completes or a signal arrives.
    pub async fn interruptible<T>(
        &mut self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => Err(Interrupted(130).into()),
            _ = self.terminate.recv() => Err(Interrupted(143).into()),
            done = work => done,
        }
    }
}
