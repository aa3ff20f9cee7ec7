//! The part of an object that a read requests.

use std::ops::Range;

use crate::error::failure;
use crate::{StoreError, StoreErrorKind};

#[derive(Debug, Clone)]
pub(crate) enum ReadRange {
    Whole { max_bytes: usize },
    Range(Range<u64>),
}

impl ReadRange {
    /// HTTP cannot express an empty range, so no backend accesses the object for one.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Range(range) if range.is_empty())
    }

    /// The position and length to read in an object of `size` bytes.
    pub(crate) fn resolve_bounds(&self, size: u64) -> Result<(u64, usize), StoreError> {
        let corrupt = |expected: String| {
            failure(StoreErrorKind::Corrupt, format!("the object has {size} bytes, expected {expected}"))
        };
        match self {
            Self::Whole { max_bytes } => match usize::try_from(size) {
                Ok(length) if length <= *max_bytes => Ok((0, length)),
                _ => Err(corrupt(format!("at most {max_bytes}"))),
            },
            Self::Range(range) => match usize::try_from(range.end.saturating_sub(range.start)) {
                Ok(length) if range.end <= size => Ok((range.start, length)),
                _ => Err(corrupt(format!("at least {}", range.end))),
            },
        }
    }
}
