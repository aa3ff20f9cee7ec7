//! Tests of a single-voter quorum on a real disk: elections, restarts, crashes, snapshots and validation.

mod crash;

use std::fs;
use std::path::Path;

use ottla_log::disk::StdDisk;
use ottla_wire::records::metadata::{
    BeginTransactionRecord, ConfigRecord, EndTransactionRecord, PartitionRecord, TopicRecord,
};

use super::*;
use crate::bootstrap::{self, Bootstrap, feature_level};
use crate::features::{self, KRaftVersion};
use crate::load::load;
use crate::metadata_version::MetadataVersion;
use crate::quorum_state::{self, ElectionState};
use crate::record::{MetadataRecord, VersionedRecord};
use crate::voters::Voter;

pub(super) const NOW: i64 = 1_700_000_000_000;

pub(super) fn uuid(n: u8) -> Uuid {
    Uuid::from_bytes([n; 16])
}

fn endpoint(port: u16) -> VoterEndpoint {
    VoterEndpoint { name: "CONTROLLER".into(), host: "127.0.0.1".into(), port }
}

pub(super) fn config(dir: &Path, kind: KRaftVersion) -> QuorumConfig {
    let base = QuorumConfig::new(dir.to_owned(), 1, uuid(5), "4L6g3nShT-eMCtK--X86sw".into());
    let static_voters = VoterSet::parse_static("1@127.0.0.1:21033", "CONTROLLER").expect("valid");
    QuorumConfig {
        endpoints: vec![endpoint(21033)],
        static_voters: (kind == KRaftVersion::Static).then_some(static_voters),
        ..base
    }
}

/// Formats a directory with node 1 as the only voter.
pub(super) fn format(dir: &Path, kind: KRaftVersion, bootstrap: &Bootstrap) {
    bootstrap::write(&StdDisk, dir, bootstrap, NOW).expect("written");
    if kind == KRaftVersion::Dynamic {
        let voters = VoterSet::single(Voter::standalone(1, uuid(5), vec![endpoint(21033)]));
        bootstrap::write_initial_voters(&StdDisk, dir, &voters, NOW).expect("written");
    }
}

fn open(config: &QuorumConfig) -> Result<Quorum, QuorumError> {
    Quorum::open_standalone(config.clone(), Arc::new(StdDisk), Now::at(NOW))
}

pub(super) fn formatted(kind: KRaftVersion) -> (tempfile::TempDir, QuorumConfig) {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path(), kind, &Bootstrap::default());
    let config = config(dir.path(), kind);
    (dir, config)
}

pub(super) fn at_latest_version(record: impl Into<MetadataRecord>) -> VersionedRecord {
    record.into().at(MetadataVersion::LATEST)
}

pub(super) fn topic(n: u8) -> Vec<VersionedRecord> {
    vec![
        at_latest_version(TopicRecord {
            name: Str::from(format!("topic-{n}")),
            topic_id: uuid(n),
            ..Default::default()
        }),
        at_latest_version(ConfigRecord {
            resource_type: 2,
            resource_name: Str::from(format!("topic-{n}")),
            name: "retention.ms".into(),
            value: Some("1000".into()),
            ..Default::default()
        }),
        at_latest_version(PartitionRecord {
            partition_id: 0,
            topic_id: uuid(n),
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: vec![uuid(5)],
            ..Default::default()
        }),
    ]
}

fn commit_topic(quorum: &mut Quorum, n: u8) {
    quorum.append(&topic(n), NOW).expect("appended");
    quorum.commit(NOW).expect("committed");
}

#[test]
fn a_new_node_elects_itself_and_begins_with_the_bootstrap_records() {
    for kind in [KRaftVersion::Static, KRaftVersion::Dynamic] {
        let (dir, config) = formatted(kind);
        let quorum = open(&config).expect("a fresh directory");

        let status = quorum.status();
        assert_eq!((status.leader_id, status.leader_epoch), (Some(1), 1));
        assert_eq!(status.high_watermark, status.log_end_offset);
        assert_eq!(status.kraft_version, kind);
        assert_eq!(quorum.image().metadata_version(), Some(MetadataVersion::LATEST));

        let metadata = dir.path().join(crate::METADATA_DIR);
        let state = fs::read_to_string(metadata.join("quorum-state")).expect("written");
        assert!(state.contains("\"leaderId\":1,\"leaderEpoch\":1"), "{state}");
        assert_eq!(fs::read(metadata.join("partition.metadata")).expect("written").len(), 43);
    }
}

