//! The signals that stop the process: SIGTERM, SIGINT and SIGHUP, as in Kafka. A signal that was ignored at
//! startup, for example under `nohup`, stays ignored.

use std::io;

use futures::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals that the process listens for.
#[derive(Debug)]
pub struct StopSignals(Vec<Signal>);

impl StopSignals {
    /// Listens for the signals from now on.
    ///
    /// # Errors
    /// Installing a signal handler failed.
    pub fn new() -> io::Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let kinds = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()];
        let handled = kinds.into_iter().filter(|kind| !is_ignored(&status, kind.as_raw_value()));
        handled.map(signal).collect::<io::Result<_>>().map(Self)
    }

    /// Returns when one of the signals arrives.
    pub async fn received(&mut self) {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}

/// Whether `/proc/self/status` lists the signal as ignored. The first signal is the lowest bit of that mask.
fn is_ignored(status: &str, number: i32) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    number > 0 && mask >> (number - 1) & 1 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_ignored_signal_mask() {
        let status = "Name:\tottla-broker\nSigBlk:\t0000000000004000\nSigIgn:\t0000000000000003\n";
        let ignored: Vec<_> = (1..=15).filter(|number| is_ignored(status, *number)).collect();
        assert_eq!(ignored, [1, 2]);
        assert!(!is_ignored("", 1));
    }
}
