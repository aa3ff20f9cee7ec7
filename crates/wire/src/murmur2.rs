//! The hash by which Kafka assigns keys to partitions.

/// MurmurHash2 by Austin Appleby, with Kafka's seed.
#[must_use]
pub fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let (words, rest) = data.as_chunks::<4>();
    let mut hash = 0x9747_b28c ^ u32::try_from(data.len()).unwrap_or(u32::MAX);
    for word in words {
        let mixed = u32::from_le_bytes(*word).wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ (mixed ^ (mixed >> 24)).wrapping_mul(M);
    }

    if !rest.is_empty() {
        hash =
            (hash ^ rest.iter().rev().fold(0, |tail, byte| (tail << 8) | u32::from(*byte))).wrapping_mul(M);
    }

    hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_the_java_client() {
        let hashes = ["21", "foobar", "abc"].map(|key| murmur2(key.as_bytes()).cast_signed());
        assert_eq!(hashes, [-973_932_308, -790_332_482, 479_470_107]);
    }
}
