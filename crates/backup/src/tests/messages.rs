//! Golden encodings of released messages. Never change them: nodes, tools and operators of different releases
//! must interoperate.
//!
//! A *pack* is a backup object with record batches, and an *extent* is one partition's part of a pack. A
//! *tail* is an incremental upload, and a *base* is a full upload. A *hold* suspends retention.

use ottla_log::LeaderEpoch;
use ottla_wire::RawTaggedField;
use ottla_wire::batch::crc32c;
use ottla_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};

use super::*;
use crate::extent::{AbortedRange, OpenTransaction};
use crate::protocol::*;
use crate::restore::{GroupOffset, RestoredTopic, TenantGrant};
use crate::state::{LostRange, PlanId, StateEntry};
use crate::upload::{LogRange, TaskOutcome, UploadRequest, UploadTask, UploadWork};
use crate::{Extent, PackId};

const TOPIC_ID: &str = "01 01 01 01 01 01 01 01 01 01 01 01 01 01 01 01";
const EXTENT: &str = "02 04 03 04 05 06 07 08 12 14 01 0b 01 18 1a 1c 01 1e 20 22";

fn extent() -> Extent {
    Extent {
        offsets: Offset(1)..Offset(2),
        pack: PackId { sequence: 3, nonce: 4 },
        pack_bytes: 5,
        position: 6,
        bytes: 7,
        crc: 8,
        last_epoch: LeaderEpoch(9),
        max_timestamp: TimestampMs(10),
        is_compacted: true,
        level: 11,
        aborted: vec![AbortedRange { producer_id: 12, first: Offset(13), marker: Offset(14) }],
        open: vec![OpenTransaction { producer_id: 15, producer_epoch: 16, first: Offset(17) }],
    }
}

/// The tagged field with this body. `ID` stands for the topic's ID, and `EXTENT` for [`extent`].
fn field(hex: &str) -> RawTaggedField {
    let hex = format!("01 {hex}").replace("ID", TOPIC_ID).replace("EXTENT", EXTENT);
    let body: Vec<_> = hex.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
    RawTaggedField { tag: 20_311, data: [&b"OTBK"[..], &crc32c(&body).to_be_bytes(), &body].concat().into() }
}

/// The fields that release 0.3.0 reads.
fn released(fields: Vec<RawTaggedField>) -> Vec<RawTaggedField> {
    fields.into_iter().filter(|field| field.tag != ottla_wire::private_tags::BACKUP_JSON).collect()
}

fn response_with(unknown_tagged_fields: Vec<RawTaggedField>) -> DescribeClusterResponse {
    DescribeClusterResponse { unknown_tagged_fields, ..Default::default() }
}

#[track_caller]
fn assert_request(request: impl BackupCall, hex: &str) {
    let golden = DescribeClusterRequest { unknown_tagged_fields: vec![field(hex)], ..Default::default() };
    assert_eq!(released(request.into_kafka().unknown_tagged_fields), [field(hex)]);
    assert_eq!(
        released(BackupRequest::from_kafka(&golden).unwrap().wrap().unknown_tagged_fields),
        [field(hex)]
    );
}

#[track_caller]
fn assert_response<C: BackupCall>(result: Result<C::Response, BackupError>, hex: &str) {
    assert_eq!(C::respond(&result).unknown_tagged_fields[0], field(hex));
    assert_eq!(C::respond(&C::result_of(&response_with(vec![field(hex)]))), C::respond(&result));
}

#[test]
fn frame_and_error_encodings_are_stable() {
    assert_eq!(
        &StatusRequest.into_kafka().unknown_tagged_fields[0].data[..],
        b"OTBK\x9a\x71\x34\x69\x01\x09"
    );
    assert_response::<StatusRequest>(Err(BackupError::Unavailable("a".into())), "01 00 01 61");
    assert_response::<StatusRequest>(Err(BackupError::Refused("a".into())), "01 01 01 61");
    assert_response::<StatusRequest>(Err(BackupError::Damaged("a".into())), "01 02 01 61");
    assert_eq!(
        released(failure(BackupError::Fenced("a".into())).unknown_tagged_fields),
        [field("01 03 01 61")]
    );
}