#[test]
fn bootstrapping_with_elr_sets_a_cluster_wide_min_isr() {
    for level in [0, 1] {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut bootstrap = Bootstrap::default();
        bootstrap.records.push(feature_level(features::ELIGIBLE_LEADER_REPLICAS, level));
        format(dir.path(), KRaftVersion::Dynamic, &bootstrap);
        let config = QuorumConfig { min_insync_replicas: 2, ..config(dir.path(), KRaftVersion::Dynamic) };

        let quorum = open(&config).expect("a fresh directory");
        let min_isr = quorum.image().configs.default_broker().get("min.insync.replicas").cloned();
        assert_eq!(min_isr.as_deref(), (level == 1).then_some("2"));
        assert_eq!(crate::min_isr::derived(quorum.image()), (level == 1).then_some(2));
    }
}

#[test]
fn every_restart_bumps_the_epoch_and_keeps_the_metadata() {
    for kind in [KRaftVersion::Static, KRaftVersion::Dynamic] {
        let (_dir, config) = formatted(kind);
        for start in 1..5_u8 {
            let mut quorum = open(&config).expect("opened again");
            assert_eq!(quorum.status().leader_epoch, i32::from(start));
            assert_eq!(quorum.image().topics.len(), usize::from(start - 1));

            commit_topic(&mut quorum, start);
            if start % 2 == 0 {
                quorum.close(NOW).expect("closed");
            }
        }
    }
}

#[test]
fn the_epoch_resumes_from_the_higher_of_quorum_state_and_log() {
    let (dir, config) = formatted(KRaftVersion::Dynamic);
    drop(open(&config).expect("opened"));

    let metadata = dir.path().join(crate::METADATA_DIR);
    let vote = ElectionState { epoch: 41, leader: None, voted_for: Some((1, uuid(5))) };
    quorum_state::write(&StdDisk, &metadata, &vote, KRaftVersion::Dynamic, &[1]).expect("written");
    assert_eq!(open(&config).expect("opened").status().leader_epoch, 42);

    fs::remove_file(metadata.join("quorum-state")).expect("removed");
    assert_eq!(open(&config).expect("opened").status().leader_epoch, 43, "the log contains epoch 42");
}

#[test]
fn an_append_is_atomic() {
    let (_dir, config) = formatted(KRaftVersion::Dynamic);
    let mut quorum = open(&config).expect("opened");
    let end = quorum.next_offset();

    let mut duplicate_records = topic(1);
    duplicate_records.extend(topic(1));
    assert!(matches!(quorum.append(&duplicate_records, NOW), Err(QuorumError::Replay(_))));
    assert_eq!((quorum.next_offset(), quorum.image().topics.len()), (end, 0));

    commit_topic(&mut quorum, 1);
    assert_eq!(quorum.image().offset(), quorum.next_offset() - 1);
}

#[test]
fn append_rejects_an_oversized_batch_and_append_all_splits_it() {
    let (_dir, config) = formatted(KRaftVersion::Static);
    let mut quorum = open(&config).expect("opened");
    let change = |n: usize| {
        at_latest_version(ConfigRecord {
            resource_type: 4,
            resource_name: "1".into(),
            name: Str::from(format!("key-{n}")),
            value: Some("v".into()),
            ..Default::default()
        })
    };
    let records: Vec<_> = (0..MAX_RECORDS_PER_BATCH + 5).map(change).collect();

    assert!(matches!(quorum.append(&records, NOW), Err(QuorumError::TooLarge { .. })));
    quorum.append_all(&records, NOW).expect("in two batches");
    quorum.commit(NOW).expect("committed");

    drop(quorum);
    let quorum = open(&config).expect("opened again");
    assert_eq!(quorum.image().configs.broker(1).len(), records.len());
}

