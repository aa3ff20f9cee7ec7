//! LZ4 frames: the checks that the decoder lacks, and a buffer for the actual size of the blocks.
//!
//! franz-go declares blocks of 4 MiB even for a batch of 100 bytes, and the decoder allocates and zeroes the
//! declared size. So it gets a header with the smallest size that holds every block.

use lz4_flex::frame::FrameDecoder;
use std::io::{self, Cursor, ErrorKind, Read};
use twox_hash::XxHash32;

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const LEGACY_MAGIC: [u8; 4] = [0x02, 0x21, 0x4c, 0x18];
const LEGACY_BLOCK_BYTES: usize = 8 << 20;
/// How far a linked block can refer back.
const WINDOW_BYTES: usize = 64 << 10;
const INDEPENDENT_BLOCKS: u8 = 0x20;
const HAS_BLOCK_CHECKSUMS: u8 = 0x10;
const HAS_CONTENT_SIZE: u8 = 0x08;
const HAS_CONTENT_CHECKSUM: u8 = 0x04;
const END_MARK: [u8; 4] = [0; 4];
/// In a block's length field.
const IS_UNCOMPRESSED: u32 = 1 << 31;
const MIN_MATCH_LEN: usize = 4;
/// The header's code for each block size, and that size in bytes.
const BLOCK_SIZES: [(u8, usize); 4] = [(0x40, 64 << 10), (0x50, 256 << 10), (0x60, 1 << 20), (0x70, 4 << 20)];

/// Streams the frame's contents.
pub(super) fn reader(body: &[u8]) -> impl Read + '_ {
    let decoder =
        |header, blocks, end: &'static [u8]| FrameDecoder::new(Cursor::new(header).chain(blocks).chain(end));
    let Some(frame) = Frame::parse(body) else { return decoder(Vec::new(), body, &[]) };

    let block_size_code = frame.smaller_block_size_code().unwrap_or(frame.block_size_code);
    match frame.before_irregular_end() {
        Some(frame) => decoder(frame.header(block_size_code), frame.blocks, &END_MARK),
        None => decoder(frame.header(block_size_code), frame.blocks, &[]),
    }
}

/// The size of [`reader`]'s buffers: a compressed block, and one decompressed block or two linked ones.
pub(super) fn buffer_bytes(body: &[u8]) -> usize {
    if body.starts_with(&LEGACY_MAGIC) {
        return 2 * LEGACY_BLOCK_BYTES + WINDOW_BYTES;
    }
    // The decoder rejects any other header before it allocates.
    let Some(frame) = Frame::parse(body) else { return 0 };

    let code = frame.smaller_block_size_code().unwrap_or(frame.block_size_code);
    let block = BLOCK_SIZES.iter().find(|&&(known, _)| known == code).map_or(0, |&(_, size)| size);
    let blocks = if frame.flags & INDEPENDENT_BLOCKS == 0 { 3 } else { 2 };
    blocks * block + WINDOW_BYTES
}

/// Rejects linked blocks and a missing end mark, which [`reader`] accepts but Kafka's Java consumer does not.
pub(super) fn check_frame(body: &[u8]) -> io::Result<()> {
    let corrupt = |problem| io::Error::new(ErrorKind::InvalidData, problem);
    let frame = Frame::parse(body).ok_or_else(|| corrupt("the frame header is invalid"))?;

    if frame.flags & INDEPENDENT_BLOCKS == 0 {
        let problem = "the LZ4 frame has linked blocks: configure the producer for independent blocks";
        return Err(io::Error::new(ErrorKind::Unsupported, problem));
    }
    if frame.blocks().any(|block| block.is_none()) {
        return Err(corrupt("the frame ends before its end mark"));
    }
    Ok(())
}

struct Frame<'a> {
    flags: u8,
    block_size_code: u8,
    /// Empty if the header has none.
    content_size: &'a [u8],
    /// Everything after the header.
    blocks: &'a [u8],
}

