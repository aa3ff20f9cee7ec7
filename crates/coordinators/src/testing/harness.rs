//! Runs a state machine on the real runtime, with an in-memory log and a clock that the test advances.

use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::FutureExt as _;
use ottla_common::clock::Now;
use ottla_common::transaction::{Guard, Marker};
use ottla_quorum::MetadataImage;
use ottla_wire::ErrorCode;
use ottla_wire::batch::{Batch, batches, patch_base_offset};
use parking_lot::Mutex;

use crate::runtime::{
    CoordinatorSettings, Reply, ReplyFuture, Runtime, RuntimeParams, StateLog, StateMachine, WriteContext,
};

/// A log whose high watermark the test moves.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemoryLog {
    pub(crate) batches: Vec<Bytes>,
    pub(crate) high_watermark: i64,
    /// Set once another coordinator has taken over the log.
    pub(crate) is_fenced: bool,
    pub(crate) is_under_min_isr: bool,
    pub(crate) append_error: Option<ErrorCode>,
    /// The `max_bytes` of each read.
    pub(crate) reads: Vec<usize>,
}

pub(crate) fn parse_batch(batch: &Bytes) -> Batch {
    batches(batch).next().unwrap().unwrap()
}

impl MemoryLog {
    pub(crate) fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| parse_batch(batch).header.next_offset())
    }
}

impl StateLog for Mutex<MemoryLog> {
    fn append_marker(&self, marker: Marker) -> Result<i64, ErrorCode> {
        self.append(marker.batch(ottla_log::TimestampMs(0)), None)
    }

    fn append(&self, batch: Bytes, _: Option<Guard>) -> Result<i64, ErrorCode> {
        let mut log = self.lock();
        log.append_error.map_or(Ok(()), Err)?;
        if batch.len() > 1 << 20 {
            return Err(ErrorCode::MessageTooLarge);
        }

        let mut bytes = batch.to_vec();
        patch_base_offset(&mut bytes, log.end()).unwrap();
        log.batches.push(bytes.into());
        Ok(log.end())
    }

    fn committed(&self) -> Option<i64> {
        let log = self.lock();
        (!log.is_fenced).then_some(log.high_watermark)
    }

    fn is_under_min_isr(&self) -> bool {
        self.lock().is_under_min_isr
    }

    fn delete_before(&self, offset: i64) {
        self.lock().batches.retain(|batch| parse_batch(batch).header.base_offset >= offset);
    }

    fn bounds(&self) -> (i64, i64) {
        let log = self.lock();
        (log.batches.first().map_or(0, |batch| parse_batch(batch).header.base_offset), log.end())
    }

    fn read(&self, offset: i64, max_bytes: usize) -> std::io::Result<Bytes> {
        let mut log = self.lock();
        log.reads.push(max_bytes);
        let index = log.batches.partition_point(|batch| parse_batch(batch).header.last_offset() < offset);
        Ok(log.batches.get(index).cloned().unwrap_or_default())
    }

    fn report_corruption(&self, offset: i64, _: usize, error: &dyn std::fmt::Display) {
        panic!("the log cannot be replayed at offset {offset}: {error}");
    }
}

/// A state machine under test.
pub(crate) struct Harness<M: StateMachine> {
    pub(crate) runtime: Runtime<M>,
    pub(crate) log: Arc<Mutex<MemoryLog>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) clock: i64,
    /// The commands that the runtime has emitted.
    pub(crate) commands: Vec<M::Command>,
    config: M::Config,
    settings: CoordinatorSettings,
    epoch: i32,
}

impl<M: StateMachine> Harness<M> {
    pub(crate) fn new(config: M::Config, settings: CoordinatorSettings) -> Self {
        Self::from_log(MemoryLog::default(), config, settings, Arc::default(), 0, 0)
    }

    pub(crate) fn from_log(
        log: MemoryLog,
        config: M::Config,
        settings: CoordinatorSettings,
        image: Arc<ArcSwap<MetadataImage>>,
        epoch: i32,
        clock: i64,
    ) -> Self {
        let log = Arc::new(Mutex::new(log));
        let params = RuntimeParams {
            log: Arc::clone(&log) as _,
            config: config.clone(),
            settings,
            image: image.clone(),
            epoch,
        };
        let runtime = Runtime::load(params, Now { monotonic_ms: clock, wall_ms: clock }).unwrap();

        let mut harness = Self { runtime, log, image, clock, commands: Vec::new(), config, settings, epoch };
        harness.tick();
        harness
    }

