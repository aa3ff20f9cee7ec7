//! Hashing for change detection.

/// The FNV-1a hash of the canonical JSON (sorted keys), in hexadecimal. Stable across releases, but not
/// cryptographic.
pub fn digest(value: &serde_json::Value) -> String {
    let hash = value.to_string().bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    format!("{hash:016x}")
}
