//! Where replicas are headed: of each partition the brokers that will hold it when all that is under way is
//! done, and how much each broker has.

use super::{room::Room, target_replicas};
use ottla_quorum::image::MetadataImage;
use ottla_wire::Str;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Range,
};

/// The replicas that a partition shall have, the preferred leader first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The topic.
    pub topic: Str,
    /// The partition.
    pub partition: i32,
    /// Brokers that hold it now.
    pub from: Vec<i32>,
    /// Brokers that shall hold it.
    pub to: Vec<i32>,
}

impl Move {
    /// Brokers that get a copy.
    pub fn added(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

/// A partition.
#[derive(Clone, Debug)]
pub struct Part {
    /// Its topic.
    pub topic: Str,
    topic_number: usize,
    index: i32,
    /// Brokers that hold it, or will.
    pub replicas: Vec<i32>,
    /// A reassignment is under way; its end is waited for.
    pub is_moving: bool,
}

impl Part {
    /// The preferred leader.
    pub fn first(&self) -> Option<i32> {
        self.replicas.first().copied()
    }
}

/// All partitions, and what the brokers have of them.
#[derive(Clone, Debug)]
pub struct Layout {
    /// In the order of topics and partitions.
    pub parts: Vec<Part>,
    /// Brokers that may get replicas, with their racks.
    takers: BTreeMap<i32, Option<Str>>,
    racks: HashMap<i32, Option<Str>>,
    replicas: HashMap<i32, usize>,
    leaders: HashMap<i32, usize>,
    of_topic: HashMap<(usize, i32), usize>,
    leaders_of_topic: HashMap<(usize, i32), usize>,
    /// Partitions by topic.
    sizes: Vec<usize>,
}

impl Layout {
    /// As `image` has it; `takers` may get replicas.
    pub fn new(image: &MetadataImage, takers: &BTreeSet<i32>) -> Self {
        let rack = |id: i32| image.broker(id).and_then(|broker| broker.rack.clone());
        let mut layout = Self {
            parts: Vec::new(),
            takers: takers.iter().map(|id| (*id, rack(*id))).collect(),
            racks: image.cluster.brokers.keys().map(|id| (*id, rack(*id))).collect(),
            replicas: HashMap::new(),
            leaders: HashMap::new(),
            of_topic: HashMap::new(),
            leaders_of_topic: HashMap::new(),
            sizes: image.topics.iter().map(|topic| topic.partitions.len()).collect(),
        };
        for (topic_number, topic) in image.topics.iter().enumerate() {
            for (index, partition) in &topic.partitions {
                let replicas = target_replicas(partition);
                let topic = topic.name.clone();
                let is_moving = partition.is_reassigning();
                layout.count(topic_number, &replicas, true);
                layout.parts.push(Part { topic, topic_number, index: *index, replicas, is_moving });
            }
        }
        layout
    }

    fn count(&mut self, topic: usize, replicas: &[i32], is_more: bool) {
        let change = |count: &mut usize| *count = if is_more { *count + 1 } else { count.saturating_sub(1) };
        for id in replicas {
            change(self.replicas.entry(*id).or_default());
            change(self.of_topic.entry((topic, *id)).or_default());
        }
        if let Some(first) = replicas.first() {
            change(self.leaders.entry(*first).or_default());
            change(self.leaders_of_topic.entry((topic, *first)).or_default());
        }
    }

    /// Has a partition go to `to`.
    pub fn settle(&mut self, part: usize, to: Vec<i32>) -> Option<Move> {
        let found = self.parts.get_mut(part)?;
        let from = std::mem::replace(&mut found.replicas, to.clone());
        found.is_moving = true;
        let topic = found.topic.clone();
        let topic_number = found.topic_number;
        let partition = found.index;
        self.count(topic_number, &from, false);
        self.count(topic_number, &to, true);
        Some(Move { topic, partition, from, to })
    }

    /// Brokers that may get replicas.
    pub fn takers(&self) -> impl Iterator<Item = i32> {
        self.takers.keys().copied()
    }

    /// Where the partitions of each topic are in [`Self::parts`].
    pub fn topics(&self) -> Vec<Range<usize>> {
        let runs = self.parts.chunk_by(|one, next| one.topic_number == next.topic_number);
        let ends = runs.scan(0, |end, run| {
            let start = *end;
            *end += run.len();
            Some(start..*end)
        });
        ends.collect()
    }

    /// Who gets one more copy of `part`, of which these brokers `have` one: whoever has fewest of its topic,
    /// then fewest at all, among those that add most to the spread over racks. None where there is nobody, or
    /// they take as much as they may: they are waited for.
    pub fn taker(&self, part: &Part, have: &[i32], room: &Room) -> Option<i32> {
        let racks = |id: i32| self.spread(have.iter().copied().chain([id]));
        let free = || self.takers().filter(|id| !have.contains(id));
        let most = free().map(racks).max()?;
        // Who is busy is waited for: whoever took it instead would have too much of the topic for good.
        let order = |id: &i32| (self.held_of(part, *id), self.led_of(part, *id), self.held(*id), *id);
        free().filter(|id| racks(*id) == most).min_by_key(order).filter(|id| room.is_left_on(*id))
    }

    /// Replicas that a broker has.
    pub fn held(&self, broker: i32) -> usize {
        self.replicas.get(&broker).copied().unwrap_or_default()
    }

    /// Those of them that belong to the topic of `part`.
    pub fn held_of(&self, part: &Part, broker: i32) -> usize {
        self.of_topic.get(&(part.topic_number, broker)).copied().unwrap_or_default()
    }

    /// Partitions whose preferred leader a broker is.
    pub fn led(&self, broker: i32) -> usize {
        self.leaders.get(&broker).copied().unwrap_or_default()
    }

    /// Those of them that belong to the topic of `part`.
    pub fn led_of(&self, part: &Part, broker: i32) -> usize {
        self.leaders_of_topic.get(&(part.topic_number, broker)).copied().unwrap_or_default()
    }

    /// How many of the topic of `part` a broker leads, beside an even share of them.
    pub fn beside_share(&self, part: &Part, broker: i32) -> Ordering {
        let all = self.sizes.get(part.topic_number).copied().unwrap_or_default();
        (self.led_of(part, broker) * self.takers.len()).cmp(&all)
    }

    /// An even share of the replicas, rounded up.
    pub fn share(&self) -> usize {
        self.takers().map(|id| self.held(id)).sum::<usize>().div_ceil(self.takers.len().max(1))
    }

    /// An even share of the partitions led, rounded up.
    pub fn share_of_leaders(&self) -> usize {
        self.takers().map(|id| self.led(id)).sum::<usize>().div_ceil(self.takers.len().max(1))
    }

    /// How many racks these brokers are in.
    pub fn spread(&self, brokers: impl Iterator<Item = i32>) -> usize {
        brokers.map(|id| self.racks.get(&id)).collect::<BTreeSet<_>>().len()
    }

    /// Both are in one rack, and there are others.
    pub fn share_a_rack(&self, one: i32, other: i32) -> bool {
        self.racks.get(&one) == self.racks.get(&other) && self.spread(self.takers()) > 1
    }
}
