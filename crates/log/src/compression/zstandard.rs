//! The zstd codec, with contexts that are reused.
//!
//! A context has several MiB, which the allocator maps from the kernel. A new one for each batch would cost
//! more in page faults than the decompression itself.

use super::memory::{
    CodecMemory, Context, ContextKey, LARGE_ENCODER_BYTES, Lease, Need, SMALL_ENCODER_BYTES,
};
use super::{DecoderPlan, zstd_frames};
use std::io::{self, ErrorKind, Read, Write};
use zstd::stream::raw::{CParameter, DParameter, InBuffer, Operation, OutBuffer, WriteBuf};
use zstd::stream::zio;
use zstd::zstd_safe::{self, CCtx, DCtx, ErrorCode, ResetDirective};

/// Largest window that is accepted (2^27 = 128 MiB, zstd's own default); memory is used only for the part
/// that is filled.
const WINDOW_LOG_MAX: u32 = 27;

/// A decoder's tables, its input block, and the output blocks beyond the window.
const DECODER_BASE_BYTES: usize = 768 << 10;

const DEFAULT_LEVEL: i32 = 3;
/// An encoder up to the default level.
const DEFAULT_ENCODER_BYTES: usize = 4 << 20;
/// Higher levels would size their tables for far more than a batch: 700 MiB for a stream at level 22.
const MAX_UNLIMITED_LEVEL: i32 = 9;
/// The default level's window, and the largest tables that zstd itself chooses for a body of 1 MiB.
const LARGE_ENCODER_LIMITS: [CParameter; 3] =
    [CParameter::WindowLog(21), CParameter::HashLog(21), CParameter::ChainLog(21)];
/// Tables of a quarter of that size, for a broker with little memory.
const SMALL_ENCODER_LIMITS: [CParameter; 3] =
    [CParameter::WindowLog(21), CParameter::HashLog(19), CParameter::ChainLog(19)];

const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The flags of a frame header that declare a content size.
const HAS_CONTENT_SIZE: u8 = 0xe0;

/// If the frames could fill more than `max_need`, they are read only until they actually do. Block headers
/// give no exact size, and a level's window is rarely full.
pub(super) fn plan_decoder(body: &[u8], max_need: usize) -> DecoderPlan {
    let bytes = zstd_frames::history_bytes(body).saturating_add(DECODER_BASE_BYTES);
    let key = reusable_window(body).map(|window_descriptor| ContextKey::Decoder { window_descriptor });
    let affordable_bytes =
        if bytes <= max_need { usize::MAX } else { max_need.saturating_sub(DECODER_BASE_BYTES) };
    DecoderPlan { need: Need { bytes: bytes.min(max_need), key }, affordable_bytes }
}

pub(super) fn encoder_need(level: i32) -> Need {
    Need { bytes: encoder_size(level).0, key: Some(ContextKey::Encoder { level }) }
}

/// The most bytes that an encoder takes, and the parameters that ensure it.
fn encoder_size(level: i32) -> (usize, &'static [CParameter]) {
    if level <= DEFAULT_LEVEL {
        (DEFAULT_ENCODER_BYTES, &[])
    } else if !CodecMemory::current().has_room_for_large_encoders() {
        (SMALL_ENCODER_BYTES, &SMALL_ENCODER_LIMITS)
    } else if level <= MAX_UNLIMITED_LEVEL {
        (LARGE_ENCODER_BYTES, &[])
    } else {
        (LARGE_ENCODER_BYTES, &LARGE_ENCODER_LIMITS)
    }
}

/// Decompresses all frames of the body.
pub(super) fn reader(body: &[u8], lease: Lease) -> io::Result<impl Read + '_> {
    Ok(zio::Reader::new(body, LeasedDecoder::new(lease)?))
}

/// Compresses in one shot, which needs memory for the body's size instead of the level's full window.
pub(super) fn compress(level: i32, body: &[u8], lease: Lease) -> io::Result<Vec<u8>> {
    let mut encoder = LeasedEncoder::new(lease, level)?;
    let mut compressed = Vec::with_capacity(zstd_safe::compress_bound(body.len()));
    encoder.context()?.compress2(&mut compressed, body).map_err(io_error)?;
    Ok(compressed)
}

/// Compresses a stream into one frame.
pub(super) struct ZstdWriter<W>(zio::Writer<W, LeasedEncoder>);

