//! The topics of a simulated cluster.

use ottla_coordinators::placement::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use ottla_wire::Uuid;

use super::{ExtraTopic, Scenario, Settings};

/// The main topic, for which clients produce records and commit offsets.
pub(super) const TOPIC: &str = "t";
pub(super) const PARTITIONS: i32 = 3;
/// A topic that repeatedly grows from one replica to several.
pub(super) const GROWING_TOPIC: &str = "growing";
/// A compacted topic with unclean leader election, and therefore without a durability guarantee.
pub(super) const COMPACTED_TOPIC: &str = "keyed";
/// A topic that alternates between compaction and deletion.
pub(super) const CHANGING_TOPIC: &str = "changing";
/// The topic that transactions write to.
pub(super) const TXN_DATA_TOPIC: &str = "atomic";
pub(super) const TXN_DATA_PARTITIONS: i32 = 2;
/// A nonexistent topic that some transactions add, to model a topic deleted before they end.
pub(super) const DELETED_TOPIC: &str = "deleted";

/// A topic ID is one of these bytes, repeated 16 times.
const TOPIC_ID: u8 = 7;
const TXN_DATA_TOPIC_ID: u8 = 11;

const SHORT_RETENTION: &[(&str, &str)] = &[("retention.ms", "20000")];
/// Compacted like the real offsets topic, but never cleaned, so that its batches can be compared.
const INTERNAL_TOPIC_CONFIGS: &[(&str, &str)] =
    &[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "1")];
const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("segment.ms", "1500"),
    ("unclean.leader.election.enable", "true"),
];
const COMPACTED_AT_FIRST: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("segment.ms", "300"),
    ("retention.ms", "-1"),
];
const UNLIMITED_RETENTION: &[(&str, &str)] = &[("retention.ms", "-1")];
/// Removes transaction markers so quickly that a follower can miss them while it is down.
const AGGRESSIVE_COMPACTION: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("segment.ms", "300"),
    ("delete.retention.ms", "100"),
];

/// A topic to create.
#[derive(Clone, Copy)]
pub(super) struct TopicSpec {
    pub(super) name: &'static str,
    pub(super) partitions: i32,
    pub(super) replicas: i16,
    pub(super) configs: &'static [(&'static str, &'static str)],
    pub(super) id: [u8; 16],
}

/// The topics that a run with these settings needs.
pub(super) fn required_topics(settings: &Settings) -> Vec<TopicSpec> {
    let retention = if settings.has_retention { SHORT_RETENTION } else { &[] };
    let topic = |name, partitions, replicas, configs, id| TopicSpec {
        name,
        partitions,
        replicas,
        configs,
        id: [id; 16],
    };

    let mut topics = vec![
        topic(TOPIC, PARTITIONS, 3, retention, TOPIC_ID),
        topic(OFFSETS_TOPIC, 1, 3, INTERNAL_TOPIC_CONFIGS, 8),
    ];
    match settings.extra_topic {
        ExtraTopic::Nothing => {}
        ExtraTopic::Transactions => topics.extend([
            topic(
                TXN_DATA_TOPIC,
                TXN_DATA_PARTITIONS,
                3,
                if settings.cleans_markers { AGGRESSIVE_COMPACTION } else { UNLIMITED_RETENTION },
                TXN_DATA_TOPIC_ID,
            ),
            topic(TRANSACTIONS_TOPIC, 1, 3, INTERNAL_TOPIC_CONFIGS, 12),
        ]),
        ExtraTopic::Growing => topics.push(topic(GROWING_TOPIC, 1, 1, &[], 9)),
        ExtraTopic::Compacted => topics.push(topic(COMPACTED_TOPIC, 1, 2, COMPACTED, 10)),
        ExtraTopic::Changing => topics.push(topic(CHANGING_TOPIC, 1, 1, COMPACTED_AT_FIRST, 14)),
    }

    // This topic often has no leader, so restore points are often incomplete. Only half of the backup runs
    // have it: `delays_shutdown` is unrelated, and serves as the coin flip.
    if settings.scenario == Scenario::Backup && settings.delays_shutdown {
        topics.push(topic(COMPACTED_TOPIC, 1, 2, COMPACTED, 10));
    }
    if settings.scenario == Scenario::ShareAndStreams {
        topics.push(topic(SHARE_STATE_TOPIC, 1, 3, UNLIMITED_RETENTION, 13));
    }
    topics
}

/// The partitions of the main topic or the transactional topic, as topic ID and index.
pub(super) fn partitions_of(topic: &str) -> impl Iterator<Item = (Uuid, i32)> + use<> {
    let (id, count) =
        if topic == TOPIC { (TOPIC_ID, PARTITIONS) } else { (TXN_DATA_TOPIC_ID, TXN_DATA_PARTITIONS) };
    (0..count).map(move |partition| (Uuid::from_bytes([id; 16]), partition))
}
