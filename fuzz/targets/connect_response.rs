//! Fuzzes the decoders of Kafka Connect's REST responses, which a tenant's workers control. Memory use must
//! be proportional to the input size.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_connect::rest::responses::decode_all;

/// The decoders may allocate this much per input byte, plus `MEMORY_BASE`.
const MEMORY_PER_BYTE: u64 = 32;
const MEMORY_BASE: u64 = 16384;

fuzz_target!(|data: &[u8]| {
    let memory = allocation_counter::measure(|| {
        decode_all(data);
    });
    let bound = MEMORY_BASE + MEMORY_PER_BYTE * data.len() as u64;
    assert!(memory.bytes_max <= bound, "{memory:?} for {} bytes", data.len());
});
