//! Fuzzes the list of revoked client certificates. Memory use must be proportional to the input size, a list
//! must round-trip, and no additional line, valid or not, may undo a revocation.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_client::admin::{InvalidLine, RevocationList};

/// The parser may allocate this much per input byte, plus `MEMORY_BASE`.
const MEMORY_PER_BYTE: u64 = 16;
const MEMORY_BASE: u64 = 4096;

fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    let memory = allocation_counter::measure(|| drop(RevocationList::parse(&text)));
    let bound = MEMORY_BASE + MEMORY_PER_BYTE * text.len() as u64;
    assert!(memory.bytes_max <= bound, "{memory:?} for {} bytes", text.len());

    let (list, invalid) = RevocationList::parse(&text);
    let first_invalid = text.lines().position(|line| RevocationList::parse(line).1.is_some());
    assert_eq!(invalid, first_invalid.map(|index| InvalidLine(index + 1)));
    for line in text.lines() {
        assert_covers(&list, &RevocationList::parse(line).0);
    }
    assert_eq!(RevocationList::parse(&list.to_string()), (list, None));
});

fn assert_covers(list: &RevocationList, part: &RevocationList) {
    assert!(list.issuers.is_superset(&part.issuers));
    for (subject, entry) in &part.subjects {
        assert!(list.subjects[subject].expires >= entry.expires, "{subject} is dropped too early");
        let Some(valid_from) = part.valid_from(subject) else { continue };
        assert!(list.issuers.iter().all(|issuer| list.revokes(issuer, subject, valid_from - 1)), "{subject}");
    }
}
