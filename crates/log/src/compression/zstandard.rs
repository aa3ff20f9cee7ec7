//! The zstd codec, with contexts that are reused.
//!
//! A context has several MiB, which the allocator maps from the kernel. A new one for each batch would cost
//! more in page faults than the decompression itself.

use super::pool::ContextPool;
use std::io::{self, ErrorKind, Read, Write};
use zstd::stream::raw::{CParameter, DParameter, InBuffer, Operation, OutBuffer, WriteBuf};
use zstd::stream::zio;
use zstd::zstd_safe::{self, CCtx, DCtx, ErrorCode, ResetDirective};

/// Largest window that is accepted (2^27 = 128 MiB, zstd's own default); memory is used only for the part
/// that is filled.
const WINDOW_LOG_MAX: u32 = 27;

/// Higher levels would size their tables for far more than a batch: 700 MiB for a stream at level 22.
const MAX_UNLIMITED_LEVEL: i32 = 9;
/// The default level's window, and the largest tables that zstd itself chooses for a body of 1 MiB.
const ENCODER_LIMITS: [CParameter; 3] =
    [CParameter::WindowLog(21), CParameter::HashLog(21), CParameter::ChainLog(21)];

const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The flags of a frame header that declare a content size.
const HAS_CONTENT_SIZE: u8 = 0xe0;

/// By the window descriptor of the frames that they have read.
type DecoderPool = ContextPool<u8, DCtx<'static>>;
/// By level.
type EncoderPool = ContextPool<i32, CCtx<'static>>;

/// A decoder has 2.5 MiB at the default level and 8.5 MiB at level 19. Only as much is resident as its
/// largest batch has filled.
static DECODERS: DecoderPool = ContextPool::new(32 << 20);
static ENCODERS: EncoderPool = ContextPool::new(MAX_ENCODER_BYTES);
/// Holds an encoder of any level, or five of the default level.
const MAX_ENCODER_BYTES: usize = 20 << 20;

/// Decompresses all frames of the body.
pub(super) fn reader(body: &[u8]) -> io::Result<impl Read + '_> {
    Ok(zio::Reader::new(body, PooledDecoder::take(&DECODERS, body)?))
}

/// Compresses in one shot, which needs memory for the body's size instead of the level's full window.
pub(super) fn compress(level: i32, body: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = PooledEncoder::take(&ENCODERS, level)?;
    let mut compressed = Vec::with_capacity(zstd_safe::compress_bound(body.len()));
    encoder.context()?.compress2(&mut compressed, body).map_err(io_error)?;
    Ok(compressed)
}

/// Compresses a stream into one frame.
pub(super) struct ZstdWriter<W>(zio::Writer<W, PooledEncoder<'static>>);

impl<W: Write> ZstdWriter<W> {
    pub(super) fn new(output: W, level: i32) -> io::Result<Self> {
        Ok(Self(zio::Writer::new(output, PooledEncoder::take(&ENCODERS, level)?)))
    }

    pub(super) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        self.0.finish()?;
        Ok(self.0.into_inner().0)
    }
}

/// The window descriptor, if it alone decides the size of the decoder's buffer.
///
/// A decoder with a larger buffer than a frame needs accepts some corrupt frames that consumers reject.
/// So a decoder is reused only for the same size. With a content size, a new one allocates no more than that.
fn reusable_window(body: &[u8]) -> Option<u8> {
    let &[flags, window] = body.strip_prefix(&MAGIC)?.first_chunk()?;
    let is_single_frame = || zstd_safe::find_frame_compressed_size(body) == Ok(body.len());
    (flags & HAS_CONTENT_SIZE == 0 && is_single_frame()).then_some(window)
}

/// Returns its context to the pool when it is dropped, if it is reusable.
struct PooledDecoder<'a> {
    pool: &'a DecoderPool,
    window: Option<u8>,
    context: Option<DCtx<'static>>,
}

impl<'a> PooledDecoder<'a> {
    fn take(pool: &'a DecoderPool, body: &[u8]) -> io::Result<Self> {
        let window = reusable_window(body);
        let context = window.and_then(|window| pool.take(window)).or_else(DCtx::try_create);
        let mut decoder = Self { pool, window, context };

        // The previous user may have stopped within a frame.
        decoder.reinit()?;
        decoder.context()?.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).map_err(io_error)?;
        Ok(decoder)
    }

    fn context(&mut self) -> io::Result<&mut DCtx<'static>> {
        self.context.as_mut().ok_or_else(|| ErrorKind::OutOfMemory.into())
    }
}

