//! Fuzzes the restore of a backup's definition, which is untrusted. The input is packed, so that it reaches
//! the code that selects and combines the objects.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_api::json::kind;
use ottla_backup::definition::{Base64, DefinitionBundle, StoredDefinition};
use ottla_definition::collect::CREATION_ORDER;
use ottla_definition::combine::Access;
use ottla_definition::encoding::{PrivateKeys, pack, unpack};
use ottla_definition::object::SECRET;
use ottla_definition::review::review;
use ottla_definition::stored::{SecretSource, restorable};

fuzz_target!(|data: &[u8]| {
    drop(unpack(data));
    let Ok(text) = str::from_utf8(data) else { return };
    drop(PrivateKeys::parse(text));

    let stored =
        |lines: &str| StoredDefinition { resources: Base64(pack(lines).unwrap()), ..Default::default() };
    let (at_point, newest) = text.split_once("\n\n").unwrap_or((text, text));
    let bundle =
        DefinitionBundle { at_point: Some(stored(at_point)), newest: stored(newest), ..Default::default() };
    let secrets = unpack(&*bundle.newest.resources.0).unwrap_or_default();

    for access in [Access::NeverWider, Access::OfThePoint] {
        let Ok(restored) = restorable(&bundle, &SecretSource::Objects(&secrets), access) else { continue };
        for item in &restored.items {
            assert!(kind(item) == SECRET || CREATION_ORDER.contains(&kind(item)));
            assert!(item.get("items").is_none() && item.pointer("/metadata/namespace").is_none());
        }
        assert!(review(&restored.items).iter().all(|line| !line.contains('\n')));
    }
});
