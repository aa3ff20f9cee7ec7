//! The protocol between the benchmark and its client processes, `librdkafka.rs` and `ParityClient.java`.
//!
//! The process gets a [`ClientJob`] as a JSON argument and starts its consumers immediately. It reads
//! commands from stdin, and writes one [`ClientEvent`] per line to stdout. The parent process evaluates the
//! events.
//!
//! | Command | Effect |
//! |---|---|
//! | `produce INTERVAL COUNT` | Each producer sends COUNT records, one per INTERVAL nanoseconds. |
//! | `stop` | The producers send no further records. |
//! | `read` | A new consumer reads the whole topic. |
//!
//! `produce` and `read` end with [`ClientEvent::Done`].

use std::collections::BTreeMap;
use std::fmt;
use std::str::{FromStr, Split};

use serde::{Deserialize, Serialize};

pub(crate) type ClientProperties = BTreeMap<String, String>;

/// The run ID can be constant, because every case starts a new cluster.
pub(crate) const RUN: u64 = 1;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClientJob {
    pub topic: String,
    pub partitions: u32,
    pub producers: u32,
    pub groups: u32,
    pub slow_group: bool,
    pub record_bytes: usize,
    /// A value starts with this many bytes of [`crate::record`]. Zeros follow, which compress well.
    pub random_bytes: usize,
    /// How many records in a row go to one partition.
    pub stride: u64,
    pub compacted: bool,
    pub transactional: bool,
    pub producer_properties: ClientProperties,
    pub consumer_properties: ClientProperties,
}

impl ClientJob {
    pub fn partition_of(&self, producer: u32, number: u64) -> i32 {
        let slot = number / self.stride + u64::from(producer);
        i32::try_from(slot % u64::from(self.partitions)).unwrap_or(0)
    }

    /// Whether the record uses the shared key, so that compaction may remove it. All other keys are unique.
    pub fn shares_key(&self, number: u64) -> bool {
        self.compacted && number % 7 < 3
    }
}

/// A record's ID, partition and offset. The offset is -1 if the broker did not report one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordLocation {
    pub producer: u32,
    pub number: u64,
    pub partition: i32,
    pub offset: i64,
}

/// Latencies are measured from the record's timestamp, which is its scheduled send time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClientEvent {
    Acked {
        record: RecordLocation,
        latency_ms: u64,
    },
    Delivered {
        group: usize,
        record: RecordLocation,
        latency_ms: u64,
    },
    Read {
        record: RecordLocation,
    },
    /// The producer has started `count` records in total, and has ended its transaction if it had one.
    Flushed {
        producer: u32,
        count: u64,
        outcome: FlushOutcome,
    },
    /// An error that reached the application. `operation` is one word.
    Error {
        operation: String,
        message: String,
    },
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FlushOutcome {
    Committed,
    Aborted,
    Unknown,
}

impl ClientEvent {
    pub fn parse(line: &str) -> Option<Self> {
        let (kind, rest) = line.split_once(' ').unwrap_or((line, ""));
        let words = &mut rest.split(' ');

        Some(match kind {
            "acked" => Self::Acked { record: next_record(words)?, latency_ms: next(words)? },
            "delivered" => {
                Self::Delivered { group: next(words)?, record: next_record(words)?, latency_ms: next(words)? }
            }
            "read" => Self::Read { record: next_record(words)? },
            "flushed" => Self::Flushed { producer: next(words)?, count: next(words)?, outcome: next(words)? },
            "error" => {
                let (operation, message) = rest.split_once(' ')?;
                Self::Error { operation: operation.to_owned(), message: message.to_owned() }
            }
            "done" => Self::Done,
            _ => return None,
        })
    }
}

fn next<T: FromStr>(words: &mut Split<'_, char>) -> Option<T> {
    words.next()?.parse().ok()
}

fn next_record(words: &mut Split<'_, char>) -> Option<RecordLocation> {
    Some(RecordLocation {
        producer: next(words)?,
        number: next(words)?,
        partition: next(words)?,
        offset: next(words)?,
    })
}

impl FromStr for FlushOutcome {
    type Err = ();

    fn from_str(word: &str) -> Result<Self, ()> {
        match word {
            "Committed" => Ok(Self::Committed),
            "Aborted" => Ok(Self::Aborted),
            "Unknown" => Ok(Self::Unknown),
            _ => Err(()),
        }
    }
}

impl fmt::Display for RecordLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.producer, self.number, self.partition, self.offset)
    }
}

impl fmt::Display for ClientEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acked { record, latency_ms } => write!(f, "acked {record} {latency_ms}"),
            Self::Delivered { group, record, latency_ms } => {
                write!(f, "delivered {group} {record} {latency_ms}")
            }
            Self::Read { record } => write!(f, "read {record}"),
            Self::Flushed { producer, count, outcome } => write!(f, "flushed {producer} {count} {outcome:?}"),
            Self::Error { operation, message } => {
                write!(f, "error {operation} {}", message.replace('\n', " "))
            }
            Self::Done => write!(f, "done"),
        }
    }
}
