//! Random IDs for clusters, directories, topics and group members.

use ottla_wire::Uuid;

const VERSION_BITS: u128 = 0xf000_c000_0000_0000_0000;
const VERSION_4: u128 = 0x4000_8000_0000_0000_0000;

/// Returns a random version 4 UUID. Its text never starts with a dash, which tools would parse as an option.
/// It is never one of the IDs that Kafka reserves.
///
/// # Errors
/// The system's random number generator failed.
pub fn random_uuid() -> std::io::Result<Uuid> {
    loop {
        let mut bytes = [0; 16];
        let filled = rustix::rand::getrandom(&mut bytes[..], rustix::rand::GetRandomFlags::empty())?;
        let bits = u128::from_be_bytes(bytes) & !VERSION_BITS | VERSION_4;
        let id = Uuid::from_bytes(bits.to_be_bytes());
        if filled == bytes.len() && !id.to_string().starts_with('-') {
            return Ok(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_ids_are_unique_version_4_uuids() {
        let ids: std::collections::BTreeSet<_> = (0..1000).map(|_| random_uuid().unwrap()).collect();
        assert_eq!(ids.len(), 1000);
        for id in ids {
            assert_eq!((id.as_bytes()[6] >> 4, id.as_bytes()[8] >> 6), (4, 2));
            assert!(!id.to_string().starts_with('-'));
        }
    }
}