enum Block<'a> {
    Compressed(&'a [u8]),
    Uncompressed(&'a [u8]),
}

impl<'a> Frame<'a> {
    /// `None` unless the header is complete and its checksum matches.
    fn parse(body: &'a [u8]) -> Option<Self> {
        let (&[flags, block_size_code], rest) = body.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let (content_size, rest) =
            rest.split_at_checked(if flags & HAS_CONTENT_SIZE == 0 { 0 } else { 8 })?;
        let (_checksum, blocks) = rest.split_first()?;

        let frame = Self { flags, block_size_code, content_size, blocks };
        body.starts_with(&frame.header(block_size_code)).then_some(frame)
    }

    fn header(&self, block_size_code: u8) -> Vec<u8> {
        let descriptor = [&[self.flags, block_size_code], self.content_size].concat();
        let [_, checksum, ..] = XxHash32::oneshot(0, &descriptor).to_le_bytes();
        [&MAGIC[..], &descriptor, &[checksum]].concat()
    }

    /// A smaller block size than the declared one, if it holds every block.
    fn smaller_block_size_code(&self) -> Option<u8> {
        let declared = BLOCK_SIZES.iter().position(|&(code, _)| code == self.block_size_code)?;
        let smaller = BLOCK_SIZES.get(..declared)?;
        let &(_, limit) = smaller.last()?;

        let needed = self.blocks().try_fold(0, |max, block| Some(block?.buffer_len(limit)?.max(max)))?;
        smaller.iter().find(|&&(_, size)| size >= needed).map(|&(code, _)| code)
    }

    /// The frame up to an end mark that the decoder rejects. Earlier releases stored frames without one, and
    /// Kafka also accepts an empty uncompressed block. The result has no content size or checksum to verify.
    fn before_irregular_end(&self) -> Option<Self> {
        let mut rest = self.blocks;
        while rest.len() >= END_MARK.len() {
            match split_block(rest)? {
                (Block::Compressed([]), _) => return None,
                (Block::Uncompressed([]), _) => break,
                (_, after) => rest = after.get(self.block_checksum_len()..)?,
            }
        }

        Some(Self {
            flags: self.flags & !(HAS_CONTENT_SIZE | HAS_CONTENT_CHECKSUM),
            block_size_code: self.block_size_code,
            content_size: &[],
            blocks: self.blocks.get(..self.blocks.len() - rest.len())?,
        })
    }

    fn block_checksum_len(&self) -> usize {
        if self.flags & HAS_BLOCK_CHECKSUMS == 0 { 0 } else { 4 }
    }

    /// The blocks before the end mark. If the body ends first, the last item is `None`.
    fn blocks(&self) -> impl Iterator<Item = Option<Block<'a>>> {
        let checksum_len = self.block_checksum_len();
        let mut rest = Some(self.blocks);

        std::iter::from_fn(move || match split_block(rest.take()?) {
            Some((Block::Compressed([]) | Block::Uncompressed([]), _)) => None,
            Some((block, after)) => {
                rest = Some(after.get(checksum_len..).unwrap_or_default());
                Some(Some(block))
            }
            None => Some(None),
        })
    }
}

fn split_block(bytes: &[u8]) -> Option<(Block<'_>, &[u8])> {
    let (field, rest) = bytes.split_first_chunk()?;
    let field = u32::from_le_bytes(*field);

    let (data, rest) = rest.split_at_checked(usize::try_from(field & !IS_UNCOMPRESSED).ok()?)?;
    let block =
        if field & IS_UNCOMPRESSED == 0 { Block::Compressed(data) } else { Block::Uncompressed(data) };
    Some((block, rest))
}

impl Block<'_> {
    /// The larger of its stored and decompressed size. May be `None` above `limit`, or if it is corrupt.
    fn buffer_len(&self, limit: usize) -> Option<usize> {
        match *self {
            Self::Compressed(data) => Some(decompressed_len(data, limit)?.max(data.len())),
            Self::Uncompressed(data) => Some(data.len()),
        }
    }
}

/// Adds up the lengths of the block's literals and matches, until they exceed `limit`.
fn decompressed_len(mut data: &[u8], limit: usize) -> Option<usize> {
    let mut len = 0usize;
    while len <= limit {
        let token = *data.split_off_first()?;
        let literals = read_length(token >> 4, &mut data)?;
        data.split_off(..literals)?;
        len = len.checked_add(literals)?;
        if data.is_empty() {
            return Some(len);
        }

        let _offset = data.split_off(..2)?;
        len = len.checked_add(read_length(token & 0x0f, &mut data)?)?.checked_add(MIN_MATCH_LEN)?;
    }
    None
}

