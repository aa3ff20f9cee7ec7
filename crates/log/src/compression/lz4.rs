//! Reads LZ4 frames with a buffer for the actual size of their blocks.
//!
//! franz-go declares blocks of 4 MiB even for a batch of 100 bytes, and the decoder allocates and zeroes the
//! declared size. So it gets a header with a smaller size first, and the next larger one if that fails.

use lz4_flex::frame::FrameDecoder;
use std::io::{self, Chain, Cursor, ErrorKind, Read};
use twox_hash::XxHash32;

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const HAS_CONTENT_SIZE: u8 = 0x08;
/// The header's code for each block size, and that size in bytes.
const BLOCK_SIZES: [(u8, usize); 4] = [(0x40, 64 << 10), (0x50, 256 << 10), (0x60, 1 << 20), (0x70, 4 << 20)];
/// The compression ratio that the first attempt allows for.
const EXPECTED_RATIO: usize = 4;

/// Reads a replacement header, which may be empty, and then the rest of the body.
type Decoder<'a> = FrameDecoder<Chain<Cursor<Vec<u8>>, &'a [u8]>>;

/// Streams the frame's contents.
pub(super) struct Reader<'a> {
    body: &'a [u8],
    decoder: Decoder<'a>,
    /// The block size that the decoder was given, if it is below the declared one.
    reduced_size: Option<usize>,
    position: u64,
}

impl<'a> Reader<'a> {
    pub(super) fn new(body: &'a [u8]) -> Self {
        // Batches have at most 1 MiB with the clients' defaults.
        let expected_size = body.len().saturating_mul(EXPECTED_RATIO).min(1 << 20);
        let (decoder, reduced_size) = decoder(body, expected_size);
        Self { body, decoder, reduced_size, position: 0 }
    }

    /// A new decoder first skips what the caller already has.
    fn read_next(&mut self, skip: u64, buffer: &mut [u8]) -> io::Result<usize> {
        if skip > 0 && io::copy(&mut self.decoder.by_ref().take(skip), &mut io::sink())? < skip {
            return Err(ErrorKind::UnexpectedEof.into());
        }

        let n = self.decoder.read(buffer)?;
        self.position += n as u64;
        Ok(n)
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut result = self.read_next(0, buffer);
        while let (Err(_), Some(failed_size)) = (&result, self.reduced_size) {
            (self.decoder, self.reduced_size) = decoder(self.body, failed_size + 1);
            result = self.read_next(self.position, buffer);
        }
        result
    }
}

/// A decoder for blocks of at least `min_size` bytes, and its block size if that is below the declared one.
fn decoder(body: &[u8], min_size: usize) -> (Decoder<'_>, Option<usize>) {
    let reduced = BLOCK_SIZES.into_iter().find(|&(_, size)| size >= min_size).and_then(|(code, size)| {
        let (header, blocks) = reduce_block_size(body, code)?;
        Some((header, blocks, Some(size)))
    });

    let (header, rest, size) = reduced.unwrap_or((Vec::new(), body, None));
    (FrameDecoder::new(Cursor::new(header).chain(rest)), size)
}

/// If the header is valid and declares larger blocks: the same header with `code`, and what follows it.
fn reduce_block_size(body: &[u8], code: u8) -> Option<(Vec<u8>, &[u8])> {
    let (&[flags, declared], rest) = body.strip_prefix(&MAGIC)?.split_first_chunk()?;
    if declared <= code || !BLOCK_SIZES.iter().any(|&(known, _)| known == declared) {
        return None;
    }

    let (content_size, rest) = rest.split_at_checked(if flags & HAS_CONTENT_SIZE == 0 { 0 } else { 8 })?;
    let (_checksum, blocks) = rest.split_first()?;
    let is_valid = body.starts_with(&header(flags, declared, content_size));
    is_valid.then(|| (header(flags, code, content_size), blocks))
}

fn header(flags: u8, block_size: u8, content_size: &[u8]) -> Vec<u8> {
    let descriptor = [&[flags, block_size], content_size].concat();
    let [_, checksum, ..] = XxHash32::oneshot(0, &descriptor).to_le_bytes();
    [&MAGIC[..], &descriptor, &[checksum]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use std::io::Write;

    fn sample(len: u32) -> Vec<u8> {
        (0..len / 4).flat_map(|i| (i / 7).to_le_bytes()).collect()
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
    fn the_block_size_grows_only_as_far_as_a_block_needs() {
        let [tiny, small, full, large] = [1000, 100 << 10, 1 << 20, 3 << 20].map(|len| vec![7; len]);
        let varied = sample(1 << 20);
        let cases: [(&[&[u8]], Option<usize>); 6] = [
            (&[&tiny], Some(64 << 10)),
            (&[&tiny, &small], Some(256 << 10)),
            (&[&full], Some(1 << 20)),
            (&[&varied, &tiny, &varied], Some(1 << 20)),
            (&[&large], None),
            (&[&sample(1000), &small, &sample(2000), &large, &tiny], None),
        ];

        for (blocks, reduced_size) in cases {
            let body = blocks.concat();
            for info in [
                FrameInfo::new(),
                FrameInfo::new().block_mode(BlockMode::Linked).block_checksums(true),
                FrameInfo::new().content_checksum(true).content_size(Some(body.len() as u64)),
            ] {
                let frame = frame(info.block_size(BlockSize::Max4MB), blocks);
                let mut reader = Reader::new(&frame);

                assert!(read_all(&mut reader).unwrap() == body, "{} bytes", body.len());
                assert_eq!(reader.reduced_size, reduced_size, "{} bytes", body.len());
            }
        }
    }

    #[test]
    fn a_damaged_frame_has_the_same_result_as_with_the_declared_size() {
        let info = FrameInfo::new().block_size(BlockSize::Max256KB).content_checksum(true);
        let frame = frame(info, &[&sample(200), &sample(100)]);
        let assert_same = |body: &[u8]| {
            assert_eq!(read_all(Reader::new(body)), read_all(FrameDecoder::new(body)), "{body:?}");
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
}
