//! Matches a client against the subscriptions, to find the metrics that it must push.

use std::collections::BTreeSet;

use ottla_config::Subscription;
use ottla_wire::Uuid;
use twox_hash::XxHash3_64;

/// Stands for all metrics.
const ALL: &str = "*";

/// The client attributes that subscriptions can match.
#[derive(Debug)]
pub struct Client<'a> {
    /// The broker-assigned instance ID.
    pub instance: Uuid,
    /// Its `client.id`.
    pub id: &'a str,
    /// Name and version of its library.
    pub software: (&'a str, &'a str),
    /// The client's address.
    pub source: std::net::SocketAddr,
}

impl Client<'_> {
    /// The attributes, in the order of [`Subscription::SELECTORS`].
    fn attributes(&self) -> [String; 6] {
        let (name, version) = self.software;
        let address = self.source.ip().to_string();
        let port = self.source.port().to_string();
        [self.instance.to_string(), self.id.into(), name.into(), version.into(), address, port]
    }
}

/// The merged result of all subscriptions that match one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientSubscription {
    /// The client's instance ID.
    pub instance: Uuid,
    /// Metric name prefixes, or `*` alone.
    pub prefixes: BTreeSet<String>,
    /// The time between two pushes.
    pub interval_ms: i32,
}

impl ClientSubscription {
    pub(super) fn for_client(subscriptions: &[Subscription], client: &Client<'_>) -> Self {
        let attributes = client.attributes();
        let matching: Vec<_> = subscriptions.iter().filter(|entry| entry.matches(&attributes)).collect();

        let mut prefixes: BTreeSet<_> =
            matching.iter().flat_map(|entry| entry.prefixes.iter().cloned()).collect();
        if prefixes.contains(ALL) {
            prefixes.retain(|prefix| prefix == ALL);
        }

        let interval_ms =
            matching.iter().map(|entry| entry.interval_ms).fold(Subscription::DEFAULT_INTERVAL_MS, i32::min);
        Self { instance: client.instance, prefixes, interval_ms }
    }

    /// The subscription ID. Every Ottla broker computes the same value.
    pub fn id(&self) -> i32 {
        let text = format!("{} {} {:?}", self.instance, self.interval_ms, self.prefixes);
        let [first, second, third, fourth, ..] = XxHash3_64::oneshot(text.as_bytes()).to_be_bytes();
        i32::from_be_bytes([first, second, third, fourth])
    }

    /// Whether the subscription covers a metric.
    pub fn includes(&self, name: &str) -> bool {
        self.prefixes.iter().any(|prefix| prefix == ALL || name.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ottla_config::SubscriptionError;

    use super::*;

    fn read(configs: &[(&str, &str)]) -> Result<Subscription, SubscriptionError> {
        Subscription::read(&configs.iter().copied().collect::<BTreeMap<_, _>>())
    }

    fn merged_for(subscriptions: &[Subscription], id: &str) -> (Vec<String>, i32) {
        let source = ([10, 1, 2, 3], 4567).into();
        let client = Client { instance: Uuid::from_bytes([9; 16]), id, software: ("lib", "1.2"), source };
        let merged = ClientSubscription::for_client(subscriptions, &client);
        (merged.prefixes.into_iter().collect(), merged.interval_ms)
    }

    #[test]
    fn merges_metrics_and_uses_the_shortest_interval_of_matching_subscriptions() {
        let all = [
            read(&[("metrics", "a,b"), ("interval.ms", "9000"), ("match", "client_id=till-.*")]).unwrap(),
            read(&[("metrics", "b,c"), ("interval.ms", "700"), ("match", "client_id = .*-7")]).unwrap(),
            read(&[("metrics", "d,*"), ("match", "client_id=all,client_software_version=1\\..")]).unwrap(),
        ];

        assert_eq!(merged_for(&all, "till-7"), (vec!["a".into(), "b".into(), "c".into()], 700));
        assert_eq!(merged_for(&all, "till-77"), (vec!["a".into(), "b".into()], 9000));
        assert_eq!(merged_for(&all, "all"), (vec!["*".into()], 300_000));
        assert_eq!(merged_for(&all, "a till-1"), (vec![], 300_000));
    }

    #[test]
    fn each_selector_matches_only_its_own_attribute() {
        let attributes = ["CQkJCQkJCQkJCQkJCQkJCQ", "till", "lib", "1.2", "10.1.2.3", "4567"];
        for (index, selector) in Subscription::SELECTORS.iter().enumerate() {
            for (other, attribute) in attributes.iter().enumerate() {
                let subscription =
                    read(&[("metrics", "a"), ("match", &format!("{selector}={attribute}"))]).unwrap();
                assert_eq!(
                    merged_for(&[subscription], "till").0.is_empty(),
                    index != other,
                    "{selector}={attribute}"
                );
            }
        }
    }
}
