//! Divides the process's file descriptor limit between logs and other uses.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

/// Raises the soft descriptor limit to the hard limit, as the JVM does for Kafka. Returns the number of log
/// files that may stay open: three quarters of the limit. The rest is for connections and short-lived files.
pub fn log_files() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    if limit != raised {
        match setrlimit(Resource::Nofile, raised) {
            Ok(()) => limit = raised,
            Err(error) => {
                warn!(
                    %error,
                    "failed to raise the open file limit; continuing with the current limit (ulimit -n)"
                );
            }
        }
    }

    log_share(limit.current)
}

/// The limit on open temporary files for slow requests: a quarter of the descriptors not reserved for logs.
pub fn spool_files() -> usize {
    (log_share(getrlimit(Resource::Nofile).current) / 12).max(1)
}

fn log_share(limit: Option<u64>) -> usize {
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    (limit / 4).saturating_mul(3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_get_three_quarters_of_the_limit() {
        assert_eq!((log_share(Some(20_000)), log_share(Some(1024)), log_share(Some(0))), (15_000, 768, 0));
        assert!(log_share(None) > 1 << 30);
        assert!(log_files() > 0);
    }
}
