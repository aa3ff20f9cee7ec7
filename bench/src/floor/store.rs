//! Segment files of the floor, the minimal baseline server. As in a broker, files are never overwritten, so
//! appends include the cost of allocating page cache.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;

/// Equal to a broker's `log.retention.check.interval.ms` and `file.delete.delay.ms` in a peak measurement.
const RETENTION_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Store {
    directory: PathBuf,
    segment_bytes: u64,
    logs: Vec<Mutex<Log>>,
}

struct Log {
    active: File,
    /// The byte position at which each segment starts, oldest first.
    starts: VecDeque<u64>,
    end: u64,
}

impl Store {
    pub fn create(directory: &Path, partitions: i32, segment_bytes: u64) -> anyhow::Result<Self> {
        std::fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        let mut store = Self { directory: directory.to_owned(), segment_bytes, logs: Vec::new() };
        for partition in 0..partitions {
            let active = store.create_segment(partition, 0)?;
            store.logs.push(Mutex::new(Log { active, starts: [0].into(), end: 0 }));
        }
        Ok(store)
    }

    pub fn append(&self, partition: i32, batches: &[u8]) -> anyhow::Result<()> {
        let log = usize::try_from(partition).ok().and_then(|index| self.logs.get(index));
        let log = &mut *log.with_context(|| format!("partition {partition} does not exist"))?.lock();

        let size = log.end - log.starts.back().unwrap_or(&0);
        if size > 0 && size + batches.len() as u64 > self.segment_bytes {
            log.active = self.create_segment(partition, log.end)?;
            log.starts.push_back(log.end);
        }

        log.active.write_all(batches)?;
        log.end += batches.len() as u64;
        Ok(())
    }

    /// Deletes expired segments in an endless loop. It uses the same delay as a broker, so that both free the
    /// same number of pages.
    pub fn enforce_retention(&self, bytes: u64) {
        loop {
            let expired = self.expire(bytes);
            std::thread::sleep(RETENTION_INTERVAL);
            for path in expired {
                if let Err(error) = std::fs::remove_file(&path) {
                    eprintln!("floor: cannot delete {}: {error}", path.display());
                }
            }
        }
    }

    /// Expires the oldest segments while at least `bytes` remain in the partition, as Kafka does. Returns the
    /// files to delete.
    pub fn expire(&self, bytes: u64) -> Vec<PathBuf> {
        let mut expired = Vec::new();
        for (partition, log) in (0..).zip(&self.logs) {
            let mut log = log.lock();
            while log.starts.get(1).is_some_and(|next| log.end - next >= bytes) {
                expired.extend(log.starts.pop_front().map(|start| self.path(partition, start)));
            }
        }
        expired
    }

    fn create_segment(&self, partition: i32, start: u64) -> anyhow::Result<File> {
        let path = self.path(partition, start);
        File::create_new(&path).with_context(|| path.display().to_string())
    }

    fn path(&self, partition: i32, start: u64) -> PathBuf {
        self.directory.join(format!("{partition}-{start}.log"))
    }
}
