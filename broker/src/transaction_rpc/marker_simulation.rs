//! A seeded simulation of markers in transaction version 1, in virtual time.
//!
//! It runs the production [`MarkerSender`], its request queues and [`MarkerFence`]. The network delays
//! requests past timeouts and connection resets, leaders move, and the coordinator's metadata lags. A
//! partition is modeled by each producer's open transaction. `OTTLA_MARKER_SEED=n` replays one seed, and
//! `OTTLA_MARKER_SEEDS=n` runs many.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_common::peer::{Connect, Peer, PeerError};
use ottla_common::transaction::Marker;
use ottla_quorum::MetadataImage;
use ottla_testkit::{Rng, seeds};
use ottla_wire::messages::WriteTxnMarkersRequest;
use ottla_wire::messages::write_txn_markers_request::WritableTxnMarker;
use ottla_wire::records::metadata::{PartitionRecord, TopicRecord};
use ottla_wire::{ErrorCode, Request, Uuid, decode_exact, encode_to_bytes};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::tests::markers_response;
use super::{MarkerFence, MarkerSender, MarkerToken};

const BROKERS: usize = 3;
const PARTITIONS: usize = 3;
const PRODUCERS: i64 = 3;
const TRANSACTIONS: i32 = 12;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const TOPIC_ID: Uuid = Uuid::from_bytes([7; 16]);
const VERSION: i16 = 1;

/// An injected bug: the part of the fencing token that leaders ignore. The simulation must detect each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IgnoredField {
    Nothing,
    Generation,
    LeaderEpoch,
}

#[derive(Default)]
struct ModelPartition {
    leader: usize,
    leader_epoch: i32,
    /// The number of each producer's open transaction.
    open_transactions: HashMap<i64, i32>,
}

struct ClusterModel {
    rng: Rng,
    ignored: IgnoredField,
    partitions: [ModelPartition; PARTITIONS],
    fences: [MarkerFence; BROKERS],
    violations: Vec<String>,
}

impl ClusterModel {
    fn millis_below(&mut self, bound: usize) -> Duration {
        Duration::from_millis(u64::try_from(self.rng.below(bound)).unwrap())
    }

    fn image(&self) -> Arc<MetadataImage> {
        let mut image = MetadataImage::empty("cluster".into());
        let topic_id = TOPIC_ID;
        image.apply(&TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into()).unwrap();

        for (partition_id, partition) in (0..).zip(&self.partitions) {
            let record = PartitionRecord {
                partition_id,
                topic_id,
                leader: i32::try_from(partition.leader).unwrap(),
                leader_epoch: partition.leader_epoch,
                replicas: vec![0, 1, 2],
                isr: vec![0, 1, 2],
                ..Default::default()
            };
            image.apply(&record.into()).unwrap();
        }
        Arc::new(image)
    }

    /// Delivers a marker to one partition on `node`. Its coordinator epoch carries the transaction's number.
    fn append(&mut self, node: usize, marker: &WritableTxnMarker, index: i32) -> ErrorCode {
        let topic = &marker.topics[0];
        let position = topic.partition_indexes.iter().position(|other| *other == index).unwrap();
        let token = MarkerToken::decode(topic).unwrap()[position];
        let partition = &mut self.partitions[usize::try_from(index).unwrap()];
        let token = match self.ignored {
            IgnoredField::Nothing => token,
            IgnoredField::Generation => MarkerToken { generation: 0, ..token },
            IgnoredField::LeaderEpoch => MarkerToken { leader_epoch: partition.leader_epoch, ..token },
        };

        if partition.leader != node || !self.fences[node].admits(token, TOPIC_ID, partition.leader_epoch) {
            return ErrorCode::NotLeaderOrFollower;
        }

        let number = marker.coordinator_epoch;
        if let Some(open) =
            partition.open_transactions.remove(&marker.producer_id).filter(|open| *open != number)
        {
            self.violations.push(format!("the marker of transaction {number} ended {open} in t-{index}"));
        }
        ErrorCode::None
    }
}

#[derive(Clone)]
struct SharedModel(Arc<Mutex<ClusterModel>>);

struct FaultyLink(usize, SharedModel);

impl Connect for SharedModel {
    type Peer = FaultyLink;

    fn peer(&self, node: i32) -> FaultyLink {
        FaultyLink(usize::try_from(node).unwrap(), self.clone())
    }
}

