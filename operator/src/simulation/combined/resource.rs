//! The tenants, topics and users in the combined test scenarios.

use crate::simulation::{
    api::{Key, TENANTS, TOPICS, USERS},
    manifests::NAMESPACE,
};
use Resource::*;
use serde::{Deserialize, Serialize};

/// A tenant is named after its namespace. The `*Copy` resources and tenant `ads` are accidental duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Resource {
    Red,
    Blue,
    /// Has the prefix of [`Red`].
    Ads,
    Ledger,
    Orders,
    RedA,
    RedB,
    BlueA,
    LedgerCopy,
    RedACopy,
    AdsTopic,
    Ada,
    Bob,
    RedApp,
    /// Authenticates with a certificate.
    RedJob,
    /// Does not exist at first.
    RedNew,
    /// Asks to read [`RedA`].
    BlueReader,
    AdaCopy,
    AdsUser,
}

/// The KafkaTopic that must own each topic.
pub const TOPIC_OWNERS: [Resource; 5] = [Ledger, Orders, RedA, RedB, BlueA];
/// One resource for each principal.
pub const PRINCIPALS: [Resource; 7] = [Ada, Bob, RedApp, RedJob, RedNew, BlueReader, AdsUser];

impl Resource {
    pub fn all() -> impl Iterator<Item = Self> {
        let others = [Red, Blue, Ads, LedgerCopy, RedACopy, AdsTopic, AdaCopy];
        others.into_iter().chain(TOPIC_OWNERS).chain(PRINCIPALS)
    }

    pub fn kind(self) -> &'static str {
        match self {
            Red | Blue | Ads => TENANTS,
            Ledger | Orders | RedA | RedB | BlueA | LedgerCopy | RedACopy | AdsTopic => TOPICS,
            Ada | Bob | RedApp | RedJob | RedNew | BlueReader | AdaCopy | AdsUser => USERS,
        }
    }

    /// A copy sorts before its original, so that it would win a tie.
    pub fn name(self) -> &'static str {
        match self {
            Red => "red",
            Blue => "blue",
            Ads => "ads",
            Ledger => "ledger",
            Orders => "orders",
            RedA | AdsTopic => "red.a",
            RedB => "red.b",
            BlueA => "blue.a",
            LedgerCopy | RedACopy => "clicks",
            Ada => "ada",
            Bob => "bob",
            RedApp => "red.app",
            RedJob => "red.job",
            RedNew => "red.new",
            BlueReader => "blue.reader",
            AdaCopy => "abe",
            AdsUser => "red.ads",
        }
    }

    /// The tenant whose namespace has the resource. `None` for the cluster's namespace.
    pub fn tenant(self) -> Option<Self> {
        match self {
            RedA | RedB | RedACopy | RedApp | RedJob | RedNew => Some(Red),
            BlueA | BlueReader => Some(Blue),
            AdsTopic | AdsUser => Some(Ads),
            _ => None,
        }
    }

    /// The resource whose prefix, topic name or user name this one repeats.
    pub fn original(self) -> Option<Self> {
        match self {
            Ads => Some(Red),
            LedgerCopy => Some(Ledger),
            RedACopy => Some(RedA),
            AdaCopy => Some(Ada),
            _ => None,
        }
    }

    /// Whether this is a duplicate, or belongs to the duplicate tenant. It must never take effect.
    pub fn is_duplicate(self) -> bool {
        self.original().is_some() || self.tenant() == Some(Ads)
    }

    pub fn key(self) -> Key {
        Key::new(self.kind(), self.tenant().map_or(NAMESPACE, Self::name), self.name())
    }

    pub fn principal(self) -> String {
        format!("User:{}{}", if self == RedJob { "CN=" } else { "" }, self.name())
    }
}
