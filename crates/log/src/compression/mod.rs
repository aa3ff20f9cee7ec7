//! Kafka's compression codecs for record batch bodies, with a limit on the decompressed size.
//!
//! Bodies are decompressed as a stream, so that a batch needs only the codec's window in memory, regardless
//! of its compression ratio. All codecs share one bound: see [`limit_memory`].

mod lz4;
mod memory;
mod snappy;
mod streaming;
mod zstandard;
mod zstd_frames;

use crate::config::CompressionLevels;
use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
pub(crate) use memory::CodecMemory;
pub use memory::limit_memory;
use memory::{INPUT_BUFFER_BYTES, Lease, Need};
use ottla_wire::batch::BatchError;
pub use ottla_wire::batch::Compression;
use std::io::{self, ErrorKind, Read, Write};
pub(crate) use streaming::StreamingCompressor;

/// A gzip decoder, or an encoder of any codec but zstd.
const SMALL_CODEC_BYTES: usize = 512 << 10;

/// Why a body could not be (de)compressed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CompressionError {
    /// The decompressed body exceeds the limit.
    #[error("decompressed records exceed the limit of {0} bytes")]
    TooLarge(usize),
    /// The batch may be valid, but the memory limit does not allow the buffer that it needs.
    #[error(
        "the compressed batch needs a buffer of more than {0} bytes, which the broker's memory limit does \
         not allow: send smaller batches, lower the producer's compression level, or raise the limit"
    )]
    NeedsMemory(usize),
    /// The body is not valid for its codec.
    #[error("cannot decompress {codec} records: {source}", codec = .codec.name())]
    Corrupt {
        /// The codec in the batch attributes.
        codec: Compression,
        /// The decoder's error.
        source: io::Error,
    },
    /// The encoder failed.
    #[error("cannot compress records with {codec}: {source}", codec = .codec.name())]
    Encode {
        /// The codec.
        codec: Compression,
        /// The encoder's error.
        source: io::Error,
    },
    /// The enclosing batch is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
}

impl CompressionError {
    pub(crate) fn needs_memory() -> Self {
        Self::NeedsMemory(CodecMemory::current().max_decoder_bytes())
    }
}

/// A body to decompress, to at most `max_bytes`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source<'a> {
    pub codec: Compression,
    pub body: &'a [u8],
    pub max_bytes: usize,
}

/// A body to compress, to at most `max_bytes`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub codec: Compression,
    pub levels: CompressionLevels,
    pub max_bytes: usize,
}

/// A reader of a decompressed body. It fails with [`ErrorKind::FileTooLarge`] beyond the body's limit, and
/// with [`ErrorKind::OutOfMemory`] if the decoder would outgrow its share of the codecs' memory.
pub(crate) struct Decompressor<'a> {
    /// `None` after the end. An LZ4 decoder would go on to another frame, for which it has no lease.
    decoder: Option<Box<dyn Read + 'a>>,
    output_bytes: usize,
    max_bytes: usize,
    affordable_bytes: usize,
    /// Declared last, so that it is released after the decoder is freed.
    _lease: Lease,
}

/// The memory for decoding one body, and the most output that it allows.
#[derive(Clone, Copy, Debug)]
struct DecoderPlan {
    need: Need,
    affordable_bytes: usize,
}

/// Opens a body of at most `max_bytes` when decompressed. Waits until the codecs' memory has room.
pub(crate) fn reader(codec: Compression, body: &[u8], max_bytes: usize) -> io::Result<Decompressor<'_>> {
    let source = Source { codec, body, max_bytes };
    let plan = plan_decoder(source)?;
    let [lease] = CodecMemory::current().lease([plan.need]);
    Decompressor::new(source, plan, lease)
}

/// Opens a decoder and an encoder under one lease, because two threads with a decoder each could otherwise
/// wait for each other.
pub(crate) fn transcoder(
    source: Source<'_>,
    target: Target,
) -> io::Result<(Decompressor<'_>, StreamingCompressor)> {
    let plan = plan_decoder(source)?;
    let mut encoder_need = encoder_need(target.codec, target.levels);
    if target.codec != Compression::None {
        encoder_need.bytes += INPUT_BUFFER_BYTES;
    }

    let [decoder, encoder] = CodecMemory::current().lease([plan.need, encoder_need]);
    Ok((Decompressor::new(source, plan, decoder)?, StreamingCompressor::new(target, encoder)))
}

fn plan_decoder(Source { codec, body, .. }: Source<'_>) -> io::Result<DecoderPlan> {
    let max_need = CodecMemory::current().max_decoder_bytes();
    let bytes = match codec {
        Compression::None => 0,
        Compression::Gzip => SMALL_CODEC_BYTES,
        Compression::Snappy => snappy::buffer_bytes(body),
        Compression::Lz4 => lz4::buffer_bytes(body),
        Compression::Zstd => return Ok(zstandard::plan_decoder(body, max_need)),
    };

    if bytes > max_need {
        return Err(ErrorKind::OutOfMemory.into());
    }
    Ok(DecoderPlan { need: Need::of(bytes), affordable_bytes: usize::MAX })
}

