//! Fuzzes a framed metadata record. Runs both frame decoders, checks that the record round-trips, and applies
//! it to a metadata image.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ottla_quorum::{MetadataImage, VersionedRecord};
use ottla_wire::records::decode_frame;
use ottla_wire::registry::{Kind, SCHEMAS};

fuzz_target!(|data: &[u8]| {
    let value = Bytes::copy_from_slice(data);
    if let Ok(frame) = decode_frame(value.clone()) {
        let known = |kind, key| kind == Kind::MetadataRecord && key == Some(frame.api_key);
        for schema in SCHEMAS.iter().filter(|schema| known(schema.kind, schema.key)) {
            ottla_fuzz::check(schema, frame.body.clone(), frame.version);
        }
    }

    let Ok(record) = VersionedRecord::decode(value) else { return };
    if let Ok(written) = record.encode() {
        let again = VersionedRecord::decode(written.clone()).expect("an encoded record decodes");
        assert_eq!(again.encode().expect("a decoded record encodes"), written);
    }

    let mut image = MetadataImage::default();
    let before = image.clone();
    if image.apply(&record.record).is_err() {
        assert!(image == before, "a rejected record leaves the image unchanged");
    }
});
