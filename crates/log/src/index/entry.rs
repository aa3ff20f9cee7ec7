//! The entries of the offset index and the time index.

/// One fixed-size entry.
pub(crate) trait Entry: Copy + std::fmt::Debug + PartialEq + Send {
    /// Encoded size in bytes.
    const SIZE: usize;

    fn write(&self, out: &mut Vec<u8>);

    /// Decodes [`Entry::SIZE`] bytes. Returns `None` if `raw` is shorter.
    fn read(raw: &[u8]) -> Option<Self>;

    /// The sort key.
    fn key(&self) -> i64;

    /// Offset minus the segment's base offset.
    fn relative_offset(&self) -> i32;
}

/// An `.index` entry: a batch's last offset and its position in the log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    pub relative_offset: i32,
    pub position: i32,
}

impl Entry for OffsetEntry {
    const SIZE: usize = 8;

    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.relative_offset.to_be_bytes());
        out.extend_from_slice(&self.position.to_be_bytes());
    }

    fn read(raw: &[u8]) -> Option<Self> {
        let (relative_offset, rest) = raw.split_first_chunk()?;
        let position = rest.first_chunk()?;
        Some(Self {
            relative_offset: i32::from_be_bytes(*relative_offset),
            position: i32::from_be_bytes(*position),
        })
    }

    fn key(&self) -> i64 {
        i64::from(self.relative_offset)
    }

    fn relative_offset(&self) -> i32 {
        self.relative_offset
    }
}

/// A `.timeindex` entry: the largest timestamp up to this offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    pub timestamp: i64,
    pub relative_offset: i32,
}

impl Entry for TimeEntry {
    const SIZE: usize = 12;

    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.timestamp.to_be_bytes());
        out.extend_from_slice(&self.relative_offset.to_be_bytes());
    }

    fn read(raw: &[u8]) -> Option<Self> {
        let (timestamp, rest) = raw.split_first_chunk()?;
        let relative_offset = rest.first_chunk()?;
        Some(Self {
            timestamp: i64::from_be_bytes(*timestamp),
            relative_offset: i32::from_be_bytes(*relative_offset),
        })
    }

    fn key(&self) -> i64 {
        self.timestamp
    }

    fn relative_offset(&self) -> i32 {
        self.relative_offset
    }
}
