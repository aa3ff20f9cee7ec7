//! Streaming compression of a batch body.

use super::memory::{INPUT_BUFFER_BYTES, Lease};
use super::zstandard::ZstdWriter;
use super::{Compression, CompressionError, Target, compress_leased, lz4_frame, snappy};
use flate2::write::GzEncoder;
use lz4_flex::frame::FrameEncoder;
use std::io::{self, ErrorKind, Write};

/// Compresses a body of any size incrementally. One that fits the input buffer, as nearly all do, is
/// compressed in one shot. Writes fail with [`ErrorKind::FileTooLarge`] once the output exceeds the limit.
pub(crate) struct StreamingCompressor {
    target: Target,
    uncompressed: Vec<u8>,
    encoder: Option<Encoder>,
    /// Declared last, so that it is released after the encoder is freed.
    lease: Lease,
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
    pub(super) fn new(target: Target, lease: Lease) -> Self {
        let encoder = (target.codec == Compression::None).then(|| Encoder::None(Output::new(target)));
        Self { target, uncompressed: Vec::new(), encoder, lease }
    }

    /// Finishes the stream and returns the compressed body.
    ///
    /// # Errors
    /// When the encoder fails, or the output exceeds the limit.
    pub(crate) fn finish(self) -> Result<Vec<u8>, CompressionError> {
        let Target { codec, levels, max_bytes } = self.target;
        let map_error = |source: io::Error| match source.kind() {
            ErrorKind::FileTooLarge => CompressionError::TooLarge(max_bytes),
            _ => CompressionError::Encode { codec, source },
        };

        let Some(mut encoder) = self.encoder else {
            let compressed = compress_leased(codec, levels, &self.uncompressed, self.lease)?;
            return if compressed.len() > max_bytes {
                Err(CompressionError::TooLarge(max_bytes))
            } else {
                Ok(compressed)
            };
        };

        encoder.write_all(&self.uncompressed).map_err(map_error)?;
        encoder.finish().map(|output| output.bytes).map_err(map_error)
    }

    fn encode_buffer(&mut self) -> io::Result<()> {
        if self.encoder.is_none() {
            self.encoder = Some(Encoder::new(self.target, &mut self.lease)?);
        }
        if let Some(encoder) = &mut self.encoder {
            encoder.write_all(&self.uncompressed)?;
        }
        self.uncompressed.clear();
        Ok(())
    }
}

impl Write for StreamingCompressor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(Encoder::None(output)) = &mut self.encoder {
            return output.write(bytes);
        }

        if self.uncompressed.len() == INPUT_BUFFER_BYTES {
            self.encode_buffer()?;
        }
        let taken = bytes.get(..INPUT_BUFFER_BYTES - self.uncompressed.len()).unwrap_or(bytes);
        self.uncompressed.extend_from_slice(taken);
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Encoder {
    fn new(target: Target, lease: &mut Lease) -> io::Result<Self> {
        let levels = target.levels;
        let output = Output::new(target);
        Ok(match target.codec {
            Compression::None => Self::None(output),
            Compression::Gzip => Self::Gzip(GzEncoder::new(output, super::gzip_level(levels.gzip))),
            Compression::Snappy => Self::Snappy(Box::new(snappy::Writer::new(output)?)),
            Compression::Lz4 => Self::Lz4(Box::new(FrameEncoder::with_frame_info(lz4_frame(), output))),
            Compression::Zstd => Self::Zstd(ZstdWriter::new(output, levels.zstd, std::mem::take(lease))?),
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
            Self::Lz4(encoder) => encoder.finish().map_err(io::Error::from),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}

impl Output {
    fn new(target: Target) -> Self {
        Self { bytes: Vec::new(), max: target.max_bytes }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.bytes.len().saturating_add(bytes.len());
        if len > self.max {
            return Err(ErrorKind::FileTooLarge.into());
        }

        // Doubling would overshoot the limit, and copy a nearly full buffer.
        if len > self.bytes.capacity() && len > self.max / 4 {
            self.bytes.reserve_exact(self.max - self.bytes.len());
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
    use crate::compression::{Source, decompress_bounded, transcoder};
    use crate::config::CompressionLevels;

    fn compress_repeated(
        codec: Compression,
        chunk: &[u8],
        times: usize,
        max: usize,
    ) -> Result<Vec<u8>, CompressionError> {
        let source = Source { codec: Compression::None, body: &[], max_bytes: 0 };
        let target = Target { codec, levels: CompressionLevels::default(), max_bytes: max };
        let (_, mut compressor) = transcoder(source, target).unwrap();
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