#[test]
fn offset_sampling_encodings_are_stable() {
    let epoch = LeaderEpoch(2);
    assert_request(SampleScope::All, "00 00");
    assert_request(SampleScope::Offsets, "00 01");
    assert_request(SampleScope::ShareState, "00 02");
    assert_request(SampleScope::Data, "00 03");
    let sample =
        PartitionSample { key: key(1), epoch, start: Offset(3), end: Offset(4), compacted_bytes: Some(5) };
    assert_response::<SampleScope>(Ok(vec![sample]), "00 01 ID 02 04 06 08 01 05");

    assert_request(PauseTransactionsRequest { nonce: 7, duration_ms: 250 }, "01 07 f4 03");
    let coordinator = PausedCoordinator { index: 1, epoch, committing: vec![("t".into(), 3, 4)] };
    assert_response::<PauseTransactionsRequest>(Ok(vec![coordinator]), "00 01 02 04 01 01 74 06 08");

    assert_request(ResumeTransactionsRequest { nonce: 7 }, "02 07");
    assert_response::<ResumeTransactionsRequest>(Ok(vec![3]), "00 01 06");

    assert_request(EpochsRequest(vec![(key(1), epoch)]), "03 01 ID 02 04");
    assert_response::<EpochsRequest>(Ok(vec![None, Some(vec![(epoch, Offset(3))])]), "00 02 00 01 01 04 06");
}

#[test]
fn upload_encodings_are_stable() {
    let range = || LogRange { from: extent(), is_log_start: true, end: Offset(3) };
    for (work, hex) in [
        (UploadWork::Tail(range()), "00 EXTENT 01 06"),
        (UploadWork::Base(range(), Some(4)), "01 EXTENT 01 06 01 04"),
        (UploadWork::Rewrite(vec![extent()]), "02 01 EXTENT"),
    ] {
        let request = UploadRequest {
            location: "a".into(),
            first_pack: PackId { sequence: 5, nonce: 6 },
            pack_bytes: 7,
            tasks: vec![UploadTask { key: key(1), epoch: LeaderEpoch(2), work }],
        };
        assert_request(request, &format!("04 01 61 05 06 07 01 ID 02 04 {hex}"));
    }

    let error = Some(BackupError::Damaged("a".into()));
    let outcome = TaskOutcome { extents: vec![extent()], cleanings: Some(3), needs_base: false, error };
    assert_response::<UploadRequest>(Ok(vec![outcome]), "00 01 01 EXTENT 01 03 00 01 02 01 61");
}

#[test]
fn metadata_change_encodings_are_stable() {
    let plan = || PlanId { source: "a".into(), nonce: 7 };
    let topic = RestoredTopic {
        name: "t".into(),
        id: [1; 16],
        replicas: 3,
        configs: [("b".into(), "c".into())].into(),
        partitions: vec![Offset(1)..Offset(2), Offset(0)..Offset(0)],
        leader_epoch: LeaderEpoch(4),
        hold_until: TimestampMs(5),
    };

    assert_request(
        MetadataChange::State(vec![StateEntry::set("a", "b", &"c")]),
        "07 00 01 01 61 01 62 01 01 63",
    );
    assert_request(MetadataChange::BeginRestore(plan(), 3), "07 01 01 61 07 06");
    assert_request(
        MetadataChange::CreateTopics(plan(), vec![topic]),
        "07 02 01 61 07 01 01 74 ID 06 01 01 62 01 63 02 02 04 00 00 08 0a",
    );
    assert_request(
        MetadataChange::EndRestore(plan(), vec![vec![9]], vec![StateEntry::remove("", "b")]),
        "07 03 01 61 07 01 01 09 01 00 01 62 00",
    );
    assert_request(MetadataChange::EndDownloads(vec![("t".into(), 9)]), "07 04 01 01 74 09");
    assert_response::<MetadataChange>(Ok(()), "00");
}