#[test]
fn the_next_controller_aborts_an_open_transaction() {
    let (_dir, config) = formatted(KRaftVersion::Dynamic);
    let mut quorum = open(&config).expect("opened");

    let mut unfinished = vec![at_latest_version(BeginTransactionRecord::default())];
    unfinished.extend(topic(1));
    quorum.append(&unfinished, NOW).expect("appended");
    quorum.commit(NOW).expect("committed");
    assert_eq!(quorum.image().topics.len(), 0, "the transaction is still open");
    assert!(quorum.open_transaction().is_some());

    let before = quorum.image().offset();
    quorum.snapshot(NOW).expect("written");
    assert_eq!(quorum.snapshots.last().map(|id| id.end_offset), Some(before + 1), "excludes the transaction");

    drop(quorum);
    let mut quorum = open(&config).expect("opened again");
    assert_eq!((quorum.open_transaction(), quorum.image().topics.len()), (None, 0));

    let mut complete = vec![at_latest_version(BeginTransactionRecord::default())];
    complete.extend(topic(1));
    complete.push(at_latest_version(EndTransactionRecord::default()));
    quorum.append(&complete, NOW).expect("appended");
    assert_eq!(quorum.image().topics.len(), 1);
}

#[test]
fn a_torn_write_keeps_the_intact_prefix_of_the_log() {
    let (dir, config) = formatted(KRaftVersion::Dynamic);
    let mut quorum = open(&config).expect("opened");
    for n in 1..6 {
        commit_topic(&mut quorum, n);
    }
    drop(quorum);

    let log = dir.path().join(crate::METADATA_DIR).join("00000000000000000000.log");
    let original = fs::read(&log).expect("exists");
    for lost_bytes in [1, 50, 200, 500] {
        fs::write(&log, &original[..original.len() - lost_bytes]).expect("truncated");
        let mut quorum = open(&config).expect("the prefix is intact");
        let surviving_topics: Vec<String> =
            quorum.image().topics.iter().map(|t| t.name.to_string()).collect();
        assert!(surviving_topics.len() < 5, "{lost_bytes} bytes are a part of the last topic");
        assert!(
            surviving_topics.iter().enumerate().all(|(index, name)| *name == format!("topic-{}", index + 1))
        );

        commit_topic(&mut quorum, 100);
        drop(quorum);
        assert_eq!(open(&config).expect("again").image().topics.len(), surviving_topics.len() + 1);
    }
}

#[test]
fn snapshots_are_triggered_by_size_or_time_and_can_be_loaded() {
    for kind in [KRaftVersion::Static, KRaftVersion::Dynamic] {
        let (dir, config) = formatted(kind);
        let mut config = config;
        config.snapshot_bytes = 1000;
        let mut quorum = open(&config).expect("opened");
        assert_eq!(quorum.maybe_snapshot(Now::at(NOW)).expect("nothing to do"), None);

        for n in 1..10 {
            commit_topic(&mut quorum, n);
        }
        let id = quorum.maybe_snapshot(Now::at(NOW)).expect("written").expect("the size limit is reached");
        assert_eq!(id.end_offset, quorum.next_offset());
        assert_eq!(quorum.maybe_snapshot(Now::at(NOW)).expect("nothing to do"), None);

        commit_topic(&mut quorum, 10);
        assert_eq!(quorum.maybe_snapshot(Now::at(NOW)).expect("below the size limit"), None);
        let stepped_back = Now { wall: NOW, monotonic: NOW + 3_600_000 };
        assert!(quorum.maybe_snapshot(stepped_back).expect("written").is_some(), "an hour later");

        let image = quorum.image().clone();
        drop(quorum);
        let loaded = load(&StdDisk, &dir.path().join(crate::METADATA_DIR), &config.cluster_id).expect("read");
        assert_eq!(loaded.replay.image(), &image);
        assert_eq!(loaded.bytes_after_snapshot, 0, "the snapshot covers the whole log");
        assert_eq!(open(&config).expect("opened").image().topics.len(), 10);
    }
}

#[test]
fn a_snapshot_beyond_the_log_begins_a_new_log() {
    let (dir, config) = formatted(KRaftVersion::Dynamic);
    let mut quorum = open(&config).expect("opened");
    commit_topic(&mut quorum, 1);
    quorum.snapshot(NOW).expect("written");
    let end = quorum.next_offset();
    drop(quorum);

    for entry in fs::read_dir(dir.path().join(crate::METADATA_DIR)).expect("listed") {
        let path = entry.expect("listed").path();
        if path.extension().is_some_and(|ext| ext == "log" || ext == "index" || ext == "timeindex") {
            fs::remove_file(path).expect("removed");
        }
    }

    let mut quorum = open(&config).expect("opened from the snapshot");
    assert_eq!((quorum.image().topics.len(), quorum.status().leader_epoch), (1, 2));
    assert!(quorum.next_offset() > end);

    commit_topic(&mut quorum, 2);
    drop(quorum);
    assert_eq!(open(&config).expect("again").image().topics.len(), 2);
}