impl Peer for FaultyLink {
    async fn call<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<R::Response, PeerError> {
        let request = encode_to_bytes(&build(VERSION), VERSION).unwrap();
        let request: WriteTxnMarkersRequest = decode_exact(request, VERSION).unwrap();

        let node = self.0;
        let world = Arc::clone(&self.1.0);
        let (delay, wait) = {
            let mut world = world.lock();
            let max_delay_ms = [5, 5, 5, 5, 300, 60_000][world.rng.below(6)];
            let wait = if world.rng.one_in(4) { world.millis_below(200) } else { REQUEST_TIMEOUT };
            (world.millis_below(max_delay_ms), wait)
        };

        // A task of its own, because the request still arrives after a reset or a timeout.
        let response = tokio::spawn(async move {
            sleep(delay).await;
            let markers = request.markers.clone();
            let marker_of = |producer| markers.iter().find(|marker| marker.producer_id == producer).unwrap();
            markers_response(request, &mut |producer, index| {
                world.lock().append(node, marker_of(producer), index).code()
            })
        });

        let response = timeout(wait, response).await.map_err(|_| PeerError("no response".into()))?.unwrap();
        Ok(decode_exact(encode_to_bytes(&response, VERSION).unwrap(), VERSION).unwrap())
    }
}

async fn move_leaders(world: SharedModel, metadata: watch::Sender<Arc<MetadataImage>>) {
    loop {
        let pause = world.0.lock().millis_below(10_000);
        sleep(pause).await;

        let (image, lag) = {
            let mut world = world.0.lock();
            let index = world.rng.below(PARTITIONS);
            let leader = world.rng.below(BROKERS);
            world.partitions[index].leader = leader;
            world.partitions[index].leader_epoch += 1;
            (world.image(), world.millis_below(500))
        };

        sleep(lag).await;
        metadata.send_replace(image);
    }
}

async fn run_transactions(world: &SharedModel, markers: &MarkerSender<SharedModel>, producer_id: i64) {
    for number in 0..TRANSACTIONS {
        let (partitions, duration) = {
            let mut world = world.0.lock();
            let mut partitions = Vec::new();
            for index in 0..=world.rng.below(PARTITIONS) {
                world.partitions[index].open_transactions.insert(producer_id, number);
                partitions.push(("t".into(), i32::try_from(index).unwrap()));
            }
            (partitions, world.millis_below(5_000))
        };
        sleep(duration).await;

        let marker = Marker {
            producer_id,
            producer_epoch: 0,
            coordinator_epoch: number,
            commit: number % 2 == 0,
            // Markers carry 0 for every transaction version below 2.
            transaction_version: 0,
        };
        let written = timeout(Duration::from_hours(1), markers.write(marker, partitions)).await;

        let mut world = world.0.lock();
        if written != Ok(Ok(()))
            || world.partitions.iter().any(|partition| partition.open_transactions.contains_key(&producer_id))
        {
            world.violations.push(format!("transaction {number} is still open: {written:?}"));
        }
    }
}

fn violations(seed: u64, ignored: IgnoredField) -> Vec<String> {
    let (partitions, fences, violations) = Default::default();
    let world = ClusterModel { rng: Rng::new(seed), ignored, partitions, fences, violations };
    let (metadata, images) = watch::channel(world.image());
    let world = SharedModel(Arc::new(Mutex::new(world)));
    let markers = MarkerSender::new(world.clone(), images, 1);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        tokio::spawn(move_leaders(world.clone(), metadata));
        join_all((0..PRODUCERS).map(|producer| run_transactions(&world, &markers, producer))).await;
    });

    std::mem::take(&mut world.0.lock().violations)
}

#[test]
fn every_marker_ends_its_own_transaction_and_no_other() {
    for seed in seeds::from_environment("OTTLA_MARKER", seeds::fresh(), 1_000) {
        assert_eq!(violations(seed, IgnoredField::Nothing), [""; 0], "OTTLA_MARKER_SEED={seed}");
    }
}

#[test]
fn the_simulation_notices_a_leader_that_ignores_part_of_the_token() {
    for ignored in [IgnoredField::Generation, IgnoredField::LeaderEpoch] {
        assert!((0..200).any(|seed| !violations(seed, ignored).is_empty()), "{ignored:?}");
    }
}
