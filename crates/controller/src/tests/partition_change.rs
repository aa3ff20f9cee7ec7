//! Compares partition changes with the results recorded from Apache Kafka.

use ottla_config::Config;
use ottla_quorum::image::{LeaderRecoveryState, MetadataImage, PartitionImage, TopicImage, directory_id};
use ottla_quorum::{MetadataRecord, features};
use ottla_wire::records::metadata::{
    FeatureLevelRecord, PartitionChangeRecord, RegisterBrokerRecord, TopicRecord,
};
use ottla_wire::{Str, Uuid};

use super::apply;
use crate::metadata::view::{ElectionConfig, MetadataView};
use crate::partitions::change::{Election, PartitionChange};

/// One case per line. See `kafka/README.md`.
const KAFKA_RESULTS: &str = include_str!("kafka/partition_changes.txt");

fn directory(id: i32) -> Uuid {
    let mut bytes = [0; 16];
    bytes[15] = u8::try_from(100 + id).expect("a small number");
    Uuid::from_bytes(bytes)
}

fn ids(text: &str) -> Vec<i32> {
    match text {
        "none" => Vec::new(),
        ids => ids.split(',').map(|id| id.parse().expect("an id")).collect(),
    }
}

fn parse_if_changed<T>(text: &str, parse: impl Fn(&str) -> T) -> Option<T> {
    (text != "same").then(|| parse(text))
}

struct Case<'a> {
    image: MetadataImage,
    topic: TopicImage,
    partition: PartitionImage,
    election_config: ElectionConfig,
    election: Election,
    change: Vec<&'a str>,
    record: Option<PartitionChangeRecord>,
}

fn case(line: &str) -> Case<'_> {
    let parts: Vec<Vec<&str>> = line.split('|').map(|part| part.split_whitespace().collect()).collect();
    let [cluster, before, change, expected] = parts.as_slice() else { panic!("{line}") };
    let number = |text: &str| text.parse::<i16>().expect("a number");

    let mut image = MetadataImage::empty("cluster".into());
    let feature = |name: &str, level: i16| FeatureLevelRecord {
        name: Str::from(name),
        feature_level: level,
        ..Default::default()
    };
    apply(&mut image, &[feature("metadata.version", number(cluster[0])).into()]);
    apply(&mut image, &[feature(features::ELIGIBLE_LEADER_REPLICAS, number(cluster[1])).into()]);

    let active = ids(cluster[4]);
    for id in 1..=6 {
        let record = RegisterBrokerRecord {
            broker_id: id,
            broker_epoch: 1,
            fenced: !active.contains(&id),
            log_dirs: vec![directory(id)],
            ..Default::default()
        };
        apply(&mut image, &[record.into()]);
    }

    let replicas = ids(before[0]);
    let migrating = number(cluster[0]) < 17;
    let directory_of = |id: &i32| if migrating { directory_id::MIGRATING } else { directory(*id) };
    let partition = PartitionImage {
        directories: replicas.iter().map(directory_of).collect(),
        adding_replicas: ids(before[1]),
        removing_replicas: ids(before[2]),
        isr: ids(before[3]),
        elr: ids(before[4]),
        last_known_elr: ids(before[5]),
        leader: before[6].parse().expect("an id"),
        leader_recovery_state: LeaderRecoveryState::from_value(before[7].parse().expect("0 or 1")),
        leader_epoch: 5,
        partition_epoch: 9,
        replicas,
    };

    let topic_id = Uuid::from_bytes([7; 16]);
    let record = (expected[0] != "nothing").then(|| PartitionChangeRecord {
        topic_id,
        partition_id: 3,
        leader: expected[0].parse().expect("an id"),
        isr: parse_if_changed(expected[1], ids),
        replicas: parse_if_changed(expected[2], ids),
        removing_replicas: parse_if_changed(expected[3], ids),
        adding_replicas: parse_if_changed(expected[4], ids),
        leader_recovery_state: expected[5].parse().expect("a state"),
        directories: parse_if_changed(expected[6], |text| ids(text).into_iter().map(directory).collect()),
        eligible_leader_replicas: parse_if_changed(expected[7], ids),
        last_known_elr: parse_if_changed(expected[8], ids),
        ..Default::default()
    });

    let min_isr = cluster[2].parse::<usize>().expect("a number").min(partition.replicas.len());
    let election = match cluster[3] {
        "PREFERRED" => Election::Preferred,
        "ONLINE" => Election::Online,
        _ => Election::Unclean,
    };
    let topic = TopicImage { id: topic_id, name: "t".into(), partitions: Default::default() };
    let election_config = ElectionConfig { min_isr, unclean: false };
    Case { image, topic, partition, election_config, election, change: change.clone(), record }
}

impl Case<'_> {
    fn actual_record(&self) -> Option<PartitionChangeRecord> {
        let config = Config::default_single_node();
        let view = MetadataView::new(&self.image, &config);
        let change = PartitionChange::new(&view, &self.topic, 3, &self.partition, self.election_config);
        let change = change.election(self.election);

        let broker_id = || self.change[1].parse().expect("an id");
        let change = match self.change[0] {
            "leave" => change.leaving(broker_id()),
            "unclean" => change.unclean_shutdown(broker_id()),
            "join" => change.joining(broker_id()),
            "isr" => change
                .isr(ids(self.change[1]))
                .recovery_state(LeaderRecoveryState::from_value(self.change[2].parse().expect("a state"))),
            "replicas" => change.replicas(ids(self.change[1]), ids(self.change[2]), ids(self.change[3])),
            "move" => change.directory(broker_id(), directory(self.change[2].parse().expect("a number"))),
            _ => change,
        };
        change.build()
    }
}

#[test]
fn builds_the_same_records_as_kafka() {
    let mut no_ops = 0;
    for line in KAFKA_RESULTS.lines() {
        let case = case(line);
        assert_eq!(case.actual_record(), case.record, "{line}");
        no_ops += usize::from(case.record.is_none());
    }

    let total = KAFKA_RESULTS.lines().count();
    assert!(total >= 1000 && no_ops < total / 2, "{no_ops} of {total} changes are no-ops");
}

#[test]
fn change_records_round_trip_and_apply_to_their_partition() {
    for line in KAFKA_RESULTS.lines() {
        let Case { mut image, topic, partition, record, .. } = case(line);
        let Some(record) = record else { continue };
        let level = image.metadata_version().expect("a level");
        let topic_record = TopicRecord { name: "t".into(), topic_id: topic.id, ..Default::default() };
        apply(&mut image, &[topic_record.into(), partition.to_record(topic.id, 3, level).into()]);

        let record = MetadataRecord::PartitionChange(record);
        let bytes = record.encode(level).expect("encodes at this metadata.version");
        assert_eq!(MetadataRecord::decode(bytes).expect("decodes"), record);
        apply(&mut image, &[record]);
    }
}
