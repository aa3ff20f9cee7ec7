//! A load and its command line notation, such as `100x10`.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Load {
    pub rate: Rate,
    pub partitions: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Rate {
    /// In MB/s.
    Fixed(u16),
    Peak,
    Idle,
}

impl FromStr for Load {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let usage = "expected PARTITIONSxRATE with positive integers, such as 100x10, 5000xidle or 100xpeak";
        let (partitions, rate) = text.split_once('x').ok_or(usage)?;
        let rate = match rate {
            "idle" => Rate::Idle,
            "peak" => Rate::Peak,
            number => Rate::Fixed(number.parse().ok().filter(|it| *it > 0).ok_or(usage)?),
        };
        Ok(Self { rate, partitions: partitions.parse().ok().filter(|it| *it > 0).ok_or(usage)? })
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} partitions, ", self.partitions)?;
        match self.rate {
            Rate::Fixed(rate) => write!(f, "{rate} MB/s"),
            Rate::Peak => f.write_str("peak"),
            Rate::Idle => f.write_str("idle"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_needs_partitions_and_a_rate() {
        for (text, rate) in [("7x10", Rate::Fixed(10)), ("7xidle", Rate::Idle), ("7xpeak", Rate::Peak)] {
            assert_eq!(text.parse(), Ok(Load { rate, partitions: 7 }));
        }
        for text in ["", "7", "0x1", "7x0", "7x-1", "7xfast"] {
            assert!(text.parse::<Load>().is_err(), "{text}");
        }
    }
}