#[test]
fn size_retention_deletes_old_snapshots_and_segments() {
    let (dir, mut config) = formatted(KRaftVersion::Dynamic);
    config.retention_bytes = 3000;
    let mut quorum = open(&config).expect("opened");
    for n in 1..20 {
        commit_topic(&mut quorum, n);
        quorum.snapshot(NOW).expect("written");
    }

    let removed = quorum.apply_retention(Now::at(NOW)).expect("cleaned");
    assert!(removed > 10, "{removed}");
    assert!(!quorum.snapshots.is_empty(), "the newest stays");
    assert_eq!(quorum.apply_retention(Now::at(NOW)).expect("cleaned"), 0);

    drop(quorum);
    let files = fs::read_dir(dir.path().join(crate::METADATA_DIR)).expect("listed");
    let snapshot_count = files
        .filter(|entry| {
            entry.as_ref().is_ok_and(|entry| entry.path().extension().is_some_and(|ext| ext == "checkpoint"))
        })
        .count();
    assert_eq!(snapshot_count, 20 - removed);
    assert_eq!(open(&config).expect("opened").image().topics.len(), 19);
}

/// The paths and contents of all files under `dir`.
fn contents(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let mut all = Vec::new();
    for entry in fs::read_dir(dir).expect("listed") {
        let path = entry.expect("listed").path();
        if path.is_dir() {
            all.extend(contents(&path));
        } else {
            all.push((path.display().to_string(), fs::read(&path).expect("read")));
        }
    }
    all.sort();
    all
}

#[test]
fn unsupported_features_are_rejected_before_any_write() {
    for (name, level) in [
        ("transaction.version", 3),
        ("group.version", 2),
        ("share.version", 3),
        ("streams.version", 2),
        ("eligible.leader.replicas.version", 2),
        ("metadata.version", 34),
        ("from.the.future", 1),
    ] {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut bootstrap = Bootstrap::default();
        bootstrap.records.push(feature_level(name, level));
        format(dir.path(), KRaftVersion::Dynamic, &bootstrap);

        let before = contents(dir.path());
        let config = config(dir.path(), KRaftVersion::Dynamic);
        let error = open(&config).expect_err("unsupported").to_string();
        assert!(error.contains(name) && error.contains(&format!("level {level}")), "{error}");
        assert_eq!(contents(dir.path()), before);

        // The same level, finalized in the log instead of the bootstrap file.
        let dir = tempfile::tempdir().expect("temporary directory");
        format(dir.path(), KRaftVersion::Dynamic, &Bootstrap::default());
        let config = self::config(dir.path(), KRaftVersion::Dynamic);
        let mut quorum = open(&config).expect("still supported");
        quorum.append(&[feature_level(name, level)], NOW).expect("appended");
        quorum.commit(NOW).expect("committed");
        drop(quorum);

        let before = contents(dir.path());
        let error = open(&config).expect_err("unsupported").to_string();
        assert!(error.contains(name) && error.contains(&format!("level {level}")), "{error}");
        assert_eq!(contents(dir.path()), before);
    }
}

#[test]
fn a_node_that_does_not_lead_stops_when_an_unsupported_feature_is_committed() {
    for (level, is_supported) in [(33, true), (34, false)] {
        let (_dir, config) = formatted(KRaftVersion::Dynamic);
        let mut quorum = open(&config).expect("a fresh directory");
        quorum.append(&[feature_level(MetadataVersion::FEATURE, level)], NOW).expect("appended");
        quorum.resign(Now::at(NOW)).expect("resigned");
        assert!(!quorum.is_leader());

        let result = quorum.advance_committed(quorum.next_offset());
        assert_eq!(result.is_ok(), is_supported);
        assert!(is_supported || result.unwrap_err().to_string().contains("level 34"));
    }
}

