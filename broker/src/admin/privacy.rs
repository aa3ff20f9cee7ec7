//! Keeps the names of topics, groups and clients from other hosts, where the metrics port cannot be bound to
//! loopback: in a container, and after the authorizer was enabled without a restart.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;

use super::limited_listener::LimitedListener;

/// The labels whose values no client chooses. A series with any other label is withheld, so that a new label
/// is private until it is listed here.
const PUBLIC_LABELS: [&str; 14] = [
    "address",
    "answer",
    "clientId",
    "current_state",
    "id",
    "kind",
    "le",
    "listener",
    "locality",
    "logDirectory",
    "quantile",
    "request",
    "result",
    "version",
];

/// Where an HTTP request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// It was sent to `127.0.0.1` or `::1`.
    Local,
    Remote,
}

impl Connected<IncomingStream<'_, LimitedListener>> for Origin {
    /// Goes by the destination, because a proxy for remote clients can have a loopback address as its source.
    fn connect_info(stream: IncomingStream<'_, LimitedListener>) -> Self {
        let loopback = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
        let destination = stream.io().socket.local_addr().map(|address| address.ip().to_canonical());
        if destination.is_ok_and(|address| loopback.contains(&address)) { Self::Local } else { Self::Remote }
    }
}

/// Removes the series that have a private label from metrics in the OpenMetrics text format.
pub(super) fn without_names(metrics: &str) -> String {
    metrics.split_inclusive('\n').filter(|line| line.starts_with('#') || is_public(line)).collect()
}

fn is_public(series: &str) -> bool {
    let Some((_, labels)) = series.split_once('{') else { return true };
    let has_public_name =
        |label: &str| label.split_once('=').is_some_and(|(name, _)| PUBLIC_LABELS.contains(&name));
    // A value that contains the separator can only make a series look private.
    labels.starts_with('}') || labels.split("\",").all(has_public_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_series_without_names_are_kept() {
        let public = "# TYPE a counter\na_total 1\nb{} 2\nc{request=\"Fetch\",quantile=\"0.5\"} 3\n";
        let private = "a_total{topic=\"t\"} 1\nd{listener=\"A\",consumergroup=\"g\"} 4\n\
                       e{client_id=\"x\\\",id=\\\"1\"} 5\nf{new_label=\"x\"} 6\n";
        assert_eq!(without_names(&format!("{public}{private}# EOF\n")), format!("{public}# EOF\n"));
    }
}