fn encoder_need(codec: Compression, levels: CompressionLevels) -> Need {
    match codec {
        Compression::None => Need::default(),
        Compression::Zstd => zstandard::encoder_need(levels.zstd),
        Compression::Gzip | Compression::Snappy | Compression::Lz4 => Need::of(SMALL_CODEC_BYTES),
    }
}

/// Kafka's checks of a produced body that [`reader`] lacks. Fails with [`ErrorKind::Unsupported`] for a
/// producer's setting. Stored batches are not checked, so that those of earlier releases stay readable.
pub(crate) fn check_produced(compression: Compression, body: &[u8]) -> io::Result<()> {
    if compression == Compression::Lz4 { lz4::check_frame(body) } else { Ok(()) }
}

/// Decompresses the whole body. Memory use follows the actual output, not the size that a header declares.
/// A client's batch may be too large for that, so the broker uses [`crate::record_reader`] for those.
///
/// # Errors
/// When the body is corrupt, needs too much memory, or decompresses to more than `max` bytes.
pub fn decompress_bounded(
    compression: Compression,
    body: &Bytes,
    max: usize,
) -> Result<Bytes, CompressionError> {
    if compression == Compression::None {
        return Ok(body.clone());
    }

    let corrupt = |source: io::Error| decode_error(compression, source, max);
    let mut out = Vec::new();
    reader(compression, body, max).map_err(corrupt)?.read_to_end(&mut out).map_err(corrupt)?;
    Ok(out.into())
}

/// Maps an error from reading a body, or the records in it.
pub(crate) fn decode_error(codec: Compression, source: io::Error, max: usize) -> CompressionError {
    match source.kind() {
        ErrorKind::FileTooLarge => CompressionError::TooLarge(max),
        ErrorKind::OutOfMemory => CompressionError::needs_memory(),
        _ => match source.downcast::<BatchError>() {
            Ok(reason) => CompressionError::Batch(reason),
            Err(source) => CompressionError::Corrupt { codec, source },
        },
    }
}

/// Compresses a body as Kafka's clients do.
///
/// # Errors
/// When the encoder fails, e.g. for a level out of range.
pub fn compress(
    compression: Compression,
    levels: CompressionLevels,
    body: &[u8],
) -> Result<Vec<u8>, CompressionError> {
    let [lease] = CodecMemory::current().lease([encoder_need(compression, levels)]);
    compress_leased(compression, levels, body, lease)
}

fn compress_leased(
    compression: Compression,
    levels: CompressionLevels,
    body: &[u8],
    lease: Lease,
) -> Result<Vec<u8>, CompressionError> {
    let encoded = match compression {
        Compression::None => Ok(body.to_vec()),
        Compression::Gzip => gzip(levels.gzip, body),
        Compression::Snappy => snappy::compress(body),
        Compression::Lz4 => lz4(body),
        Compression::Zstd => zstandard::compress(levels.zstd, body, lease),
    };
    encoded.map_err(|source| CompressionError::Encode { codec: compression, source })
}

fn gzip(level: i32, body: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), gzip_level(level));
    encoder.write_all(body)?;
    encoder.finish()
}

fn gzip_level(level: i32) -> flate2::Compression {
    u32::try_from(level).map_or_else(|_| flate2::Compression::default(), flate2::Compression::new)
}

/// Kafka's LZ4 decoder requires independent blocks.
fn lz4_frame() -> FrameInfo {
    FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent)
}

fn lz4(body: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = FrameEncoder::with_frame_info(lz4_frame(), Vec::new());
    encoder.write_all(body)?;
    encoder.finish().map_err(io::Error::other)
}

impl<'a> Decompressor<'a> {
    fn new(source: Source<'a>, plan: DecoderPlan, mut lease: Lease) -> io::Result<Self> {
        let Source { codec, body, max_bytes } = source;
        let decoder: Box<dyn Read + 'a> = match codec {
            Compression::None => Box::new(body),
            // An empty body is valid: it has no frame and no records.
            Compression::Zstd if body.is_empty() => Box::new(body),
            Compression::Gzip => Box::new(MultiGzDecoder::new(body)),
            Compression::Snappy => Box::new(snappy::Reader::new(body)),
            Compression::Lz4 => Box::new(lz4::reader(body)),
            Compression::Zstd => Box::new(zstandard::reader(body, std::mem::take(&mut lease))?),
        };

        let affordable_bytes = plan.affordable_bytes;
        Ok(Self { decoder: Some(decoder), output_bytes: 0, max_bytes, affordable_bytes, _lease: lease })
    }
}