#[test]
fn restore_encodings_are_stable() {
    assert_request(DownloadedReplicasRequest { metadata_offset: 3 }, "05 06");
    assert_response::<DownloadedReplicasRequest>(Ok(vec![key(1)]), "00 01 ID 02");

    let offset = GroupOffset {
        group: "g".into(),
        partition: key(1),
        offset: 4,
        leader_epoch: -1,
        metadata: "a".into(),
    };
    let request = CommitOffsetsRequest { metadata_offset: 3, topic: "t".into(), offsets: vec![offset] };
    assert_request(request, "06 06 01 74 01 01 67 ID 02 08 01 01 61");
    assert_response::<CommitOffsetsRequest>(Ok(vec!["g".into()]), "00 01 01 67");

    let request = TopicRestore {
        source: Some("a".into()),
        topic: "t".into(),
        new_name: "b".into(),
        point: RestorePointSelector { time: Some(TimestampMs(3)), allows_partial: false },
        group_offsets: Some(true),
        ..TopicRestore::default()
    };
    let damaged = TopicRestore { allows_damaged: true, ..request.clone() };
    assert_request(damaged.clone(), "0c 01 01 61 01 74 01 62 01 06 00 01");
    let tenant = Some(TenantGrant { prefix: "a.".into(), granted_at: TimestampMs(2) });
    let for_tenant = TopicRestore { tenant, ..damaged };
    assert_eq!(
        released(for_tenant.clone().into_kafka().unknown_tagged_fields),
        [],
        "0.3.0 would reset all groups"
    );
    assert_request(
        TopicRestore { group_offsets: None, ..for_tenant },
        "12 01 01 61 01 74 01 62 01 06 00 00 01 04",
    );
    assert_request(request, "08 01 01 61 01 74 01 62 01 06 00 01");
    let restored = TopicRestored {
        point: TimestampMs(1),
        bytes: 3,
        hold_until: TimestampMs(4),
        groups: vec![("g".into(), true)],
        ..TopicRestored::default()
    };
    assert_response::<TopicRestore>(Ok(restored), "00 02 03 08 01 01 67 01");
}

#[test]
fn status_encoding_is_stable() {
    let status = BackupStatus {
        is_coordinator: true,
        oldest_point: Some(TimestampMs(1)),
        newest_point: Some(TimestampMs(2)),
        problem: Some(BackupError::Fenced("a".into())),
        restored_point: Some(TimestampMs(3)),
        revoked: vec!["b".into()],
        downloading: vec!["t".into()],
        remaining_bytes: 9,
        download_problem: Some(BackupError::Damaged("c".into())),
        ..BackupStatus::default()
    };

    assert_request(StatusRequest, "09");
    assert_response::<StatusRequest>(
        Ok(status),
        "00 01 01 02 01 04 01 03 01 61 01 06 01 01 62 01 01 74 09 01 02 01 63",
    );
}

#[test]
fn probe_and_restore_point_request_encodings_are_stable() {
    assert_request(ProbeRequest, "0a");
    assert_response::<ProbeRequest>(
        Ok(BrokerProbe { now: TimestampMs(1), memory_bytes: Some(3) }),
        "00 02 01 03",
    );
    assert_request(CreateRestorePointRequest, "0b");
    assert_response::<CreateRestorePointRequest>(Ok(TimestampMs(1)), "00 02");
}

#[test]
fn details_are_sent_in_a_separate_tagged_field() {
    use ProblemKind::{CollectionFailing, LowMemory, MissingPacks, NoCompletePoint, StalePoint, WrongClock};

    let lost = vec![LostRange { topic: "t".into(), partition: 1, offsets: Offset(2)..Offset(3) }];
    let restored = TopicRestored { warnings: vec!["a".into()], lost: lost.clone(), ..Default::default() };
    let details = &TopicRestore::respond(&Ok(restored)).unknown_tagged_fields[1];
    assert_eq!(details.data, field("01 01 61 01 01 74 02 04 06").data);

    let kinds = [NoCompletePoint, StalePoint, MissingPacks, WrongClock, CollectionFailing, LowMemory];
    assert_eq!(crate::encode(&kinds), field("00 01 02 03 04 05").data);
    assert_eq!(crate::encode(&ProblemKind::AuditFailing), field("06").data);

    let problems = [(WrongClock, "a".to_owned())].into();
    let holds = [("t".to_owned(), TimestampMs(4))].into();
    let status = Ok(BackupStatus {
        is_enabled: true,
        point_age_ms: 7,
        index_bytes: 8,
        problems,
        lost,
        holds,
        ..Default::default()
    });
    let response = response_with(released(StatusRequest::respond(&status).unknown_tagged_fields));
    let second =
        RawTaggedField { tag: 20_312, ..field("01 07 08 01 03 01 61 01 01 74 02 04 06 01 01 74 08") };
    assert_eq!(response.unknown_tagged_fields, [field("00 00 00 00 00 00 00 00 00 00"), second]);
    assert_eq!(StatusRequest::result_of(&response), status);
}

