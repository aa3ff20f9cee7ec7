//! Decides whether all brokers see the same object store, so that they may delete uploaded local segments.
//!
//! The *probe* is a recent ownership claim in the store. Each broker reads it, and publishes a
//! [`StoreReport`] in the claims topic. A broker that has read it replaces it with a newer claim, so a copy
//! of the store soon fails the check.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A report is repeated after this many probes, long before the topic's retention deletes it.
const REFRESH_GENERATIONS: u64 = 1000;

/// The object that every broker must be able to read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreProbe {
    /// The first probe of each generation in the topic counts.
    pub generation: u64,
    /// A random ID. A probe keeps it if its writer has read the previous probe.
    pub store_id: String,
    /// The claim's sequence number.
    pub claim: u64,
    /// The claim's nonce.
    pub nonce: String,
    /// Whether the store is in use and was proven once, so that a broker that is down or new blocks nothing.
    pub is_proven: bool,
    /// The brokers that send no report, but have uploaded a segment to this store.
    pub uploaders: BTreeSet<i32>,
}

/// One broker's result of reading a probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreReport {
    /// The broker's ID.
    pub broker_id: i32,
    /// Its epoch. After a restart it may have another store.
    pub broker_epoch: i64,
    /// Whether its store has the probe.
    pub has_probe: bool,
    /// The probe.
    pub probe: StoreProbe,
}

/// A broker in the cluster metadata.
#[derive(Debug, Clone, Copy)]
pub struct RegisteredBroker {
    /// Its ID.
    pub id: i32,
    /// Its epoch, unless it is fenced.
    pub live_epoch: Option<i64>,
}

/// Why local segments must be kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unproven {
    /// No broker has published a probe.
    #[error("no broker has checked the object store yet")]
    NoProbe,
    /// A running broker has not found the probe.
    #[error("broker {0} sees another object store: correct its endpoint or its mount, or stop it")]
    OtherStore(i32),
    /// The store is new, and a broker has not read the probe.
    #[error(
        "broker {0} has not proven that it sees the same object store: start it with this release and with \
         access to the store, or unregister it"
    )]
    NoReport(i32),
}

/// The state that results from all reports.
#[derive(Debug, Default)]
pub struct StoreReports {
    probe: Option<StoreProbe>,
    by_broker: BTreeMap<i32, StoreReport>,
}

impl StoreReport {
    /// Decodes a value of the claims topic. `None` for any other value, such as a nonce.
    pub fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    /// Encodes a value of the claims topic.
    pub fn encode(&self) -> Bytes {
        serde_json::json!(self).to_string().into()
    }
}

impl StoreReports {
    /// Applies the next report in the topic.
    pub fn apply(&mut self, report: StoreReport) {
        let is_newer = self.probe.as_ref().is_none_or(|probe| report.probe.generation > probe.generation);
        if report.has_probe && is_newer {
            self.probe = Some(report.probe.clone());
        }
        self.by_broker.insert(report.broker_id, report);
    }

    /// The probe in effect.
    pub fn probe(&self) -> Option<&StoreProbe> {
        self.probe.as_ref()
    }

    /// A broker's last report, if it is about the store of the probe in effect.
    pub fn report_of(&self, broker_id: i32) -> Option<&StoreReport> {
        let store_id = &self.probe.as_ref()?.store_id;
        self.by_broker.get(&broker_id).filter(|report| report.probe.store_id == *store_id)
    }

    /// Whether publishing `report` would add nothing.
    pub fn contains(&self, report: &StoreReport) -> bool {
        let is_equivalent = |last: &StoreReport| {
            (last.broker_epoch, last.has_probe) == (report.broker_epoch, report.has_probe)
                && report.probe.generation.saturating_sub(last.probe.generation) < REFRESH_GENERATIONS
        };
        self.probe.as_ref() == Some(&report.probe)
            && self.report_of(report.broker_id).is_some_and(is_equivalent)
    }

    /// The first of the running `brokers` that has reported this result since it started.
    pub fn find_live(&self, brokers: &[RegisteredBroker], has_probe: bool) -> Option<i32> {
        let has_reported = |broker: &&RegisteredBroker| {
            self.report_of(broker.id).is_some_and(|report| {
                report.has_probe == has_probe && Some(report.broker_epoch) == broker.live_epoch
            })
        };
        brokers.iter().find(has_reported).map(|broker| broker.id)
    }