impl Read for Decompressor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(decoder) = self.decoder.as_mut().filter(|_| !buffer.is_empty()) else { return Ok(0) };

        // One byte more tells a body that ends at the limit from one that goes on.
        let room = self.affordable_bytes.saturating_sub(self.output_bytes).saturating_add(1);
        let room = room.min(buffer.len());
        let len = decoder.read(buffer.get_mut(..room).unwrap_or_default())?;
        self.output_bytes = self.output_bytes.saturating_add(len);

        if len == 0 {
            self.decoder = None;
        }
        if self.output_bytes > self.max_bytes {
            return Err(ErrorKind::FileTooLarge.into());
        }
        if self.output_bytes > self.affordable_bytes {
            return Err(ErrorKind::OutOfMemory.into());
        }
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<u8> {
        (0..200_000u32).flat_map(|i| (i / 7).to_le_bytes()).collect()
    }

    #[test]
    fn every_codec_round_trips() {
        let body = sample();
        for codec in Compression::ALL {
            let compressed = Bytes::from(compress(codec, CompressionLevels::default(), &body).unwrap());
            assert_eq!(decompress_bounded(codec, &compressed, body.len()).unwrap(), body, "{codec:?}");
        }
    }

    #[test]
    fn output_is_bounded() {
        let body = vec![0; 10 << 20];
        for codec in Compression::ALL.into_iter().skip(1) {
            let compressed = Bytes::from(compress(codec, CompressionLevels::default(), &body).unwrap());
            assert!(compressed.len() < body.len() / 15, "{codec:?}");
            let result = decompress_bounded(codec, &compressed, 1 << 20);
            assert!(matches!(result, Err(CompressionError::TooLarge(_))), "{codec:?}: {result:?}");
        }
    }

    #[test]
    fn a_decoder_allocates_no_more_than_its_lease() {
        let body = sample().repeat(7);
        let lz4_with = |info: FrameInfo| {
            let mut encoder = FrameEncoder::with_frame_info(info.block_size(BlockSize::Max4MB), Vec::new());
            encoder.write_all(&body).unwrap();
            (Compression::Lz4, encoder.finish().unwrap())
        };
        let ours = |codec| (codec, compress(codec, CompressionLevels::default(), &body).unwrap());
        let raw_snappy = snap::raw::Encoder::new().compress_vec(&body).unwrap();

        let memory = CodecMemory::for_this_thread(32 << 20);
        for (codec, compressed) in [
            ours(Compression::Gzip),
            ours(Compression::Snappy),
            ours(Compression::Lz4),
            (Compression::Snappy, raw_snappy),
            lz4_with(FrameInfo::new()),
            lz4_with(FrameInfo::new().block_mode(BlockMode::Linked)),
        ] {
            let mut leased = 0;
            let used = allocation_counter::measure(|| {
                let mut decompressor = reader(codec, &compressed, usize::MAX).unwrap();
                leased = memory.leased_bytes() as u64;
                assert_eq!(io::copy(&mut decompressor, &mut io::sink()).unwrap(), body.len() as u64);
            });
            assert!(used.bytes_max <= leased + 1024, "{codec:?}: {used:?} with a lease of {leased}");
            assert_eq!(memory.leased_bytes(), 0);
        }
    }

    #[test]
    fn a_snappy_block_that_exceeds_the_memory_limit_is_rejected() {
        CodecMemory::for_this_thread(32 << 20);
        let read = |len| {
            let block = snap::raw::Encoder::new().compress_vec(&vec![0; len]).unwrap();
            decompress_bounded(Compression::Snappy, &block.into(), usize::MAX).map(|body| body.len())
        };

        assert_eq!(read(22 << 20).unwrap(), 22 << 20, "no batch of 1 MiB holds more");
        assert!(matches!(read(24 << 20), Err(CompressionError::NeedsMemory(_))));
    }

    #[test]
    fn damaged_bodies_are_errors_not_panics() {
        let body = sample();
        for codec in Compression::ALL.into_iter().skip(1) {
            let compressed = compress(codec, CompressionLevels::default(), &body).unwrap();
            assert!(
                decompress_bounded(codec, &compressed[..compressed.len() / 2].to_vec().into(), 1 << 30)
                    .is_err(),
                "{codec:?}"
            );

            let mut state = 1u64;
            for _ in 0..200 {
                let mut bad = compressed.clone();
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(3);
                let at = usize::try_from(state >> 40).unwrap() % 64.min(bad.len());
                bad[at] ^= u8::try_from(state >> 20 & 0xff).unwrap() | 1;
                if let Ok(out) = decompress_bounded(codec, &bad.into(), body.len() * 2) {
                    assert!(out.len() <= body.len() * 2);
                }
            }
        }
    }
}
