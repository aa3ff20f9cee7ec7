//! A store that generates the objects of a large backup on demand, with a simulated latency. A *pack* is a
//! backup object with record batches, and an *extent* is one partition's part of a pack. A *catalog* is a
//! snapshot of the backup's index at one restore point.
//!
//! Restore point `n` adds the record at offset `n - 1` to each partition of `t`, in a pack of its own.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::channel::oneshot;
use ottla_log::{Offset, TimestampMs};
use ottla_store::{ListedObject, MemoryStore, ObjectPage, Store, StoreFuture, UploadSource};
use ottla_wire::batch::{Batch, BatchBuilder, Record, crc32c};
use parking_lot::Mutex;

use super::INTERVAL_MS;
use super::cluster::key;
use crate::catalog::{PartitionChange, PointHeader, TopicEntry};
use crate::{BackupLocation, Catalog, Extent, PackId, PartitionBackup, Point, PointId, Repository, encode};

const PARTITIONS: u8 = 10;
const LATENCY_MS: u64 = 100;
const ROOT: &str = "backups/source/";
pub const FIRST_CATALOG: u64 = 280;

#[derive(Debug, Default)]
pub struct GeneratedStore {
    pub points: u64,
    /// Generated objects stay listed after their deletion.
    pub deleted_packs: Mutex<u64>,
    /// Records older than this many points have expired from the topic.
    live_points: u64,
    points_per_catalog: u64,
    written: MemoryStore,
    in_flight: Mutex<Vec<oneshot::Sender<()>>>,
}

#[derive(Debug, Default)]
pub struct Cost {
    pub requests: u64,
    pub elapsed_ms: u64,
    pub peak_bytes: u64,
}

impl GeneratedStore {
    /// The store has `packs` packs, and each restore point references `live_packs` of them.
    pub fn open(packs: u64, live_packs: u64, points_per_catalog: u64) -> (Arc<Self>, Repository) {
        let store = Arc::new(Self {
            points: packs / u64::from(PARTITIONS),
            live_points: live_packs / u64::from(PARTITIONS),
            points_per_catalog,
            ..Self::default()
        });
        let location = BackupLocation {
            store: store.clone(),
            prefix: String::new(),
            name: "generated".into(),
            spawner: None,
        };
        (store, location.repository("source"))
    }

    /// Runs a task. Whenever it blocks, simulated time advances by the latency and all pending requests
    /// complete.
    pub fn measure(&self, task: impl Future<Output = ()>) -> Cost {
        let mut cost = Cost::default();
        let mut task = pin!(task);
        let memory = allocation_counter::measure(|| {
            while task.as_mut().now_or_never().is_none() {
                let completed = std::mem::take(&mut *self.in_flight.lock());
                cost.requests += completed.len() as u64;
                cost.elapsed_ms += if completed.is_empty() { 0 } else { LATENCY_MS };
            }
        });

        Cost { peak_bytes: memory.bytes_max, ..cost }
    }

    pub fn catalog(&self, sequence: u64) -> Catalog {
        let expired = sequence.saturating_sub(self.live_points);
        let partition = |index: u8| PartitionBackup {
            leader_epoch: None,
            start: Offset(expired.cast_signed()),
            extents: (expired + 1..=sequence).map(|sequence| extent(sequence, index)).collect(),
        };
        let id = *key(0).topic_id().as_bytes();
        let topic = TopicEntry { id, partitions: PARTITIONS.into(), replicas: 1, configs: BTreeMap::new() };

        Catalog {
            header: header(sequence),
            first_complete: Some(point_id(1)),
            last_complete: Some(point_id(sequence)),
            topics: [("t".to_owned(), topic)].into(),
            partitions: (0..PARTITIONS).map(|index| (key(index.into()), partition(index))).collect(),
            ..Catalog::default()
        }
    }

    fn point(&self, sequence: u64) -> Point {
        let start = Offset(sequence.saturating_sub(self.live_points).cast_signed());
        let changes = |index: u8| {
            let added = PartitionChange::Extents(vec![extent(sequence, index)]);
            [PartitionChange::Start(start), added].map(|change| (key(index.into()), change))
        };
        Point {
            header: header(sequence),
            partitions: (0..PARTITIONS).flat_map(changes).collect(),
            ..Point::default()
        }
    }

