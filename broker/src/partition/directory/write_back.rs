//! Logs that nobody waits for are flushed one after the other, each as soon as it has gathered
//! `ottla.log.flush.bytes` or has finished a segment. Otherwise the kernel would write gigabytes at once, now
//! and then, and everybody else would wait for the disk.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_common::clock;
use parking_lot::Mutex;

use super::LogDirectory;
use crate::partition::Partition;

/// So many logs of a directory are flushed at once at most, if more become due than one thread can flush.
const AT_ONCE: usize = 4;

/// The logs of a directory whose turn comes.
#[derive(Debug, Default)]
pub(super) struct WriteBack(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Arc<Partition>>,
    /// Who works on it.
    hands: usize,
}

impl LogDirectory {
    /// Has the partition, which says that it is about to be flushed, flushed in its turn.
    pub(in crate::partition) fn flush_in_turn(self: &Arc<Self>, partition: Arc<Partition>) {
        let context = Arc::clone(partition.context());
        let mut queue = self.write_back.0.lock();
        queue.waiting.push_back(partition);
        if queue.hands < AT_ONCE {
            queue.hands += 1;
            drop(queue);
            let directory = Arc::clone(self);
            context.spawn(move || directory.flush_one_by_one());
        }
    }

    fn flush_one_by_one(&self) {
        while let Some(partition) = self.write_back.next() {
            let flushed = partition.flush(clock::now());
            partition.take_up_flush();
            if flushed.is_ok() && partition.look(|log| log.should_flush(clock::now())).unwrap_or(false) {
                partition.flush_soon();
            }
        }
    }
}

impl WriteBack {
    /// The next log; `None` if this thread has nothing more to do.
    fn next(&self) -> Option<Arc<Partition>> {
        let mut queue = self.0.lock();
        let next = queue.waiting.pop_front();
        if next.is_none() {
            queue.hands -= 1;
        }
        next
    }
}
