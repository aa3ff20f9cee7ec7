//! Snappy in xerial's framing: a 16-byte header, then blocks of a 4-byte big-endian length and raw snappy.
//!
//! A body without the header is one raw block, as some clients send it.

use std::io::{self, ErrorKind, Read, Write};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const VERSION: i32 = 1;
const HEADER_LEN: usize = 16;
const BLOCK_LEN: usize = 32 * 1024;

/// A snappy element of 3 bytes copies at most 64, so no block decompresses to more than this many times its
/// size.
const MAX_RATIO: usize = 22;

/// Streams the blocks' contents.
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    framed: bool,
    block: Vec<u8>,
    read: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(body: &'a [u8]) -> Self {
        let framed = body.len() >= HEADER_LEN && body.starts_with(&MAGIC);
        let rest = if framed { body.get(HEADER_LEN..).unwrap_or_default() } else { body };
        Self { rest, framed, block: Vec::new(), read: 0 }
    }

    fn next_block(&mut self) -> io::Result<bool> {
        let Some((compressed, declared_len)) = self.take_block()? else { return Ok(false) };

        // Growing in place would copy the old block, and double the capacity.
        if declared_len > self.block.capacity() {
            self.block = Vec::new();
            self.block.reserve_exact(declared_len);
        }
        self.block.resize(declared_len, 0);
        snap::raw::Decoder::new().decompress(compressed, &mut self.block)?;
        self.read = 0;
        Ok(true)
    }

    /// The next block and its decompressed size.
    fn take_block(&mut self) -> io::Result<Option<(&'a [u8], usize)>> {
        if self.rest.is_empty() {
            return Ok(None);
        }

        let compressed = if self.framed { self.take_frame()? } else { std::mem::take(&mut self.rest) };
        let declared_len = snap::raw::decompress_len(compressed)?;
        if declared_len > compressed.len().saturating_mul(MAX_RATIO) {
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                "a block declares an impossible uncompressed size",
            ));
        }
        Ok(Some((compressed, declared_len)))
    }

    fn take_frame(&mut self) -> io::Result<&'a [u8]> {
        // Concatenated streams repeat the header.
        if let Some(rest) = self.rest.strip_prefix(&MAGIC) {
            self.rest = rest.get(HEADER_LEN - MAGIC.len()..).ok_or(ErrorKind::UnexpectedEof)?;
        }

        let (len, rest) = self.rest.split_first_chunk::<4>().ok_or(ErrorKind::UnexpectedEof)?;
        let len = usize::try_from(i32::from_be_bytes(*len)).map_err(|_| ErrorKind::InvalidData)?;
        let (compressed, rest) = rest.split_at_checked(len).ok_or(ErrorKind::UnexpectedEof)?;
        self.rest = rest;
        Ok(compressed)
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.read == self.block.len() {
            if !self.next_block()? {
                return Ok(0);
            }
        }

        let ready = self.block.get(self.read..).unwrap_or_default();
        let n = ready.len().min(buffer.len());
        for (to, from) in buffer.iter_mut().zip(ready) {
            *to = *from;
        }
        self.read += n;
        Ok(n)
    }
}

/// The size of the largest block that a [`Reader`] reaches.
pub(super) fn buffer_bytes(body: &[u8]) -> usize {
    let mut blocks = Reader::new(body);
    let mut largest = 0;
    while let Ok(Some((_, len))) = blocks.take_block() {
        largest = largest.max(len);
    }
    largest
}

pub(super) fn compress(body: &[u8]) -> io::Result<Vec<u8>> {
    let mut writer = Writer::new(Vec::with_capacity(HEADER_LEN + body.len() / 2))?;
    writer.write_all(body)?;
    writer.finish()
}

/// Writes 32 KiB blocks, as the Java encoder does.
pub(super) struct Writer<W> {
    out: W,
    block: Vec<u8>,
    encoder: snap::raw::Encoder,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(mut out: W) -> io::Result<Self> {
        out.write_all(&MAGIC)?;
        out.write_all(&VERSION.to_be_bytes())?;
        out.write_all(&VERSION.to_be_bytes())?;
        Ok(Self { out, block: Vec::with_capacity(BLOCK_LEN), encoder: snap::raw::Encoder::new() })
    }

    pub(super) fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let free = BLOCK_LEN - self.block.len();
            let (head, rest) = bytes.split_at(free.min(bytes.len()));
            self.block.extend_from_slice(head);
            bytes = rest;
            if self.block.len() == BLOCK_LEN {
                self.write_block()?;
            }
        }
        Ok(())
    }

    fn write_block(&mut self) -> io::Result<()> {
        let compressed = self.encoder.compress_vec(&self.block)?;
        let len = u32::try_from(compressed.len()).map_err(io::Error::other)?;
        self.out.write_all(&len.to_be_bytes())?;
        self.out.write_all(&compressed)?;
        self.block.clear();
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        Ok(self.out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raw_block_without_framing_is_read_too() {
        let raw = snap::raw::Encoder::new().compress_vec(&[5; 1000]).unwrap();
        let mut out = Vec::new();
        Reader::new(&raw).read_to_end(&mut out).unwrap();
        assert_eq!(out, [5; 1000]);
    }

    #[test]
    fn rejects_an_impossible_block_size_before_allocating() {
        let mut body = MAGIC.to_vec();
        body.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 6]);
        body.extend_from_slice(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]);
        assert!(Reader::new(&body).read_to_end(&mut Vec::new()).is_err());
    }
}