    fn object(&self, key: &str) -> Option<Bytes> {
        let (directory, name) = key.strip_prefix(ROOT)?.split_once('/')?;
        let sequence: u64 = name.rsplit('/').next()?.get(..12)?.parse().ok()?;
        match directory {
            _ if sequence > self.points => None,
            "packs" => Some(pack(sequence)),
            "points" => Some(encode(&self.point(sequence))),
            "catalogs" => Some(encode(&self.catalog(sequence))),
            _ => None,
        }
    }

    /// The key at this position in the listing of a directory.
    fn listed_key(&self, directory: &str, position: u64) -> Option<String> {
        let (sequence, name) = match directory.strip_prefix(ROOT)? {
            "packs/" => {
                let sequence = position / u64::from(PARTITIONS) + 1;
                (sequence, format!("{sequence:012}-{:016x}", position % u64::from(PARTITIONS)))
            }
            "points/" => (position + 1, format!("{:09}/{:012}", (position + 1) / 1000, position + 1)),
            "catalogs/" => {
                let sequence = FIRST_CATALOG + position * self.points_per_catalog;
                (sequence, format!("{sequence:012}-{}", point_id(sequence).time))
            }
            _ => return None,
        };
        (sequence <= self.points).then(|| format!("{directory}{name}"))
    }

    fn page(&self, directory: &str, after: &str, limit: usize) -> ObjectPage {
        let mut first = 0..self.points * u64::from(PARTITIONS);
        while !first.is_empty() {
            let middle = first.start.midpoint(first.end);
            if self.listed_key(directory, middle).is_some_and(|key| key.as_str() <= after) {
                first.start = middle + 1;
            } else {
                first.end = middle;
            }
        }

        let mut keys = (first.start..).map_while(|index| self.listed_key(directory, index));
        let objects: Vec<_> =
            keys.by_ref().take(limit.min(1000)).map(|key| ListedObject { key, modified_ms: None }).collect();
        let next = keys.next().and(objects.last()).map(|object| object.key.clone());
        ObjectPage { objects, next }
    }

    fn delayed<'a, T: 'a>(&'a self, request: StoreFuture<'a, T>) -> StoreFuture<'a, T> {
        let (sender, dropped) = oneshot::channel();
        self.in_flight.lock().push(sender);
        dropped.then(move |_| request).boxed()
    }
}

impl Store for GeneratedStore {
    fn put<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.delayed(self.written.put(key, data))
    }

    fn create<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.delayed(self.written.create(key, data))
    }

    fn upload<'a>(&'a self, key: &'a str, source: Arc<dyn UploadSource>) -> StoreFuture<'a, ()> {
        self.delayed(self.written.upload(key, source))
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        self.delayed(Box::pin(async move {
            match self.object(key) {
                Some(content) => Ok(content),
                None => self.written.get(key, max_bytes).await,
            }
        }))
    }

    /// Each extent is a whole pack.
    fn get_range<'a>(&'a self, key: &'a str, _: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.get(key, usize::MAX)
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        assert!(keys.len() <= 1000);
        *self.deleted_packs.lock() += keys.iter().filter(|key| key.contains("/packs/")).count() as u64;
        self.delayed(self.written.delete(keys))
    }

    fn list<'a>(&'a self, directory: &'a str) -> StoreFuture<'a, Vec<String>> {
        assert_eq!(self.listed_key(directory, 0), None, "this listing grows with the backup's age");
        self.delayed(self.written.list(directory))
    }

    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, ObjectPage> {
        self.delayed(Box::pin(async move { Ok(self.page(directory, after.unwrap_or_default(), limit)) }))
    }
}

pub fn point_id(sequence: u64) -> PointId {
    PointId { sequence, time: TimestampMs(1_800_000_000_000 + sequence.cast_signed() * INTERVAL_MS) }
}

fn header(sequence: u64) -> PointHeader {
    PointHeader { id: point_id(sequence), interval_ms: INTERVAL_MS, ..PointHeader::default() }
}

fn pack(sequence: u64) -> Bytes {
    let mut batch = BatchBuilder::new(sequence.cast_signed() - 1).leader_epoch(0);
    batch.push(Record { timestamp: point_id(sequence).time.0, value: Some("x".into()), ..Record::default() });
    batch.build()
}

fn extent(sequence: u64, partition: u8) -> Extent {
    let content = pack(sequence);
    let mut extent = Extent::at(Offset(sequence.cast_signed() - 1));
    extent.push(&Batch::parse(&content).unwrap());
    Extent {
        pack: PackId { sequence, nonce: partition.into() },
        pack_bytes: extent.bytes,
        crc: crc32c(&content),
        ..extent
    }
}
