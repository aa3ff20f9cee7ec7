//! Requests, time and memory do not grow with the backup's age. `--nocapture` prints the measurements.
//!
//! A *pack* is a backup object with record batches. A *catalog* is a snapshot of the backup's index at one
//! restore point.

use std::collections::BTreeMap;

use super::generated::{Cost, FIRST_CATALOG, GeneratedStore, point_id};
use super::*;
use crate::coordinator::probes::INDEX_COPIES;
use crate::garbage::CollectionScope;
use crate::timeline::ChainPosition;

const SIZES: [u64; 2] = [100_000, 1_000_000];
const LIVE_PACKS: u64 = 10_000;
const POINTS_PER_HOUR: u64 = 720;

/// Runs a broker's restore steps up to serving a fetch of the oldest record.
async fn restore_until_first_fetch(repository: &Repository, choice: RestorePointSelector) {
    let catalog = repository.choose(choice).await.unwrap().catalog;
    let recovery = repository.recovery(&catalog, false).await.unwrap();
    let options = crate::restore::RecoveryOptions { has_offset_gap: true, default_retention: [i64::MAX; 2] };
    let plan = repository.plan_recovery((&catalog, &recovery), RESTORE_OPTIONS, options).await.unwrap();
    repository.store_plan(7, &plan).await.unwrap();
    drop((catalog, plan));

    let plan = repository.load_plan(7).await.unwrap();
    let partition = &plan.partitions[&key(0)];
    let slice = partition.read(repository, partition.offsets.start, None).await.unwrap();
    assert!(committed_record(partition.offsets.start, &slice.batches, &slice.aborted).is_some());
}

/// A garbage collection that keeps everything from `hours` after the first catalog.
fn collection(store: &GeneratedStore, repository: &Repository, hours: u64) -> GarbageCollection {
    let time = point_id(FIRST_CATALOG + hours * POINTS_PER_HOUR).time;
    let scope = CollectionScope {
        keep_from: ChainPosition { sequences: 0..store.points + 1, time },
        unpublished_from: u64::MAX,
        newest: store.points,
        late_packs: BTreeMap::new(),
    };
    GarbageCollection::new(repository.clone(), scope)
}

#[track_caller]
fn assert_similar(task: &str, [small, large]: [Cost; 2]) {
    println!("{task}: {small:?} with 100,000 packs, {large:?} with 1,000,000");
    assert!(2 * large.requests <= 3 * small.requests);
    assert!(2 * large.elapsed_ms <= 3 * small.elapsed_ms);
    assert!(2 * large.peak_bytes <= 3 * small.peak_bytes);
}

#[test]
fn a_restore_costs_the_same_with_ten_times_the_packs() {
    for (task, choice) in [("newest point", NEWEST), ("early point", at(point_id(5000)))] {
        let costs = SIZES.map(|packs| {
            let (store, repository) = GeneratedStore::open(packs, LIVE_PACKS, POINTS_PER_HOUR);
            store.measure(restore_until_first_fetch(&repository, choice))
        });
        assert!(costs[1].requests < LIVE_PACKS / 5, "clients wait for a check of all packs");
        assert_similar(task, costs);
    }
}

#[test]
fn a_collection_costs_the_same_with_ten_times_the_packs() {
    let costs = SIZES.map(|packs| {
        let (store, repository) = GeneratedStore::open(packs, LIVE_PACKS, POINTS_PER_HOUR);
        let cost =
            store.measure(async { collect_garbage(collection(&store, &repository, 2)).await.unwrap() });
        assert_eq!(*store.deleted_packs.lock(), 7200);
        cost
    });
    assert_similar("collection", costs);
}

#[test]
fn a_large_collection_takes_small_steps_and_resumes_after_a_restart() {
    let (store, repository) = GeneratedStore::open(1_000_000, LIVE_PACKS, POINTS_PER_HOUR);
    let mut interrupted = collection(&store, &repository, 11);
    while *store.deleted_packs.lock() < 48_000 {
        assert!(!interrupted.is_finished());
        let cost = store.measure(async { interrupted.step().await.unwrap() });
        assert!(cost.requests <= 3, "{cost:?}");
    }

    store.measure(async { collect_garbage(collection(&store, &repository, 11)).await.unwrap() });
    assert_eq!(*store.deleted_packs.lock(), 72_000);
}

#[test]
fn a_catalog_is_found_without_listing_the_others() {
    let (store, repository) = GeneratedStore::open(10_000_000, LIVE_PACKS, 1);
    for sequence in [1, FIRST_CATALOG, 1279, 1280, 2279, 654_321, 1_000_000, 2_000_000] {
        let expected = (sequence >= FIRST_CATALOG).then(|| point_id(sequence.min(store.points)));
        let cost = store.measure(async {
            assert_eq!(repository.last_catalog(0..u64::MAX, point_id(sequence).time).await, Ok(expected));
        });
        assert!(cost.requests <= 25, "{cost:?} for {sequence}, with 1,000 pages");
    }
}

#[test]
fn peak_memory_stays_within_the_estimate_of_the_low_memory_warning() {
    for live_packs in [LIVE_PACKS, 10 * LIVE_PACKS] {
        let (store, repository) = GeneratedStore::open(1_000_000, live_packs, POINTS_PER_HOUR);
        let index_bytes = store.catalog(store.points).index_bytes();
        let collected =
            store.measure(async { collect_garbage(collection(&store, &repository, 15)).await.unwrap() });
        let restored = store.measure(restore_until_first_fetch(&repository, NEWEST));

        println!("{live_packs} extents, {index_bytes} bytes: restore {restored:?}, collection {collected:?}");
        assert!(restored.peak_bytes.max(collected.peak_bytes) <= INDEX_COPIES * index_bytes);
    }
}