#[test]
fn invalid_standalone_voter_sets_are_rejected_before_any_write() {
    let (dir, valid_config) = formatted(KRaftVersion::Dynamic);
    let before = contents(dir.path());
    let other_node = QuorumConfig { node_id: 2, ..valid_config.clone() };
    let error = open(&other_node).expect_err("node 2 is not a voter").to_string();
    assert!(error.contains("are [1]") && error.contains("node 2"), "{error}");

    let other_directory = QuorumConfig { directory_id: uuid(6), ..valid_config };
    let error = open(&other_directory).expect_err("another directory").to_string();
    assert!(error.contains("directory id"), "{error}");
    assert_eq!(contents(dir.path()), before);

    let (dir, valid_config) = formatted(KRaftVersion::Static);
    let before = contents(dir.path());
    let none = QuorumConfig { static_voters: None, ..valid_config.clone() };
    let error = open(&none).expect_err("no voters").to_string();
    assert!(error.contains("controller.quorum.voters"), "{error}");

    let three = VoterSet::parse_static("1@a:1,2@b:2,3@c:3", "CONTROLLER").expect("valid");
    let error =
        open(&QuorumConfig { static_voters: Some(three), ..valid_config }).expect_err("three").to_string();
    assert!(error.contains("[1, 2, 3]"), "{error}");
    assert_eq!(contents(dir.path()), before);
}

#[test]
fn a_new_address_of_the_controller_is_written_to_the_voters() {
    let (_dir, mut config) = formatted(KRaftVersion::Dynamic);
    drop(open(&config).expect("opened"));

    config.endpoints = vec![endpoint(21099)];
    drop(open(&config).expect("opened"));

    let quorum = open(&QuorumConfig { endpoints: Vec::new(), ..config }).expect("opened");
    assert_eq!(quorum.status().voters[0].endpoints, [endpoint(21099)]);
}

#[test]
fn old_metadata_versions_bootstrap_without_a_transaction() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let level = MetadataVersion::from_level(12).expect("supported");
    format(dir.path(), KRaftVersion::Static, &Bootstrap::at(level));

    let quorum = open(&config(dir.path(), KRaftVersion::Static)).expect("opened");
    assert_eq!(quorum.image().metadata_version(), Some(level));
    assert_eq!(quorum.next_offset(), 2, "LeaderChange and FeatureLevel");
}

/// The voter's host name is too long for a batch, so the request is rejected.
#[test]
fn an_unwritable_voter_update_fails_the_request_but_not_the_node() {
    use ottla_wire::messages::{UpdateRaftVoterRequest, update_raft_voter_request as update};
    let (_dir, config) = formatted(KRaftVersion::Dynamic);
    let mut quorum = open(&config).expect("opened");
    let host = |length: usize| Str::from("h".repeat(length));
    let update_voter = |quorum: &mut Quorum, length| {
        let listener =
            update::Listener { name: "CONTROLLER".into(), host: host(length), port: 1, ..Default::default() };
        let request = QuorumRequest::UpdateRaftVoter(UpdateRaftVoterRequest {
            cluster_id: None,
            current_leader_epoch: quorum.epoch(),
            voter_id: 1,
            voter_directory_id: uuid(5),
            listeners: vec![listener],
            kraft_version_feature: update::KRaftVersionFeature {
                max_supported_version: 1,
                ..Default::default()
            },
            ..Default::default()
        });
        quorum
            .receive(Inbound::Request { token: RequestToken(1), request }, Now::at(NOW))
            .expect("not fatal");
        match quorum.take_outbound().pop() {
            Some(Outbound::Response { response: QuorumResponse::UpdateRaftVoter(response), .. }) => {
                response.error_code
            }
            other => panic!("{other:?}"),
        }
    };

    assert_ne!(update_voter(&mut quorum, MAX_BATCH_BYTES), 0);
    assert_eq!(update_voter(&mut quorum, 10), 0);
    commit_topic(&mut quorum, 1);
    assert!(quorum.is_active());
}

#[test]
fn rejects_inconsistent_bootstrap_records() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut bootstrap = Bootstrap::default();
    bootstrap.records.push(topic(1).pop().expect("a partition without its topic"));
    format(dir.path(), KRaftVersion::Dynamic, &bootstrap);

    let error = open(&config(dir.path(), KRaftVersion::Dynamic)).expect_err("inconsistent records");
    assert!(error.to_string().contains("bootstrap.checkpoint"), "{error}");
}
