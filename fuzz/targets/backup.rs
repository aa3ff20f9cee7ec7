//! Fuzzes the decoders of backup objects and requests, including restore points (`Point`) and the IDs of data
//! objects (`PackId`). The input gets a valid checksum, so that it reaches the decoders.
#![no_main]

use std::collections::BTreeMap;

use libfuzzer_sys::fuzz_target;
use ottla_backup::import::ImportNotes;
use ottla_backup::protocol::{BackupRequest, BackupStatus, RestoreDetails, StatusDetails, TopicRestored};
use ottla_backup::restore::{RestorePlan, replay_share_state};
use ottla_backup::{BackupError, Catalog, DamageRecord, PackId, Point, decode, encode};
use ottla_wire::Uuid;
use ottla_wire::batch::{BatchBuilder, Record, crc32c};

/// Replays the input as share group state: first as batches, then as one record whose key length is the first
/// byte.
fn replay_shares(data: &[u8]) {
    let topic_id = Uuid::from_bytes([0; 16]);
    drop(replay_share_state(topic_id, data.to_vec().into()));

    let Some((length, rest)) = data.split_first() else { return };
    let (key, value) = rest.split_at(rest.len().min(usize::from(*length)));
    let value = (!value.is_empty()).then(|| value.to_vec().into());
    let mut batch = BatchBuilder::new(0);
    batch.push(Record { key: Some(key.to_vec().into()), value, ..Record::default() });
    drop(replay_share_state(topic_id, batch.build()));
}

fuzz_target!(|data: &[u8]| {
    replay_shares(data);
    drop(decode::<Point>("input", data));

    let framed = [&b"OTBK"[..], &crc32c(data).to_be_bytes(), data].concat();
    drop(decode::<BackupRequest>("input", &framed));
    drop(decode::<BackupStatus>("input", &framed));
    drop(decode::<StatusDetails>("input", &framed));
    drop(decode::<TopicRestored>("input", &framed));
    drop(decode::<RestoreDetails>("input", &framed));
    drop(decode::<DamageRecord>("input", &framed));
    drop(decode::<BTreeMap<usize, String>>("input", &framed));
    drop(decode::<Result<Option<BackupError>, BackupError>>("input", &framed));
    drop(decode::<ImportNotes>("input", &framed));
    drop(decode::<PackId>("input", &framed));
    drop(decode("input", &framed).map(|plan: RestorePlan| plan.bytes()));

    let mut catalog: Catalog = decode("input", &framed).unwrap_or_default();
    drop(decode("input", &framed).map(|point| catalog.apply(&point)));
    assert_eq!(decode("catalog", &encode(&catalog)), Ok(catalog));
});