impl Operation for PooledDecoder<'_> {
    fn run<C: WriteBuf + ?Sized>(
        &mut self,
        input: &mut InBuffer<'_>,
        output: &mut OutBuffer<'_, C>,
    ) -> io::Result<usize> {
        self.context()?.decompress_stream(output, input).map_err(io_error)
    }

    fn reinit(&mut self) -> io::Result<()> {
        self.context()?.reset(ResetDirective::SessionOnly).map(drop).map_err(io_error)
    }

    fn finish<C: WriteBuf + ?Sized>(
        &mut self,
        _: &mut OutBuffer<'_, C>,
        finished_frame: bool,
    ) -> io::Result<usize> {
        if finished_frame { Ok(0) } else { Err(io::Error::new(ErrorKind::UnexpectedEof, "incomplete frame")) }
    }
}

impl Drop for PooledDecoder<'_> {
    fn drop(&mut self) {
        if let Some((window, context)) = self.window.zip(self.context.take()) {
            let bytes = context.sizeof();
            self.pool.put(window, context, bytes);
        }
    }
}

/// Returns its context to the pool when it is dropped.
struct PooledEncoder<'a> {
    pool: &'a EncoderPool,
    level: i32,
    context: Option<CCtx<'static>>,
}

impl<'a> PooledEncoder<'a> {
    fn take(pool: &'a EncoderPool, level: i32) -> io::Result<Self> {
        let mut encoder = Self { pool, level, context: pool.take(level).or_else(CCtx::try_create) };

        // The previous user may have stopped within a frame.
        encoder.reinit()?;
        encoder.context()?.set_parameter(CParameter::CompressionLevel(level)).map_err(io_error)?;

        if level > MAX_UNLIMITED_LEVEL {
            for limit in ENCODER_LIMITS {
                encoder.context()?.set_parameter(limit).map_err(io_error)?;
            }
        }
        Ok(encoder)
    }

    fn context(&mut self) -> io::Result<&mut CCtx<'static>> {
        self.context.as_mut().ok_or_else(|| ErrorKind::OutOfMemory.into())
    }
}

impl Operation for PooledEncoder<'_> {
    fn run<C: WriteBuf + ?Sized>(
        &mut self,
        input: &mut InBuffer<'_>,
        output: &mut OutBuffer<'_, C>,
    ) -> io::Result<usize> {
        self.context()?.compress_stream(output, input).map_err(io_error)
    }

    fn reinit(&mut self) -> io::Result<()> {
        self.context()?.reset(ResetDirective::SessionOnly).map(drop).map_err(io_error)
    }

    fn finish<C: WriteBuf + ?Sized>(&mut self, output: &mut OutBuffer<'_, C>, _: bool) -> io::Result<usize> {
        self.context()?.end_stream(output).map_err(io_error)
    }
}

impl Drop for PooledEncoder<'_> {
    fn drop(&mut self) {
        if let Some(context) = self.context.take() {
            let bytes = context.sizeof();
            self.pool.put(self.level, context, bytes);
        }
    }
}