/// A length of 15 continues in further bytes, until one is below 255.
fn read_length(nibble: u8, data: &mut &[u8]) -> Option<usize> {
    let mut len = usize::from(nibble);
    let mut continues = nibble == 0x0f;
    while continues {
        let byte = *data.split_off_first()?;
        len = len.checked_add(usize::from(byte))?;
        continues = byte == u8::MAX;
    }
    Some(len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use std::io::Write;

    fn sample(len: u32) -> Vec<u8> {
        (0..len / 4).flat_map(|i| (i / 7).to_le_bytes()).collect()
    }

    fn incompressible(len: u32) -> Vec<u8> {
        (0..len / 4).flat_map(|seed| XxHash32::oneshot(seed, &[]).to_le_bytes()).collect()
    }

    fn frame(info: FrameInfo, blocks: &[&[u8]]) -> Vec<u8> {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        for block in blocks {
            encoder.write_all(block).unwrap();
            encoder.flush().unwrap();
        }
        encoder.finish().unwrap()
    }

    fn read_all(mut reader: impl Read) -> Result<Vec<u8>, String> {
        let mut body = Vec::new();
        reader.read_to_end(&mut body).map_err(|error| error.to_string())?;
        Ok(body)
    }

    #[test]
    fn the_decoder_gets_the_smallest_size_that_holds_every_block() {
        let cases: [(&[&[u8]], Option<u8>); 7] = [
            (&[&sample(1000)], Some(0x40)),
            (&[&sample(64 << 10), &vec![7; 64 << 10]], Some(0x40)),
            (&[&sample(1000), &vec![7; (64 << 10) + 1]], Some(0x50)),
            (&[&incompressible(100 << 10)], Some(0x50)),
            (&[&sample(1 << 20), &sample(1000), &sample(1 << 20)], Some(0x60)),
            (&[&vec![7; (1 << 20) + 1]], None),
            (&[&sample(1000), &incompressible(2 << 20)], None),
        ];

        for (blocks, code) in cases {
            let body = blocks.concat();
            for info in [
                FrameInfo::new(),
                FrameInfo::new().block_mode(BlockMode::Linked).block_checksums(true),
                FrameInfo::new().content_checksum(true).content_size(Some(body.len() as u64)),
            ] {
                let frame = frame(info.block_size(BlockSize::Max4MB), blocks);
                let smaller = Frame::parse(&frame).unwrap().smaller_block_size_code();

                assert_eq!(smaller, code, "{} bytes", body.len());
                assert!(read_all(reader(&frame)).unwrap() == body, "{} bytes", body.len());
            }
        }
    }

    #[test]
    fn a_damaged_frame_has_the_same_result_as_with_the_declared_size() {
        let info = FrameInfo::new().block_size(BlockSize::Max256KB).content_checksum(true);
        let frame = frame(info, &[&sample(200), &sample(100)]);
        let assert_same = |body: &[u8]| {
            let declared = match Frame::parse(body).and_then(|frame| frame.before_irregular_end()) {
                Some(frame) => [&frame.header(frame.block_size_code), frame.blocks, &END_MARK].concat(),
                None => body.to_vec(),
            };
            assert_eq!(read_all(reader(body)), read_all(FrameDecoder::new(&declared[..])), "{body:?}");
        };

        for at in 0..frame.len() {
            assert_same(&frame[..at]);
            for bit in 0..8 {
                let mut damaged = frame.clone();
                damaged[at] ^= 1 << bit;
                assert_same(&damaged);
            }
        }
    }

    #[test]
    fn a_frame_needs_its_end_mark() {
        for info in [FrameInfo::new(), FrameInfo::new().block_checksums(true).content_size(Some(300))] {
            let frame = frame(info, &[&sample(200), &incompressible(100)]);
            check_frame(&frame).unwrap();

            for len in 0..frame.len() {
                assert!(check_frame(&frame[..len]).is_err(), "{len} of {} bytes", frame.len());
            }
        }
    }

    #[test]
    fn a_frame_with_an_irregular_end_stays_readable() {
        let expected = [sample(200), incompressible(100)].concat();
        let with_checks =
            FrameInfo::new().block_checksums(true).content_checksum(true).content_size(Some(300));

        for (info, trailer_len) in [(FrameInfo::new(), 4), (with_checks, 8)] {
            let frame = frame(info, &[&sample(200), &incompressible(100)]);
            let blocks = &frame[..frame.len() - trailer_len];

            for end in [&[][..], &[0; 3], &IS_UNCOMPRESSED.to_le_bytes()] {
                assert_eq!(read_all(reader(&[blocks, end].concat())).unwrap(), expected, "{end:?}");
            }
            assert!(read_all(reader(&blocks[..blocks.len() - 1])).is_err(), "the last block is incomplete");
        }
    }

    #[test]
    fn linked_blocks_fail_the_check_but_stay_readable() {
        let frame = frame(FrameInfo::new().block_mode(BlockMode::Linked), &[&sample(200)]);

        assert_eq!(check_frame(&frame).unwrap_err().kind(), ErrorKind::Unsupported);
        assert_eq!(read_all(reader(&frame)).unwrap(), sample(200));
    }
}
