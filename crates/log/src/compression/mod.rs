//! Kafka's compression codecs for record batch bodies, with a limit on the decompressed size.
//!
//! [`reader`] decompresses as a stream, so that a batch can be validated in a few KiB of memory regardless of
//! its compression ratio.

mod lz4;
mod pool;
mod snappy;
mod streaming;
mod zstandard;

use crate::config::CompressionLevels;
use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use ottla_wire::batch::BatchError;
pub use ottla_wire::batch::Compression;
use std::io::{self, ErrorKind, Read, Write};
pub(crate) use streaming::StreamingCompressor;

/// Why a body could not be (de)compressed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CompressionError {
    /// The decompressed body exceeds the limit.
    #[error("decompressed records exceed the limit of {0} bytes")]
    TooLarge(usize),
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

/// A reader of the decompressed body that fails with [`ErrorKind::FileTooLarge`] after `max` bytes.
///
/// # Errors
/// When the decoder cannot be initialized.
pub fn reader<'a>(compression: Compression, body: &'a [u8], max: usize) -> io::Result<impl Read + 'a> {
    let inner: Box<dyn Read + 'a> = match compression {
        Compression::None => Box::new(body),
        // An empty body is valid: it has no frame and no records.
        Compression::Zstd if body.is_empty() => Box::new(body),
        Compression::Gzip => Box::new(MultiGzDecoder::new(body)),
        Compression::Snappy => Box::new(snappy::Reader::new(body)),
        Compression::Lz4 => Box::new(lz4::reader(body)),
        Compression::Zstd => Box::new(zstandard::reader(body)?),
    };
    Ok(BoundedReader { inner, remaining: max })
}

/// Kafka's checks of a produced body that [`reader`] lacks. Fails with [`ErrorKind::Unsupported`] for a
/// producer's setting. Stored batches are not checked, so that those of earlier releases stay readable.
pub(crate) fn check_produced(compression: Compression, body: &[u8]) -> io::Result<()> {
    if compression == Compression::Lz4 { lz4::check_frame(body) } else { Ok(()) }
}

/// Decompresses the whole body. Memory use follows the actual output, not the size that a header declares.
///
/// # Errors
/// When the body is corrupt or decompresses to more than `max` bytes.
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

/// Maps an error of [`reader`] to either `TooLarge` or `Corrupt`.
pub(crate) fn decode_error(codec: Compression, source: io::Error, max: usize) -> CompressionError {
    if source.kind() == ErrorKind::FileTooLarge {
        CompressionError::TooLarge(max)
    } else {
        CompressionError::Corrupt { codec, source }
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
    let encoded = match compression {
        Compression::None => Ok(body.to_vec()),
        Compression::Gzip => gzip(levels.gzip, body),
        Compression::Snappy => snappy::compress(body),
        Compression::Lz4 => lz4(body),
        Compression::Zstd => zstandard::compress(levels.zstd, body),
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

struct BoundedReader<R> {
    inner: R,
    remaining: usize,
}

impl<R: Read> Read for BoundedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.remaining =
            self.remaining.checked_sub(n).ok_or_else(|| io::Error::from(ErrorKind::FileTooLarge))?;
        Ok(n)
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
