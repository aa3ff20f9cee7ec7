//! The hash of a group's topics, as Apache Kafka computes it. With a different hash, a group would rebalance
//! whenever its coordinator moves between Ottla and Apache Kafka.

use ottla_quorum::MetadataImage;
use ottla_quorum::image::TopicImage;
use twox_hash::XxHash3_64;

use crate::group::Str;

/// The version of a topic's hash.
const MAGIC: u8 = 0;

/// Hashes the IDs, partition counts and replica racks of the topics that exist. `names` must be sorted.
pub(in crate::group) fn metadata_hash<'a>(
    names: impl IntoIterator<Item = &'a Str>,
    image: &MetadataImage,
) -> i64 {
    let topics = names.into_iter().filter_map(|name| image.topics.by_name(name));
    let hashes: Vec<u8> = topics.flat_map(|topic| topic_hash(topic, image).to_le_bytes()).collect();
    if hashes.is_empty() { 0 } else { XxHash3_64::oneshot(&hashes).cast_signed() }
}

fn topic_hash(topic: &TopicImage, image: &MetadataImage) -> u64 {
    let mut input = vec![MAGIC];
    input.extend(topic.id.as_bytes().chunks(8).flat_map(|half| half.iter().rev()));
    put_text(&mut input, &topic.name);
    put_count(&mut input, topic.partitions.len());

    for (index, partition) in &topic.partitions {
        input.extend(index.to_le_bytes());
        let racks = partition.replicas.iter().filter_map(|id| image.broker(*id)?.rack.as_deref());
        let mut racks: Vec<&str> = racks.collect();
        racks.sort_unstable();
        for rack in racks {
            put_count(&mut input, rack.encode_utf16().count());
            put_text(&mut input, rack);
        }
    }

    XxHash3_64::oneshot(&input)
}

/// Appends a Java string: its UTF-16 code units, then their count.
fn put_text(input: &mut Vec<u8>, text: &str) {
    input.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    put_count(input, text.encode_utf16().count());
}

fn put_count(input: &mut Vec<u8>, count: usize) {
    input.extend(i32::try_from(count).unwrap_or(i32::MAX).to_le_bytes());
}
