//! Generates a random parity case from a seed. A value that is listed twice is twice as likely.
//!
//! Client values are the libraries' defaults, or come from the tuning guides that `bench/parity.md` lists.

use super::case::{
    ClientLibrary, ClusterEvent, ClusterSetup, ConsumerSetup, DeliveryGuarantee, DiskSpeed, KIB,
    MAX_RECORD_BYTES, MIB, MachineSetup, PRODUCER_BUFFER, ParityCase, ProducerSetup,
};
use crate::record::Random;

pub(super) fn generate(seed: u64) -> ParityCase {
    let random = &mut Random::new(seed);
    let library = pick(random, &[ClientLibrary::Java, ClientLibrary::Librdkafka]);
    let event = event(seed);
    let cluster = cluster(random, event);
    let producers = producers(random, library, guarantee(seed), cluster.partitions);
    let machine = machine(random, &cluster);
    let consumers = consumers(random, &machine);

    ParityCase { library, producers, consumers, cluster, machine, event }
}

/// Events and guarantees rotate, so that any 42 consecutive seeds have every combination.
fn event(seed: u64) -> ClusterEvent {
    match seed % 6 {
        0 => ClusterEvent::None,
        1 => ClusterEvent::Restart,
        2 => ClusterEvent::Kill,
        3 => ClusterEvent::DiskPause { seconds: 2 },
        // Longer than Ottla's timeout for detecting a stalled disk.
        4 => ClusterEvent::DiskPause { seconds: 8 },
        _ => ClusterEvent::Reassignment,
    }
}

fn guarantee(seed: u64) -> DeliveryGuarantee {
    match seed % 7 {
        0 => DeliveryGuarantee::Acks0,
        1 | 2 => DeliveryGuarantee::Acks1,
        3 => DeliveryGuarantee::AcksAll,
        4 | 5 => DeliveryGuarantee::Idempotent,
        _ => DeliveryGuarantee::Transactional,
    }
}

fn producers(
    random: &mut Random,
    library: ClientLibrary,
    guarantee: DeliveryGuarantee,
    partitions: u32,
) -> ProducerSetup {
    let count = pick(random, &[1, 2, 8]);
    let batch_bytes = pick(random, &[16 * KIB, 64 * KIB, 200_000, 1_000_000]);
    // A higher `linger.ms` would take up most of a transaction's duration.
    let max_linger_ms = if guarantee == DeliveryGuarantee::Transactional { 5 } else { 100 };
    // The Java producer allocates full-size batches. If its buffer cannot fit one per partition, the client
    // becomes the bottleneck.
    let lacks_buffer = library == ClientLibrary::Java && partitions > PRODUCER_BUFFER / count / batch_bytes;
    // librdkafka sends a request per partition. Apache Kafka would not get through the warm-up in time.
    let floods_broker = library == ClientLibrary::Librdkafka && partitions > 300;

    ProducerSetup {
        count,
        guarantee,
        codec: pick(random, library.codecs()).to_owned(),
        record_bytes: pick(random, &[100, 1000, 1000, 10_000, 10_000, 100_000, 900_000, MAX_RECORD_BYTES]),
        batch_bytes,
        linger_ms: pick(random, &[0, 5, 20, 100]).min(max_linger_ms),
        sticky: one_in(random, 2) || lacks_buffer || floods_broker,
        metadata_max_age_ms: None,
    }
}

fn consumers(random: &mut Random, machine: &MachineSetup) -> ConsumerSetup {
    ConsumerSetup {
        groups: pick(random, &[1, 1, 3]),
        group_protocol: pick(random, &["classic", "consumer"]).to_owned(),
        fetch_min_bytes: pick(random, &[1, 1, 64 * KIB, MIB]),
        fetch_max_wait_ms: pick(random, &[25, 500, 500, 1000]),
        partition_fetch_bytes: pick(random, &[64 * KIB, MIB, MIB, 4 * MIB, 10 * MIB]),
        read_committed: one_in(random, 2),
        slow_group: one_in(random, 4),
        // A memory limit includes the page cache, so only Apache Kafka would have the backlog cached.
        cold_backlog: one_in(random, 3) || machine.memory_limit,
    }
}

fn cluster(random: &mut Random, event: ClusterEvent) -> ClusterSetup {
    let (nodes, replicas) = match event {
        ClusterEvent::Reassignment => (3, 2),
        _ => pick(random, &[(1, 1), (3, 3)]),
    };

    let mut cluster = ClusterSetup {
        nodes,
        replicas,
        partitions: pick(random, &[1, 1, 3, 6, 12, 48, 100, 300, 2000]),
        compacted: one_in(random, 4),
        segment_bytes: pick(random, &[16 * MIB, 100 * MIB, 1024 * MIB]),
        tls: one_in(random, 3),
        quota_mb_per_s: one_in(random, 8).then_some(10),
        connections: pick(random, &[0, 0, 0, 0, 0, 0, 200, 1300, 5000]),
        disks: pick(random, &[1, 1, 2]),
    };

    // With more TLS handshakes, Apache Kafka would exceed the time limit.
    if cluster.tls {
        cluster.connections = cluster.connections.min(1300);
    }
    cluster
}

fn machine(random: &mut Random, cluster: &ClusterSetup) -> MachineSetup {
    // The baseline of an AWS gp3 volume, and a small volume.
    let gp3 = DiskSpeed { iops: 3000, mb_per_s: 125 };
    let small = DiskSpeed { iops: 1000, mb_per_s: 30 };
    let fsync_delay_ms = pick(random, &[0, 0, 0, 5, 20]);

    MachineSetup {
        disk_speed: pick(random, &[None, None, Some(gp3), Some(small)]),
        // With more partitions, delayed syncs would make topic creation exceed the time limit.
        fsync_delay_ms: if cluster.partitions <= 100 { fsync_delay_ms } else { 0 },
        cpu_millicores: one_in(random, 5).then_some(500),
        memory_limit: one_in(random, 3),
        network_delay_ms: pick(random, &[0, 0, 0, 0, 1, 10]),
        workers: pick(random, &[2, 32]),
    }
}

fn pick<T: Copy>(random: &mut Random, values: &[T]) -> T {
    let index = random.below(u32::try_from(values.len()).unwrap_or(u32::MAX));
    *values.get(index as usize).expect("every list has values")
}

fn one_in(random: &mut Random, count: u32) -> bool {
    random.below(count) == 0
}
