//! Fuzzes the records of the coordinators' internal topics. The input is a length-prefixed key, followed by
//! the value. Decodes each with every candidate schema, and then both together, as the coordinators do when
//! loading.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ottla_coordinators::group::record::GroupRecord;
use ottla_coordinators::runtime::StateMachine as _;
use ottla_coordinators::share_state::ShareState;
use ottla_coordinators::transaction::TransactionRecord;
use ottla_wire::records::split_prefix;
use ottla_wire::registry::{Kind, SCHEMAS};

fuzz_target!(|data: &[u8]| {
    let mut rest = data;
    let key = Bytes::copy_from_slice(ottla_fuzz::take_chunk(&mut rest));
    let value = Bytes::copy_from_slice(rest);

    if let Ok((kind, body)) = split_prefix(key.clone()) {
        for schema in SCHEMAS.iter().filter(|schema| schema.kind == Kind::CoordinatorKey) {
            if schema.key == Some(kind) {
                ottla_fuzz::check(schema, body.clone(), 0);
            }
        }
    }

    if let Ok((version, body)) = split_prefix(value.clone()) {
        for schema in SCHEMAS.iter().filter(|schema| schema.kind == Kind::CoordinatorValue) {
            ottla_fuzz::check(schema, body.clone(), version);
        }
    }

    for value in [Some(value), None] {
        if let Ok(Some(record)) = TransactionRecord::decode(key.clone(), value.clone())
            && let Ok((key, value)) = record.encode()
        {
            assert_eq!(
                TransactionRecord::decode(key, value).expect("an encoded record decodes"),
                Some(record)
            );
        }

        if let Ok(Some(record)) = ShareState::decode(key.clone(), value.clone())
            && let Ok((key, value)) = ShareState::encode(&record)
        {
            assert_eq!(ShareState::decode(key, value).expect("an encoded record decodes"), Some(record));
        }

        let Ok(Some(record)) = GroupRecord::decode(key.clone(), value) else { continue };
        if let Ok((key, value)) = record.encode() {
            assert_eq!(GroupRecord::decode(key, value).expect("an encoded record decodes"), Some(record));
        }
    }
});
