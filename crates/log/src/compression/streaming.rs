//! Streaming compression of a batch body.

use super::zstandard::ZstdWriter;
use super::{Compression, CompressionError, compress, lz4_frame, snappy};
use crate::config::CompressionLevels;
use flate2::write::GzEncoder;
use lz4_flex::frame::FrameEncoder;
use std::io::{self, ErrorKind, Write};

/// Bodies up to this size, which is nearly all of them, are compressed in one shot.
const ONE_SHOT_MAX_BYTES: usize = 1 << 20;

/// Compresses a body of any size incrementally. It buffers about 1 MiB of input, plus the output. Writes fail
/// with [`ErrorKind::FileTooLarge`] once the output exceeds the limit.
pub struct StreamingCompressor {
    codec: Compression,
    levels: CompressionLevels,
    max: usize,
    uncompressed: Vec<u8>,
    encoder: Option<Encoder>,
}

enum Encoder {
    None(Output),
    Gzip(GzEncoder<Output>),
    Snappy(Box<snappy::Writer<Output>>),
    Lz4(Box<FrameEncoder<Output>>),
    Zstd(ZstdWriter<Output>),
}

/// The compressed bytes so far.
struct Output {
    bytes: Vec<u8>,
    max: usize,
}

impl StreamingCompressor {
    /// `max` limits the size of the compressed body, in bytes.
    pub fn new(codec: Compression, levels: CompressionLevels, max: usize) -> Self {
        Self { codec, levels, max, uncompressed: Vec::new(), encoder: None }
    }

    /// Finishes the stream and returns the compressed body.
    ///
    /// # Errors
    /// When the encoder fails, or the output exceeds the limit.
    pub fn finish(self) -> Result<Vec<u8>, CompressionError> {
        let codec = self.codec;
        let map_error = |source: io::Error| match source.kind() {
            ErrorKind::FileTooLarge => CompressionError::TooLarge(self.max),
            _ => CompressionError::Encode { codec, source },
        };

        let Some(mut encoder) = self.encoder else {
            let compressed = compress(codec, self.levels, &self.uncompressed)?;
            return if compressed.len() > self.max {
                Err(CompressionError::TooLarge(self.max))
            } else {
                Ok(compressed)
            };
        };

        encoder.write_all(&self.uncompressed).map_err(map_error)?;
        encoder.finish().map(|output| output.bytes).map_err(map_error)
    }
}

impl Write for StreamingCompressor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.uncompressed.extend_from_slice(bytes);
        if self.uncompressed.len() > ONE_SHOT_MAX_BYTES {
            if self.encoder.is_none() {
                let output = Output { bytes: Vec::new(), max: self.max };
                self.encoder = Some(Encoder::new(self.codec, self.levels, output)?);
            }
            if let Some(encoder) = &mut self.encoder {
                encoder.write_all(&self.uncompressed)?;
            }
            self.uncompressed.clear();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Encoder {
    fn new(codec: Compression, levels: CompressionLevels, output: Output) -> io::Result<Self> {
        Ok(match codec {
            Compression::None => Self::None(output),
            Compression::Gzip => Self::Gzip(GzEncoder::new(output, super::gzip_level(levels.gzip))),
            Compression::Snappy => Self::Snappy(Box::new(snappy::Writer::new(output)?)),
            Compression::Lz4 => Self::Lz4(Box::new(FrameEncoder::with_frame_info(lz4_frame(), output))),
            Compression::Zstd => Self::Zstd(ZstdWriter::new(output, levels.zstd)?),
        })
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::None(writer) => writer.write_all(bytes),
            Self::Gzip(writer) => writer.write_all(bytes),
            Self::Snappy(writer) => writer.write_all(bytes),
            Self::Lz4(writer) => writer.write_all(bytes),
            Self::Zstd(writer) => writer.write_all(bytes),
        }
    }

    fn finish(self) -> io::Result<Output> {
        match self {
            Self::None(output) => Ok(output),
            Self::Gzip(encoder) => encoder.finish(),
            Self::Snappy(encoder) => encoder.finish(),
            Self::Lz4(encoder) => encoder.finish().map_err(io::Error::other),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len().saturating_add(bytes.len()) > self.max {
            return Err(ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::decompress_bounded;

    fn compress_repeated(
        codec: Compression,
        chunk: &[u8],
        times: usize,
        max: usize,
    ) -> Result<Vec<u8>, CompressionError> {
        let mut compressor = StreamingCompressor::new(codec, CompressionLevels::default(), max);
        for _ in 0..times {
            match compressor.write_all(chunk) {
                Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                    return Err(CompressionError::TooLarge(max));
                }
                written => written.unwrap(),
            }
        }
        compressor.finish()
    }

    #[test]
    fn chunked_input_round_trips() {
        let chunk: Vec<u8> = (0..30_011u32).flat_map(|i| (i / 5).to_le_bytes()).collect();
        for codec in Compression::ALL {
            for times in [0, 1, 40] {
                let body = compress_repeated(codec, &chunk, times, 10 << 20).unwrap();
                let decompressed = decompress_bounded(codec, &body.into(), 10 << 20).unwrap();
                assert_eq!(decompressed, chunk.repeat(times), "{codec:?} {times}");
            }
        }
    }

    #[test]
    fn rejects_output_above_the_limit() {
        let chunk: Vec<u8> =
            (0..100_000u32).flat_map(|i| i.wrapping_mul(0x9e37_79b9).to_le_bytes()).collect();
        for codec in Compression::ALL {
            for times in [1, 20] {
                let result = compress_repeated(codec, &chunk, times, 100_000);
                assert!(matches!(result, Err(CompressionError::TooLarge(100_000))), "{codec:?} {times}");
            }
        }
    }
}