fn io_error(code: ErrorCode) -> io::Error {
    io::Error::other(zstd_safe::get_error_name(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(salt: u32) -> Vec<u8> {
        (0..100_000u32).flat_map(|i| ((i / 7) ^ salt).to_le_bytes()).collect()
    }

    /// Without a content size, as the Java client writes it, so that the decoder allocates the whole window.
    fn frame(body: &[u8], window_log: u32) -> Vec<u8> {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(window_log).unwrap();
        encoder.write_all(body).unwrap();
        encoder.finish().unwrap()
    }

    fn decode(pool: &DecoderPool, frames: &[u8], max: u64) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        zio::Reader::new(frames, PooledDecoder::take(pool, frames)?).take(max).read_to_end(&mut body)?;
        Ok(body)
    }

    #[test]
    fn a_decoder_keeps_its_window_unless_the_pool_is_too_small() {
        let pool = ContextPool::new(10 << 20);

        for (window_log, kept_mib) in [(23, 8), (24, 0)] {
            let frame = frame(&sample(0), window_log);
            decode(&pool, &frame, u64::MAX).unwrap();

            let mut next = PooledDecoder::take(&pool, &frame).unwrap();
            assert_eq!(next.context().unwrap().sizeof() >> 20, kept_mib);
        }
    }

    #[test]
    fn a_reused_decoder_is_unaffected_by_an_unfinished_frame() {
        let pool = ContextPool::new(32 << 20);
        let (mut previous, next) = (frame(&sample(1), 22), frame(&sample(2), 22));

        assert_eq!(decode(&pool, &previous, 10).unwrap().len(), 10);
        assert_eq!(decode(&pool, &next, u64::MAX).unwrap(), sample(2));

        previous[9..30].fill(0xff);
        assert!(reusable_window(&previous).is_some() && decode(&pool, &previous, u64::MAX).is_err());
        assert_eq!(decode(&pool, &next, u64::MAX).unwrap(), sample(2));
    }

    #[test]
    fn reads_several_frames_and_rejects_an_incomplete_one() {
        let pool = ContextPool::new(32 << 20);
        let frames = [frame(&sample(1), 21), frame(&sample(2), 23)].concat();
        assert_eq!(decode(&pool, &frames, u64::MAX).unwrap(), [sample(1), sample(2)].concat());

        let truncated = decode(&pool, &frames[..frames.len() - 1], u64::MAX);
        assert_eq!(truncated.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }

    #[test]
    fn a_frame_that_exceeds_its_declared_sizes_is_rejected_after_a_larger_one() {
        // Declares 100,000 bytes in a window of 2 MiB, and has two blocks of 60,000.
        let too_long = b"\x28\xb5\x2f\xfd\x80\x58\xa0\x86\x01\0\x02\x53\x07\x78\x02\x53\x07\x78\x01\0\0";

        // Declares a window of 128 KiB, and repeats what lies 900 KB back.
        let repeated: Vec<u8> =
            (0..5000u32).flat_map(|i| i.wrapping_mul(0x9e37_79b9).to_le_bytes()).collect();
        let mut too_far = frame(&[&repeated[..], &vec![0; 900_000], &repeated].concat(), 21);
        too_far[5] = 0x38;

        let pool = ContextPool::new(32 << 20);
        for corrupt in [&too_long[..], &too_far] {
            decode(&pool, &frame(&sample(0), 21), u64::MAX).unwrap();
            assert!(decode(&pool, corrupt, u64::MAX).is_err());

            // This leaves a larger buffer than the first frame declares.
            decode(&pool, &[frame(&sample(0), 17), frame(&sample(0), 21)].concat(), u64::MAX).unwrap();
            assert!(decode(&pool, corrupt, u64::MAX).is_err());
        }
    }

    #[test]
    fn a_frame_cannot_refer_to_the_previous_body() {
        let pool = ContextPool::new(32 << 20);
        let previous = sample(1);
        let mut encoder = zstd::stream::write::Encoder::with_ref_prefix(Vec::new(), 3, &previous).unwrap();
        encoder.window_log(23).unwrap();
        encoder.write_all(&previous).unwrap();
        let referring = encoder.finish().unwrap();

        decode(&pool, &frame(&previous, 23), u64::MAX).unwrap();
        assert!(decode(&pool, &referring, u64::MAX).is_err());
    }

    #[test]
    fn an_offset_beyond_the_window_reveals_no_literals_of_the_previous_body() {
        // Fills the window, writes the literal "y", and copies the 15 bytes that follow it in the buffer.
        // libzstd before 1.6 accepts this, and returns text of the previous body.
        let filler = b"\x02\0\x10x".repeat(18);
        let corrupt =
            [&MAGIC[..], b"\0\x58", &filler, b"\x55\0\0\x09y\x01\x54\x01\x15\x0c\x03\0\x24"].concat();
        let letters: Vec<u8> = (0..2000u32)
            .map(|i| b'a' + i.wrapping_mul(i).wrapping_mul(0x9e37_79b9).to_be_bytes()[0] % 26)
            .collect();

        let pool = ContextPool::new(32 << 20);
        decode(&pool, &frame(&letters, 21), u64::MAX).unwrap();

        assert_eq!(decode(&pool, &corrupt, u64::MAX).unwrap_err().to_string(), "Data corruption detected");
    }

    #[test]
    fn rejects_a_window_above_the_limit() {
        let pool = ContextPool::new(32 << 20);
        assert!(decode(&pool, &frame(&sample(0), WINDOW_LOG_MAX), u64::MAX).is_ok());
        assert!(decode(&pool, &frame(&sample(0), WINDOW_LOG_MAX + 1), u64::MAX).is_err());
    }

    #[test]
    fn an_encoder_of_any_level_fits_the_pool() {
        for level in 1..=22 {
            let pool = ContextPool::new(MAX_ENCODER_BYTES);
            let mut writer = zio::Writer::new(Vec::new(), PooledEncoder::take(&pool, level).unwrap());
            writer.write_all(b"a stream of unknown length").unwrap();
            writer.finish().unwrap();

            assert_eq!(zstd::decode_all(&writer.into_inner().0[..]).unwrap(), b"a stream of unknown length");
            assert!(pool.take(level).is_some(), "level {level}");
        }
    }

    #[test]
    fn a_reused_encoder_writes_what_a_new_one_does() {
        let pool = ContextPool::new(64 << 20);
        let start = |level, body: &[u8]| {
            let mut writer = zio::Writer::new(Vec::new(), PooledEncoder::take(&pool, level).unwrap());
            writer.write_all(body).unwrap();
            writer
        };

        for level in [3, 9, -5] {
            drop(start(level, &sample(1)));

            let mut writer = start(level, &sample(2));
            writer.finish().unwrap();
            assert_eq!(*writer.writer(), zstd::encode_all(&sample(2)[..], level).unwrap(), "level {level}");

            drop(writer);
            assert!(pool.take(level).is_some() && pool.take(level).is_none());
        }
    }
}