impl<W: Write> ZstdWriter<W> {
    pub(super) fn new(output: W, level: i32, lease: Lease) -> io::Result<Self> {
        Ok(Self(zio::Writer::new(output, LeasedEncoder::new(lease, level)?)))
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

struct LeasedDecoder(Lease);

impl LeasedDecoder {
    fn new(mut lease: Lease) -> io::Result<Self> {
        if lease.context.is_none() {
            lease.context = DCtx::try_create().map(Context::Decoder);
        }
        let mut decoder = Self(lease);

        // The previous user may have stopped within a frame.
        decoder.reinit()?;
        decoder.context()?.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).map_err(io_error)?;
        Ok(decoder)
    }

    fn context(&mut self) -> io::Result<&mut DCtx<'static>> {
        match &mut self.0.context {
            Some(Context::Decoder(context)) => Ok(context),
            _ => Err(ErrorKind::OutOfMemory.into()),
        }
    }
}

impl Operation for LeasedDecoder {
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

struct LeasedEncoder(Lease);

impl LeasedEncoder {
    fn new(mut lease: Lease, level: i32) -> io::Result<Self> {
        if lease.context.is_none() {
            lease.context = CCtx::try_create().map(Context::Encoder);
        }
        let mut encoder = Self(lease);

        // The previous user may have stopped within a frame.
        encoder.reinit()?;
        encoder.context()?.set_parameter(CParameter::CompressionLevel(level)).map_err(io_error)?;

        for limit in encoder_size(level).1 {
            encoder.context()?.set_parameter(*limit).map_err(io_error)?;
        }
        Ok(encoder)
    }

    fn context(&mut self) -> io::Result<&mut CCtx<'static>> {
        match &mut self.0.context {
            Some(Context::Encoder(context)) => Ok(context),
            _ => Err(ErrorKind::OutOfMemory.into()),
        }
    }
}

impl Operation for LeasedEncoder {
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

fn io_error(code: ErrorCode) -> io::Error {
    io::Error::other(zstd_safe::get_error_name(code))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::memory::INPUT_BUFFER_BYTES;
    use crate::compression::{self, Compression, CompressionError};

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

    fn decode(frames: &[u8], max: u64) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        compression::reader(Compression::Zstd, frames, usize::MAX)?.take(max).read_to_end(&mut body)?;
        Ok(body)
    }

    fn encoder(level: i32) -> LeasedEncoder {
        let [lease] = CodecMemory::current().lease([encoder_need(level)]);
        LeasedEncoder::new(lease, level).unwrap()
    }

    #[test]
    fn a_decoder_keeps_its_window_unless_that_is_too_large() {
        let memory = CodecMemory::for_this_thread(32 << 20);

        for (window_log, kept_mib) in [(23, 8), (27, 0)] {
            let frame = frame(&sample(0), window_log);
            decode(&frame, u64::MAX).unwrap();
            assert!(memory.idle_bytes() < 2 << 20, "only the filled part of the window counts");

            let [lease] = memory.lease([plan_decoder(&frame, usize::MAX).need]);
            assert_eq!(LeasedDecoder::new(lease).unwrap().context().unwrap().sizeof() >> 20, kept_mib);
        }
    }

    #[test]
    fn a_full_decoder_fits_its_lease() {
        let memory = CodecMemory::for_this_thread(32 << 20);
        let frame = frame(&sample(0).repeat(8), 21);
        decode(&frame, u64::MAX).unwrap();

        let need = plan_decoder(&frame, usize::MAX).need;
        let [lease] = memory.lease([need]);
        assert!(
            (2 << 20..=need.bytes).contains(&LeasedDecoder::new(lease).unwrap().context().unwrap().sizeof())
        );
    }

    #[test]
    fn a_window_beyond_the_memory_limit_is_accepted_until_it_fills() {
        CodecMemory::for_this_thread(32 << 20);
        let read = |mib: usize, window_log| {
            let frame = frame(&vec![7; mib << 20], window_log);
            compression::decompress_bounded(Compression::Zstd, &frame.into(), usize::MAX).map(drop)
        };

        read(22, 27).unwrap();
        read(24, 24).unwrap();
        assert!(matches!(read(24, 27), Err(CompressionError::NeedsMemory(_))));
    }

