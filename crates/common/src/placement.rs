//! Maps a key to its partition of a coordinator's internal topic.

/// The partition of `key` among `count` partitions, or `None` if `count` is 0. External tools compute it too,
/// so it must match Kafka, which uses the absolute value of Java's string hash.
pub fn partition_of(key: &str, count: i32) -> Option<i32> {
    let hash = java_hash(key);
    let positive = if hash == i32::MIN { 0 } else { hash.abs() };
    positive.checked_rem(count)
}

/// Java's `String.hashCode`.
pub fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_java() {
        assert_eq!(java_hash(""), 0);
        assert_eq!(java_hash("hello"), 99_162_322);
        assert_eq!(java_hash("polygenelubricants"), i32::MIN);
        assert_eq!(java_hash("gr\u{fc}\u{1F600}"), 100_533_908);
    }

    #[test]
    fn groups_map_to_the_same_partitions_as_in_kafka() {
        assert_eq!(partition_of("hello", 50), Some(22));
        assert_eq!(partition_of("polygenelubricants", 50), Some(0));
        assert_eq!(partition_of("console-consumer-1", 50), Some(24));
        assert_eq!(partition_of("g", 0), None);
    }
}
