//! Background flushing of logs that no request waits for. A log is queued once it has `ottla.log.flush.bytes`
//! of unflushed data or has rolled a segment. Otherwise the kernel would periodically write gigabytes at once
//! and stall all other I/O.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_common::clock;
use parking_lot::Mutex;

use super::LogDirectory;
use crate::partition::Partition;

/// Per directory. More than one thread runs only if logs become due faster than it can flush them.
const MAX_FLUSH_WORKERS: usize = 4;

/// A directory's queue of logs to flush.
#[derive(Debug, Default)]
pub(super) struct WriteBack(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Arc<Partition>>,
    /// Number of threads that drain the queue.
    workers: usize,
}

impl LogDirectory {
    /// Queues the partition for a background flush. It must already be marked as having a flush pending.
    pub(in crate::partition) fn queue_write_back(self: &Arc<Self>, partition: Arc<Partition>) {
        let context = Arc::clone(partition.context());
        let mut queue = self.write_back.0.lock();
        queue.waiting.push_back(partition);

        if queue.workers < MAX_FLUSH_WORKERS {
            queue.workers += 1;
            drop(queue);
            let directory = Arc::clone(self);
            context.spawn(move || directory.drain_write_back());
        }
    }

    fn drain_write_back(&self) {
        while let Some(partition) = self.write_back.next() {
            let flushed = partition.flush(clock::now());
            partition.clear_flush_request();
            if flushed.is_ok() && partition.read_log(|log| log.should_flush(clock::now())).unwrap_or(false) {
                partition.flush_soon();
            }
        }
    }
}

impl WriteBack {
    /// Pops the next partition. If there is none, deregisters the calling worker.
    fn next(&self) -> Option<Arc<Partition>> {
        let mut queue = self.0.lock();
        let next = queue.waiting.pop_front();
        if next.is_none() {
            queue.workers -= 1;
        }
        next
    }
}
