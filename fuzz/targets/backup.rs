//! The objects and requests of backups. The input gets a valid checksum, so that it reaches the decoders.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_backup::protocol::{BackupRequest, BackupStatus, RestoreDetails, StatusDetails, TopicRestored};
use ottla_backup::restore::RestorePlan;
use ottla_backup::{Catalog, PackId, Point, decode, encode};
use ottla_wire::batch::crc32c;

fuzz_target!(|data: &[u8]| {
    drop(decode::<Point>("input", data));
    let framed = [&b"OTBK"[..], &crc32c(data).to_be_bytes(), data].concat();
    drop(decode::<BackupRequest>("input", &framed));
    drop(decode::<BackupStatus>("input", &framed));
    drop(decode::<StatusDetails>("input", &framed));
    drop(decode::<TopicRestored>("input", &framed));
    drop(decode::<RestoreDetails>("input", &framed));
    drop(decode::<PackId>("input", &framed));
    drop(decode("input", &framed).map(|it: RestorePlan| it.bytes()));
    let mut catalog: Catalog = decode("input", &framed).unwrap_or_default();
    drop(decode("input", &framed).map(|point| catalog.apply(&point)));
    assert_eq!(decode("catalog", &encode(&catalog)), Ok(catalog));
});
