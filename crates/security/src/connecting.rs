//! Opens connections to other nodes. The callers retry silently, so TLS and SASL failures are logged here.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use ottla_client::{CallError, Connection, ConnectionOptions};
use parking_lot::Mutex;

/// The minimum interval between warnings about one address.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// Closed connections are logged only if they persist for this long, because a node restart also causes them.
const RESTART_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// When the next warning is due, for each address whose handshakes are failing.
static NEXT_WARNING_AT: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// [`Connection::open`], with a warning if the other node can be reached but the handshake fails.
///
/// # Errors
/// See [`Connection::open`].
pub async fn connect_to_node(address: &str, options: ConnectionOptions) -> Result<Connection, CallError> {
    let result = Connection::open(address, options).await;

    let mut warnings_due = NEXT_WARNING_AT.lock();
    let now = Instant::now();
    let Some((error, delay)) = result.as_ref().err().and_then(|error| Some((error, warning_delay(error)?)))
    else {
        warnings_due.remove(address);
        return result;
    };

    let due = warnings_due.entry(address.to_owned()).or_insert(now + delay);
    if *due <= now {
        *due = now + WARNING_INTERVAL;
        tracing::warn!(address, %error, "handshake with another node failed: check that the TLS and SASL settings of both nodes match");
    }
    result
}

fn warning_delay(error: &CallError) -> Option<Duration> {
    match error {
        CallError::Io { source, .. } => match source.kind() {
            ErrorKind::InvalidData | ErrorKind::Other => Some(Duration::ZERO),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                Some(RESTART_GRACE_PERIOD)
            }
            _ => None,
        },
        CallError::Deadline(_) => None,
        _ => Some(Duration::ZERO),
    }
}