    #[test]
    fn a_reused_decoder_is_unaffected_by_an_unfinished_frame() {
        CodecMemory::for_this_thread(32 << 20);
        let (mut previous, next) = (frame(&sample(1), 22), frame(&sample(2), 22));

        assert_eq!(decode(&previous, 10).unwrap().len(), 10);
        assert_eq!(decode(&next, u64::MAX).unwrap(), sample(2));

        previous[9..30].fill(0xff);
        assert!(reusable_window(&previous).is_some() && decode(&previous, u64::MAX).is_err());
        assert_eq!(decode(&next, u64::MAX).unwrap(), sample(2));
    }

    #[test]
    fn reads_several_frames_and_rejects_an_incomplete_one() {
        CodecMemory::for_this_thread(32 << 20);
        let frames = [frame(&sample(1), 21), frame(&sample(2), 23)].concat();
        assert_eq!(decode(&frames, u64::MAX).unwrap(), [sample(1), sample(2)].concat());

        let truncated = decode(&frames[..frames.len() - 1], u64::MAX);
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

        CodecMemory::for_this_thread(32 << 20);
        for corrupt in [&too_long[..], &too_far] {
            decode(&frame(&sample(0), 21), u64::MAX).unwrap();
            assert!(decode(corrupt, u64::MAX).is_err());

            // This leaves a larger buffer than the first frame declares.
            decode(&[frame(&sample(0), 17), frame(&sample(0), 21)].concat(), u64::MAX).unwrap();
            assert!(decode(corrupt, u64::MAX).is_err());
        }
    }

    #[test]
    fn a_frame_cannot_refer_to_the_previous_body() {
        CodecMemory::for_this_thread(32 << 20);
        let previous = sample(1);
        let mut encoder = zstd::stream::write::Encoder::with_ref_prefix(Vec::new(), 3, &previous).unwrap();
        encoder.window_log(23).unwrap();
        encoder.write_all(&previous).unwrap();
        let referring = encoder.finish().unwrap();

        decode(&frame(&previous, 23), u64::MAX).unwrap();
        assert!(decode(&referring, u64::MAX).is_err());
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

        CodecMemory::for_this_thread(32 << 20);
        decode(&frame(&letters, 21), u64::MAX).unwrap();

        assert_eq!(decode(&corrupt, u64::MAX).unwrap_err().to_string(), "Data corruption detected");
    }

    #[test]
    fn rejects_a_window_above_the_limit() {
        CodecMemory::for_this_thread(32 << 20);
        assert!(decode(&frame(&sample(0), WINDOW_LOG_MAX), u64::MAX).is_ok());
        assert!(decode(&frame(&sample(0), WINDOW_LOG_MAX + 1), u64::MAX).is_err());
    }

    #[test]
    fn an_encoder_of_any_level_fits_its_lease_beside_the_largest_decoder() {
        for limit_mib in [20, 32, 79, 80] {
            let memory = CodecMemory::for_this_thread(limit_mib << 20);
            for level in -1..=22 {
                let need = encoder_need(level).bytes;
                assert!(need + INPUT_BUFFER_BYTES + memory.max_decoder_bytes() <= memory.limit());

                let mut writer = zio::Writer::new(Vec::new(), encoder(level));
                writer.write_all(b"a stream of unknown length").unwrap();
                writer.finish().unwrap();

                let (frame, mut encoder) = writer.into_inner();
                assert_eq!(zstd::decode_all(&frame[..]).unwrap(), b"a stream of unknown length");
                assert!(encoder.context().unwrap().sizeof() <= need, "level {level} in {limit_mib} MiB");
            }
        }
    }

    #[test]
    fn a_reused_encoder_writes_what_a_new_one_does() {
        let memory = CodecMemory::for_this_thread(256 << 20);
        let start = |level, body: &[u8]| {
            let mut writer = zio::Writer::new(Vec::new(), encoder(level));
            writer.write_all(body).unwrap();
            writer
        };

        for level in [3, 9, -5] {
            drop(start(level, &sample(1)));

            let mut writer = start(level, &sample(2));
            writer.finish().unwrap();
            assert_eq!(*writer.writer(), zstd::encode_all(&sample(2)[..], level).unwrap(), "level {level}");

            drop(writer);
            let kept = memory.lease([encoder_need(level); 2]);
            assert_eq!(kept.each_ref().map(|lease| lease.context.is_some()), [true, false]);
        }
    }
}
