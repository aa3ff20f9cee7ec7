//! Key-based partitioning, which must match the Java producer.

use ottla_wire::murmur2;

/// Returns the partition for a key, out of `count` partitions.
pub fn of_key(key: &[u8], count: usize) -> usize {
    usize::try_from(murmur2(key) & 0x7fff_ffff).unwrap_or_default() % count.max(1)
}