    /// Checks that uploaded segments may be deleted from the disks.
    ///
    /// # Errors
    /// The `brokers` may not all see the same store.
    pub fn check(&self, brokers: &[RegisteredBroker]) -> Result<(), Unproven> {
        let probe = self.probe.as_ref().ok_or(Unproven::NoProbe)?;
        if let Some(id) = self.find_live(brokers, false) {
            return Err(Unproven::OtherStore(id));
        }

        let sees_store =
            |id: i32| self.report_of(id).map_or(probe.uploaders.contains(&id), |it| it.has_probe);
        match brokers.iter().find(|broker| !probe.is_proven && !sees_store(broker.id)) {
            Some(broker) => Err(Unproven::NoReport(broker.id)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: i64 = 7;
    const BOTH_UP: [RegisteredBroker; 2] = [broker(1, Some(EPOCH)), broker(2, Some(EPOCH))];
    const SECOND_DOWN: [RegisteredBroker; 2] = [broker(1, Some(EPOCH)), broker(2, None)];

    const fn broker(id: i32, live_epoch: Option<i64>) -> RegisteredBroker {
        RegisteredBroker { id, live_epoch }
    }

    fn probe(generation: u64, store_id: &str) -> StoreProbe {
        StoreProbe { generation, store_id: store_id.to_owned(), ..StoreProbe::default() }
    }

    fn report(broker_id: i32, has_probe: bool, probe: StoreProbe) -> StoreReport {
        StoreReport { broker_id, broker_epoch: EPOCH, has_probe, probe }
    }

    fn state_of(reports: impl IntoIterator<Item = StoreReport>) -> StoreReports {
        let mut state = StoreReports::default();
        reports.into_iter().for_each(|report| state.apply(report));
        state
    }

    #[test]
    fn a_new_store_needs_every_broker_and_remembers_one_that_is_down() {
        assert_eq!(state_of([]).check(&BOTH_UP), Err(Unproven::NoProbe));

        let mut state = state_of([report(1, true, probe(1, "a"))]);
        assert_eq!(state.check(&SECOND_DOWN), Err(Unproven::NoReport(2)));

        state.apply(report(2, true, probe(1, "a")));
        state.apply(report(1, true, probe(2, "a")));
        assert_eq!(state.check(&SECOND_DOWN), Ok(()));

        state.apply(report(1, true, probe(3, "b")));
        assert_eq!(state.check(&SECOND_DOWN), Err(Unproven::NoReport(2)));
    }

    #[test]
    fn of_two_concurrent_probes_only_the_first_counts() {
        let state = state_of([report(1, true, probe(1, "a")), report(2, true, probe(1, "b"))]);

        assert_eq!(state.probe(), Some(&probe(1, "a")));
        assert_eq!(state.check(&BOTH_UP), Err(Unproven::NoReport(2)));
    }

    #[test]
    fn a_broker_with_another_store_blocks_a_proven_store_only_while_it_runs() {
        for (is_proven, when_down) in [(true, Ok(())), (false, Err(Unproven::NoReport(2)))] {
            let probe = StoreProbe { is_proven, ..probe(1, "a") };
            let state = state_of([report(1, true, probe.clone()), report(2, false, probe)]);

            assert_eq!(state.check(&BOTH_UP), Err(Unproven::OtherStore(2)));
            assert_eq!(state.check(&SECOND_DOWN), when_down);
        }
    }

    #[test]
    fn an_upload_proves_a_broker_that_sends_no_report() {
        let state = state_of([report(1, true, StoreProbe { uploaders: [2].into(), ..probe(1, "a") })]);
        assert_eq!(state.check(&BOTH_UP), Ok(()));
    }

    #[test]
    fn a_report_is_repeated_after_a_restart_and_before_it_expires() {
        for (generation, broker_epoch, is_known) in
            [(1000, EPOCH, true), (1000, EPOCH + 1, false), (1001, EPOCH, false)]
        {
            let state = state_of([report(2, true, probe(1, "a")), report(1, true, probe(generation, "a"))]);
            let next = StoreReport { broker_epoch, ..report(2, true, probe(generation, "a")) };
            assert_eq!(state.contains(&next), is_known);
        }
    }

    #[test]
    fn the_stored_form_is_stable() {
        let stored = r#"{"brokerId":1,"brokerEpoch":7,"hasProbe":true,"probe":{"generation":2,"storeId":"a",
            "claim":3,"nonce":"n","isProven":true,"uploaders":[4],"later":0}}"#;
        let probe = StoreProbe {
            claim: 3,
            nonce: "n".to_owned(),
            is_proven: true,
            uploaders: [4].into(),
            ..probe(2, "a")
        };
        let report = report(1, true, probe);

        assert_eq!(StoreReport::decode(stored.as_bytes()).as_ref(), Some(&report));
        assert_eq!(StoreReport::decode(&report.encode()), Some(report));
    }
}
