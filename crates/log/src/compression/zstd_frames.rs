//! Reads from the headers of zstd frames (RFC 8878) how much memory their decoder fills.

use bytes::Buf;

const MAGIC: u64 = 0xfd2f_b528;
/// Its lowest four bits are arbitrary.
const SKIPPABLE_MAGIC: u64 = 0x184d_2a50;
const IS_SINGLE_SEGMENT: u64 = 0x20;
const HAS_CHECKSUM: u64 = 0x04;
const REPEATED_BYTE_BLOCK: u64 = 1;
const COMPRESSED_BLOCK: u64 = 2;
const MAX_BLOCK_BYTES: u64 = 128 << 10;

/// Upper bounds over all frames of a body, up to the first damaged header, where the decoder also stops.
#[derive(Debug, Default)]
struct FrameSizes {
    /// The largest window. A later frame with a smaller one still cycles through all of the buffer.
    window: u64,
    output: u64,
}

/// The most output that a decoder retains for `body`. A small batch fills only the start of a large window.
pub(super) fn history_bytes(mut body: &[u8]) -> usize {
    let mut sizes = FrameSizes::default();
    while sizes.add_frame(&mut body).is_some() {}
    usize::try_from(sizes.window.min(sizes.output)).unwrap_or(usize::MAX)
}

impl FrameSizes {
    fn add_frame(&mut self, rest: &mut &[u8]) -> Option<()> {
        let magic = number(rest, 4)?;
        if magic & !0x0f == SKIPPABLE_MAGIC {
            let len = number(rest, 4)?;
            return skip(rest, len);
        }
        if magic != MAGIC {
            return None;
        }

        let flags = number(rest, 1)?;
        self.window = self.window.max(window_bytes(flags, rest)?);
        self.add_blocks(rest)?;
        skip(rest, if flags & HAS_CHECKSUM == 0 { 0 } else { 4 })
    }

    fn add_blocks(&mut self, rest: &mut &[u8]) -> Option<()> {
        loop {
            let header = number(rest, 3)?;
            let kind = (header >> 1) & 3;
            let size = header >> 3;

            self.output += if kind == COMPRESSED_BLOCK { MAX_BLOCK_BYTES } else { size };
            skip(rest, if kind == REPEATED_BYTE_BLOCK { 1 } else { size })?;
            if header & 1 == 1 {
                return Some(());
            }
        }
    }
}

/// Reads the frame header after its flags. The decoder allocates no more than a declared content size.
fn window_bytes(flags: u64, rest: &mut &[u8]) -> Option<u64> {
    let is_single_segment = flags & IS_SINGLE_SEGMENT != 0;
    let mut window = u64::MAX;
    if !is_single_segment {
        let descriptor = number(rest, 1)?;
        let base = 1u64 << (10 + (descriptor >> 3));
        window = base + base / 8 * (descriptor & 7);
    }

    let dictionary_id_len = (1 << (flags & 3)) >> 1;
    skip(rest, dictionary_id_len)?;

    let content_size = match flags >> 6 {
        0 if is_single_segment => number(rest, 1)?,
        0 => u64::MAX,
        1 => number(rest, 2)? + 256,
        2 => number(rest, 4)?,
        _ => number(rest, 8)?,
    };
    Some(window.min(content_size))
}

fn number(rest: &mut &[u8], len: usize) -> Option<u64> {
    rest.try_get_uint_le(len).ok()
}

fn skip(rest: &mut &[u8], len: u64) -> Option<()> {
    rest.split_off(..usize::try_from(len).ok()?).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn frame(len: usize, window_log: u32, declares_size: bool) -> Vec<u8> {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(window_log).unwrap();
        encoder.include_checksum(true).unwrap();
        encoder.set_pledged_src_size(declares_size.then_some(len as u64)).unwrap();
        encoder.write_all(&b"ab".repeat(len / 2)).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn the_history_is_the_window_or_the_output_if_that_is_smaller() {
        assert_eq!(history_bytes(&frame(1000, 27, false)), 128 << 10);
        assert_eq!(history_bytes(&frame(3 << 20, 21, false)), 2 << 20);
        assert_eq!(history_bytes(&frame(3 << 20, 21, true)), 2 << 20);
        for len in [200, 1000, 3 << 20] {
            assert_eq!(history_bytes(&frame(len, 27, true)), len);
        }
    }

    #[test]
    fn a_later_frame_fills_the_window_of_an_earlier_one() {
        let skippable = b"\x53\x2a\x4d\x18\x02\0\0\0ab".to_vec();
        let body = [frame(1000, 22, false), skippable, frame(5 << 20, 17, false)].concat();
        assert_eq!(history_bytes(&body), 4 << 20);
        assert_eq!(history_bytes(&body[..body.len() - 6]), 4 << 20, "the decoder fails only at the end");
    }
}
