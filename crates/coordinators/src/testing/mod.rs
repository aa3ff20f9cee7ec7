//! Fixtures for tests of the runtime, in this crate and in the broker.

#[cfg(test)]
mod harness;

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_common::clock::Now;
use ottla_wire::{EncodeError, ErrorCode};

use crate::record::{KeyValue, RecordError};
use crate::runtime::{CoordinatorSettings, StateMachine, WriteContext};
#[cfg(test)]
pub(crate) use harness::{Harness, MemoryLog, PendingResponse, parse_batch};

/// Runtime settings with a small load buffer.
pub const SETTINGS: CoordinatorSettings = CoordinatorSettings {
    commit_timeout_ms: 5_000,
    load_buffer_bytes: 1_000,
    compression: ottla_wire::batch::Compression::None,
};

/// A minimal state machine that keeps named counters. Each increment also emits the new value as a command.
#[derive(Debug, Default)]
pub struct Counters {
    /// The counters by name.
    pub numbers: BTreeMap<Bytes, i64>,
    /// Whether [`StateMachine::on_loaded`] has run.
    pub is_loaded: bool,
}

impl Counters {
    /// Increments a counter and returns its new value.
    pub fn add(
        &mut self,
        name: impl Into<Bytes>,
        delta: i64,
        context: &mut WriteContext<Self>,
    ) -> Result<i64, ErrorCode> {
        let name = name.into();
        let sum = self.numbers.get(&name).unwrap_or(&0) + delta;
        context.write(self, (name, sum));
        context.schedule_command(sum);
        Ok(sum)
    }
}

impl StateMachine for Counters {
    const TOPIC: &str = "__share_group_state";
    type Config = ();
    type Record = (Bytes, i64);
    type Undo = (Bytes, Option<i64>);
    type Command = i64;

    fn new((): (), _: Now) -> Self {
        Self::default()
    }

    fn encode((name, number): &Self::Record) -> Result<KeyValue, EncodeError> {
        Ok((name.clone(), Some(Bytes::copy_from_slice(&number.to_be_bytes()))))
    }

    #[allow(clippy::unwrap_used, reason = "tests decode only what `encode` wrote")]
    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self::Record>, RecordError> {
        Ok(value.map(|value| (key, i64::from_be_bytes(value[..].try_into().unwrap()))))
    }

    fn apply(&mut self, (name, number): Self::Record, _: Option<i64>, _: Now) -> Self::Undo {
        (name.clone(), self.numbers.insert(name, number))
    }

    fn undo(&mut self, (name, previous): Self::Undo, _: Now) {
        match previous {
            Some(number) => self.numbers.insert(name, number),
            None => self.numbers.remove(&name),
        };
    }

    fn on_loaded(&mut self, _: &mut WriteContext<Self>) {
        self.is_loaded = true;
    }

    fn next_deadline(&self) -> i64 {
        i64::MAX
    }

    fn on_deadline(&mut self, _: &mut WriteContext<Self>) {}
}