    /// Simulates a failover: returns a new coordinator that has loaded only the replicated records.
    pub(crate) fn failover(&self) -> Self {
        self.failover_with_append_error(None)
    }

    /// Simulates a failover to a coordinator whose appends fail with this error.
    pub(crate) fn failover_with_append_error(&self, error: Option<ErrorCode>) -> Self {
        let mut log = self.log.lock().clone();
        log.batches.retain(|batch| parse_batch(batch).header.last_offset() < log.high_watermark);
        log.append_error = error;
        Self::from_log(
            log,
            self.config.clone(),
            self.settings,
            Arc::clone(&self.image),
            self.epoch + 1,
            self.clock,
        )
    }

    /// Simulates a failover to a replica that has the whole log, but cannot replicate it.
    pub(crate) fn failover_under_min_isr(&self) -> Self {
        let log = MemoryLog { is_under_min_isr: true, ..self.log.lock().clone() };
        let image = Arc::clone(&self.image);
        Self::from_log(log, self.config.clone(), self.settings, image, self.epoch + 1, self.clock)
    }

    pub(crate) fn machine(&self) -> &M {
        &self.runtime.machine
    }

    pub(crate) fn now(&self) -> Now {
        Now { monotonic_ms: self.clock, wall_ms: self.clock }
    }

    pub(crate) fn tick(&mut self) {
        self.commands.extend(self.runtime.advance(self.now()).unwrap());
    }

    pub(crate) fn read(&mut self) -> Result<(&M, &WriteContext<M>), ErrorCode> {
        self.runtime.read(self.now())
    }

    /// Runs an operation without advancing the runtime, so that more operations can join the batch.
    pub(crate) fn queue<T>(
        &mut self,
        request: impl FnOnce(&mut M, &mut WriteContext<M>, Reply<T>),
    ) -> PendingResponse<T> {
        let (reply, future) = Reply::new();
        self.runtime.execute(self.now(), |machine, context| request(machine, context, reply));
        PendingResponse { future, result: None }
    }

    pub(crate) fn submit<T>(
        &mut self,
        request: impl FnOnce(&mut M, &mut WriteContext<M>, Reply<T>),
    ) -> PendingResponse<T> {
        let pending = self.queue(request);
        self.tick();
        pending
    }

    pub(crate) fn execute<T: Send + 'static>(
        &mut self,
        operation: impl FnOnce(&mut M, &mut WriteContext<M>) -> Result<T, ErrorCode>,
    ) -> PendingResponse<T> {
        self.submit(|machine, context, reply| {
            let response = operation(machine, context);
            context.respond(reply, response);
        })
    }

    /// Runs an operation and returns its result without waiting for replication.
    pub(crate) fn run_now<T>(&mut self, operation: impl FnOnce(&mut M, &mut WriteContext<M>) -> T) -> T {
        let pending = self.submit(|machine, context, reply| reply.send(Ok(operation(machine, context))));
        pending.future.now_or_never().unwrap().unwrap()
    }

    pub(crate) fn fail_appends(&self, error: Option<ErrorCode>) {
        self.log.lock().append_error = error;
    }

    /// Replicates `count` more batches.
    pub(crate) fn replicate(&mut self, count: usize) {
        let mut log = self.log.lock();
        let ends = log.batches.iter().map(|batch| parse_batch(batch).header.next_offset());
        let replicated_end = ends.filter(|end| *end > log.high_watermark).take(count).last();
        log.high_watermark = replicated_end.unwrap_or(log.high_watermark);
        drop(log);

        self.tick();
    }

    /// Replicates everything.
    pub(crate) fn replicate_all(&mut self) {
        self.replicate(usize::MAX);
    }

    /// Advances the clock, and runs each deadline on the way.
    pub(crate) fn advance(&mut self, ms: i64) {
        let until = self.clock + ms;
        while self.runtime.next_deadline() <= until {
            self.clock = self.clock.max(self.runtime.next_deadline());
            self.tick();
        }
        self.clock = until;
    }
}

/// A response that can be polled repeatedly.
pub(crate) struct PendingResponse<T> {
    future: ReplyFuture<T>,
    result: Option<Result<T, ErrorCode>>,
}

impl<T: Clone> PendingResponse<T> {
    /// Returns the response, or `None` while it is pending.
    pub(crate) fn response(&mut self) -> Option<Result<T, ErrorCode>> {
        if self.result.is_none() {
            self.result = (&mut self.future).now_or_never();
        }
        self.result.clone()
    }
}
