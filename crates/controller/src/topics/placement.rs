//! Chooses brokers for the replicas of new partitions, as Kafka does: spread over racks and, within each
//! rack, over brokers.
//!
//! Racks, and the brokers within each rack, are used round-robin. The leader is always an unfenced broker.
//! Followers go to successive racks, preferring unfenced brokers within each. Once every unfenced broker has
//! had a turn as leader, racks and brokers are shuffled, so that the same brokers do not keep sharing
//! partitions.

use std::collections::BTreeMap;

use ottla_quorum::MetadataImage;
use ottla_quorum::image::BrokerImage;

/// Why partitions cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PlacementError {
    /// Fewer brokers than replicas.
    #[error(
        "The target replication factor of {wanted} cannot be reached because only {registered} broker(s) are \
         registered or some brokers have all their log directories cordoned."
    )]
    NotEnoughBrokers {
        /// The requested replication factor.
        wanted: usize,
        /// The number of brokers that can host new partitions.
        registered: usize,
    },
    /// No broker could lead.
    #[error("All brokers are currently fenced, or have all their log directories cordoned.")]
    AllFenced,
}

/// The replicas of `count` partitions, the preferred leader first. Random choices depend only on `seed`.
pub(crate) fn place(
    image: &MetadataImage,
    count: usize,
    replication_factor: usize,
    seed: usize,
) -> Result<Vec<Vec<i32>>, PlacementError> {
    let mut racks = Racks::new(image, SplitMix64(seed as u64));
    if racks.unfenced == 0 {
        return Err(PlacementError::AllFenced);
    }
    if racks.brokers < replication_factor {
        return Err(PlacementError::NotEnoughBrokers {
            wanted: replication_factor,
            registered: racks.brokers,
        });
    }

    Ok((0..count).map(|_| racks.place(replication_factor)).collect())
}

/// Whether the broker can host new partitions. A broker that is shutting down cannot.
fn is_usable(broker: &BrokerImage) -> bool {
    broker.accepts_partitions() && (broker.fenced || !broker.in_controlled_shutdown)
}

/// All racks. Brokers without a rack share one.
struct Racks {
    racks: Vec<Rack>,
    /// The rack at which the next partition begins.
    offset: usize,
    /// Partitions since the last shuffle.
    round: usize,
    brokers: usize,
    unfenced: usize,
    random: SplitMix64,
}

impl Racks {
    fn new(image: &MetadataImage, mut random: SplitMix64) -> Self {
        let mut racks: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
        let mut brokers = 0;
        let mut unfenced = 0;
        for broker in image.cluster.brokers.values().filter(|broker| is_usable(broker)) {
            let rack = racks.entry(broker.rack.as_deref()).or_default();
            let ring = if broker.fenced { &mut rack.fenced } else { &mut rack.unfenced };
            ring.brokers.push(broker.id);
            brokers += 1;
            unfenced += usize::from(!broker.fenced);
        }

        let mut racks: Vec<Rack> = racks.into_values().collect();
        for rack in &mut racks {
            rack.unfenced.offset = random.below(rack.unfenced.brokers.len());
            rack.fenced.offset = random.below(rack.fenced.brokers.len());
        }
        let offset = random.below(racks.len());
        Self { racks, offset, round: 0, brokers, unfenced, random }
    }

    /// Places one partition. There must be enough brokers, and at least one that is not fenced.
    fn place(&mut self, replication_factor: usize) -> Vec<i32> {
        if self.round == self.unfenced && self.unfenced > 1 {
            self.shuffle();
        }

        let mut replicas = Vec::with_capacity(replication_factor);
        let mut leaders_rack = None;
        for step in 0..self.racks.len() {
            let index = self.offset.wrapping_add(step) % self.racks.len();
            let leader = self.racks.get_mut(index).and_then(|rack| rack.unfenced.next(self.round));
            if let Some(leader) = leader {
                replicas.push(leader);
                leaders_rack = Some(index);
                break;
            }
        }

        // The first pass skips the leader's rack, which already has a replica.
        let mut index = self.offset;
        while replicas.len() < replication_factor.min(self.brokers) {
            if leaders_rack == Some(index) {
                leaders_rack = None;
            } else {
                let next = self.racks.get_mut(index).and_then(|rack| rack.next(self.round));
                replicas.extend(next);
            }
            index = (index + 1) % self.racks.len();
        }

        self.round += 1;
        self.offset = (self.offset + 1) % self.racks.len();
        replicas
    }

    fn shuffle(&mut self) {
        self.random.shuffle(&mut self.racks);
        for rack in &mut self.racks {
            self.random.shuffle(&mut rack.unfenced.brokers);
            self.random.shuffle(&mut rack.fenced.brokers);
        }
        self.round = 0;
    }
}

#[derive(Default)]
struct Rack {
    unfenced: Ring,
    fenced: Ring,
}

impl Rack {
    fn next(&mut self, round: usize) -> Option<i32> {
        self.unfenced.next(round).or_else(|| self.fenced.next(round))
    }
}

/// A round-robin list of brokers. Each round starts one broker later and yields each broker once.
#[derive(Default)]
struct Ring {
    brokers: Vec<i32>,
    round: usize,
    taken: usize,
    offset: usize,
}

impl Ring {
    fn next(&mut self, round: usize) -> Option<i32> {
        if self.brokers.is_empty() {
            return None;
        }

        if self.round != round {
            (self.round, self.taken) = (round, 0);
            self.offset = (self.offset + 1) % self.brokers.len();
        }
        if self.taken >= self.brokers.len() {
            return None;
        }

        let next = self.brokers.get((self.taken + self.offset) % self.brokers.len()).copied();
        self.taken += 1;
        next
    }
}

/// A deterministic pseudorandom number generator.
struct SplitMix64(u64);

impl SplitMix64 {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let bound = (bound as u64).max(1);
        usize::try_from(mixed % bound).unwrap_or_default()
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last + 1));
        }
    }
}
