//! In-place changes that a leader makes to a batch on append.
//!
//! The checksum covers the timestamp type and max timestamp, but not the base offset and leader epoch.

use std::iter::successors;
use std::sync::LazyLock;

use super::{BatchError, BatchHeader, HEADER_LEN, TimestampType};
use crc_fast::{CrcAlgorithm, checksum};

/// First byte that the checksum covers.
const CRC_START: usize = 21;

/// The CRC32C from the attributes to the end of `batch`. A shorter input counts as empty.
#[must_use]
pub fn compute_crc(batch: &[u8]) -> u32 {
    crc32c(batch.get(CRC_START..).unwrap_or_default())
}

/// Writes the base offset. The checksum stays valid.
///
/// # Errors
/// When `batch` is shorter than a header.
pub fn patch_base_offset(batch: &mut [u8], base_offset: i64) -> Result<(), BatchError> {
    put(batch, 0, &base_offset.to_be_bytes())
}

/// Writes the partition leader epoch. The checksum stays valid.
///
/// # Errors
/// When `batch` is shorter than a header.
pub fn patch_leader_epoch(batch: &mut [u8], leader_epoch: i32) -> Result<(), BatchError> {
    put(batch, 12, &leader_epoch.to_be_bytes())
}

/// Writes timestamp type and max timestamp (ms), and a new checksum if that changed anything.
///
/// # Errors
/// When `batch` is not a whole v2 batch or names an unknown codec.
pub fn patch_max_timestamp(
    batch: &mut [u8],
    timestamp_type: TimestampType,
    max_timestamp: i64,
) -> Result<(), BatchError> {
    let mut header = BatchHeader::parse(batch)?;
    if header.timestamp_type() == timestamp_type && header.max_timestamp == max_timestamp {
        return Ok(());
    }

    header.set_attributes(header.compression()?, timestamp_type);
    header.max_timestamp = max_timestamp;
    put(batch, 0, &header.to_bytes())?;

    let crc = compute_crc(batch);
    put(batch, 17, &crc.to_be_bytes())
}

impl BatchHeader {
    /// Sets [`BatchHeader::crc`] to the checksum over this header and `body`.
    pub fn seal(&mut self, body: &[u8]) {
        self.seal_with_body_crc(crc32c(body), body.len());
    }

    /// Like [`BatchHeader::seal`], but uses the body's known CRC32C to avoid a second pass over it.
    pub fn seal_with_body_crc(&mut self, body_crc: u32, body_len: usize) {
        self.crc = self.crc_with_body(body_crc, body_len);
    }

    /// The new checksum after some header fields changed. `before` is the old header, with a valid checksum.
    /// The body is not read.
    #[must_use]
    pub fn crc_changed_from(&self, before: &BatchHeader, body_len: usize) -> u32 {
        // CRCs are linear: the checksums differ by the headers' CRC difference, shifted by the body's length.
        let difference = self.crc_with_body(0, body_len) ^ before.crc_with_body(0, body_len);
        before.crc ^ difference
    }

    /// The checksum of a batch made of this header and a body with the given CRC32C.
    #[must_use]
    pub fn crc_with_body(&self, body_crc: u32, body_len: usize) -> u32 {
        let head = self.to_bytes();
        let head_crc = checksum(CrcAlgorithm::Crc32Iscsi, head.get(CRC_START..).unwrap_or_default());
        shifted(low32(head_crc), body_len) ^ body_crc
    }
}

/// Multiplies a CRC32C by `x^(8 * bytes)`. `crc_fast::checksum_combine` does the same by squaring matrices,
/// which takes longer than appending a small batch.
fn shifted(crc: u32, bytes: usize) -> u32 {
    /// The factors for 1, 2, 4 … bytes. The highest bit represents `x^0`, so the first factor is `x^8`.
    static POWERS: LazyLock<Vec<u32>> = LazyLock::new(|| {
        successors(Some(1 << 23), |power| Some(product(*power, *power))).take(usize::BITS as usize).collect()
    });

    let bits = successors(Some(bytes), |rest| Some(rest >> 1)).take_while(|rest| *rest > 0);
    bits.zip(&*POWERS).filter(|(rest, _)| rest & 1 == 1).fold(crc, |crc, (_, power)| product(crc, *power))
}

/// The product of two polynomials, modulo the Castagnoli polynomial.
fn product(first: u32, mut second: u32) -> u32 {
    const CASTAGNOLI: u32 = 0x82f6_3b78;
    let mut sum = 0;
    for bit in (0..u32::BITS).rev() {
        sum ^= second & (first >> bit & 1).wrapping_neg();
        second = (second >> 1) ^ (CASTAGNOLI & (second & 1).wrapping_neg());
    }
    sum
}

/// CRC32C of `bytes`.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    low32(checksum(CrcAlgorithm::Crc32Iscsi, bytes))
}

fn low32(sum: u64) -> u32 {
    u32::try_from(sum & u64::from(u32::MAX)).unwrap_or_default()
}

fn put(batch: &mut [u8], at: usize, value: &[u8]) -> Result<(), BatchError> {
    let available = batch.len();
    if available < HEADER_LEN {
        return Err(BatchError::Truncated { needed: HEADER_LEN, available });
    }

    let field = batch.get_mut(at..at + value.len());
    field.ok_or(BatchError::Truncated { needed: at + value.len(), available })?.copy_from_slice(value);
    Ok(())
}