#[test]
fn restored_topic_request_encodings_are_stable() {
    let change = RetentionHoldChange { topic: Some("t".into()), until: Some(TimestampMs(4)) };
    assert_request(change, "0d 01 01 74 01 08");
    assert_response::<RetentionHoldChange>(Ok(vec!["t".into()]), "00 01 01 74");

    assert_request(ShareOffsetsRequest(Vec::new()), "0e 00");
    assert_response::<ShareOffsetsRequest>(Ok(vec!["a".into()]), "00 01 01 61");

    assert_request(AbortTransactionsRequest { metadata_offset: 3, topic: "t".into() }, "0f 06 01 74");
    assert_response::<AbortTransactionsRequest>(Ok([(1, vec!["a".to_owned()])].into()), "00 01 02 01 01 61");
}

#[test]
fn name_request_encoding_is_stable() {
    assert_request(SetBackupNameRequest("a".to_owned()), "10 01 61");
    assert_response::<SetBackupNameRequest>(Ok(()), "00 00");
    let with_earlier_backup = response_with(vec![field("00 01 01 62 01")]);
    assert_eq!(SetBackupNameRequest::result_of(&with_earlier_backup), Ok(()));
}

#[test]
fn later_problems_are_sent_by_code_and_unknown_codes_are_skipped() {
    let problems = [(ProblemKind::PointsDamaged, "a".to_owned())].into();
    let status = Ok(BackupStatus { problems, ..Default::default() });
    let respond = |status: &Result<BackupStatus, BackupError>| {
        response_with(released(StatusRequest::respond(status).unknown_tagged_fields))
    };
    let mut response = respond(&status);

    let healthy = respond(&Ok(BackupStatus::default()));
    let third = |hex| RawTaggedField { tag: 20_313, ..field(hex) };
    assert_eq!(
        response.unknown_tagged_fields,
        [healthy.unknown_tagged_fields, vec![third("01 00 01 61")]].concat()
    );

    response.unknown_tagged_fields[2] = third("02 00 01 61 7f 01 62");
    assert_eq!(StatusRequest::result_of(&response), status);
}

#[test]
fn damage_record_encoding_is_stable() {
    let first_intact = Some(PointId { sequence: 3, time: TimestampMs(4) });
    let record = crate::DamageRecord { cause: "a".to_owned(), first_intact };
    assert_eq!(crate::encode(&record), field("01 61 01 03 08").data);
}

#[test]
fn store_check_encoding_is_stable() {
    assert_request(StoreCheckRequest { location: "a".to_owned(), nonce: 7 }, "11 01 61 07");
    assert_response::<StoreCheckRequest>(Ok(None), "00 00");
    assert_response::<StoreCheckRequest>(Ok(Some(BackupError::Damaged("a".into()))), "00 01 02 01 61");
}

#[test]
fn a_json_response_can_grow_but_a_request_with_an_unknown_limit_is_refused() {
    let json = |text: &'static str| vec![RawTaggedField { tag: 20_314, data: text.into() }];

    let response =
        response_with(json(r#"{"Ok": {"is_enabled": true, "later": 1, "problems": {"Later": "a"}}}"#));
    let status = StatusRequest::result_of(&response).unwrap();
    assert!(status.is_enabled && status.problems.contains_key(&ProblemKind::Unknown));

    let request = |text| DescribeClusterRequest { unknown_tagged_fields: json(text), ..Default::default() };
    BackupRequest::from_kafka(&request(r#"{"RestoreTopic": {"topic": "t"}}"#)).unwrap();
    assert_fails(
        BackupRequest::from_kafka(&request(r#"{"RestoreTopic": {"later": 1}}"#)),
        &["same Ottla release"],
    );
}
