//! Ctrl-C and `kill` end a producer or a consumer in order.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The tool was told to stop, and has. Holds its exit code, which is that of a JVM.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("interrupted")]
pub struct Interrupted(pub u8);

/// SIGINT and SIGTERM.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// From now on these signals do not end the process by themselves.
    pub fn catch() -> io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Runs a future until it ends or a signal comes.
    pub async fn unless<T>(&mut self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => Err(Interrupted(130).into()),
            _ = self.terminate.recv() => Err(Interrupted(143).into()),
            done = work => done,
        }
    }
}
