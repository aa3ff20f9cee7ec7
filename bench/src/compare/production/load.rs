//! A load and its command line notation, such as `100x10`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Load {
    /// Whether the consumer is librdkafka, which has no fetch sessions.
    #[serde(default)]
    pub sessionless: bool,
    /// Whether the producer sends large batches.
    #[serde(default)]
    pub batched: bool,
    pub rate: Rate,
    pub partitions: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Rate {
    /// In MB/s.
    Fixed(u16),
    Peak,
    Idle,
    /// Only a consumer, which reads records that are not in the page cache.
    Backlog,
}

impl FromStr for Load {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let usage = "expected PARTITIONSxRATE, such as 100x10, 5000xidle, 100xpeak, 100xbacklog, \
                     100x10-batched or 1000x1-batched-sessionless; a rate is a whole number of MB/s";
        let (text, sessionless) =
            text.strip_suffix("-sessionless").map_or((text, false), |prefix| (prefix, true));
        let (text, batched) = text.strip_suffix("-batched").map_or((text, false), |prefix| (prefix, true));
        let (partitions, rate) = text.split_once('x').ok_or(usage)?;
        let rate = match rate {
            "idle" if !sessionless && !batched => Rate::Idle,
            "backlog" if !sessionless => Rate::Backlog,
            "peak" => Rate::Peak,
            number => Rate::Fixed(number.parse().ok().filter(|mb| *mb > 0).ok_or(usage)?),
        };
        Ok(Self {
            sessionless,
            batched,
            rate,
            partitions: partitions.parse().ok().filter(|count| *count > 0).ok_or(usage)?,
        })
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} partitions, ", self.partitions)?;
        match self.rate {
            Rate::Fixed(rate) => write!(f, "{rate} MB/s"),
            Rate::Peak => f.write_str("peak"),
            Rate::Idle => f.write_str("idle"),
            Rate::Backlog => f.write_str("cold backlog"),
        }?;
        f.write_str(if self.batched { ", large batches" } else { "" })?;
        f.write_str(if self.sessionless { ", no fetch sessions" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_needs_partitions_and_a_rate() {
        for (text, rate) in [
            ("7x10", Rate::Fixed(10)),
            ("7xidle", Rate::Idle),
            ("7xpeak", Rate::Peak),
            ("7xbacklog", Rate::Backlog),
        ] {
            assert_eq!(text.parse(), Ok(Load { sessionless: false, batched: false, rate, partitions: 7 }));
        }
        assert_eq!(
            "7x1-sessionless".parse(),
            Ok(Load { sessionless: true, batched: false, rate: Rate::Fixed(1), partitions: 7 })
        );
        assert_eq!(
            "7xpeak-batched".parse(),
            Ok(Load { sessionless: false, batched: true, rate: Rate::Peak, partitions: 7 })
        );
        for text in [
            "",
            "7",
            "0x1",
            "7x0",
            "7x-1",
            "7xfast",
            "7xidle-sessionless",
            "7xidle-batched",
            "7xbacklog-sessionless",
        ] {
            assert!(text.parse::<Load>().is_err(), "{text}");
        }
    }
}
