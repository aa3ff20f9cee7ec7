//! Resolves a topology against the existing topics: the partition counts of its internal topics, its number
//! of tasks, and the missing topics.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::MetadataImage;
use ottla_wire::ErrorCode;

use super::topology::inputs;
use super::{Subtopology, TopicInfo, Topology};
use crate::group::Str;
use crate::group::modern::Refusal;

/// Resolving partition counts takes time quadratic in the number of subtopologies.
const MOST_SUBTOPOLOGIES: usize = 2_000;
/// The assignor keeps all tasks in memory, and a member's tasks must fit into one record.
const MOST_TASKS: i64 = 100_000;
/// The partition count of an internal topic that leaves the choice to the broker.
const UNDECIDED: i32 = 0;

/// The reason why a group is not ready. Its members stay in the group and wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble {
    /// Source topics do not exist.
    MissingSources(String),
    /// Topics have different partition counts than the topology requires.
    WrongSizes(String),
    /// Internal topics do not exist yet.
    MissingInternal(String),
}

/// A topology resolved against one metadata image.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Layout {
    /// The number of tasks of each subtopology; empty while the group is not ready.
    pub tasks: BTreeMap<Str, i32>,
    /// The required partition count of each internal topic.
    pub sizes: BTreeMap<Str, i32>,
    /// The internal topics to create, with their partition counts.
    pub missing: Vec<TopicInfo>,
    /// The reason why the group is not ready.
    pub trouble: Option<Trouble>,
}

enum Fault {
    Passing(Trouble),
    Lasting(String),
}

/// The partition counts resolved so far. For an existing topic, its actual count takes precedence.
struct Sizes<'a> {
    image: &'a MetadataImage,
    decided: BTreeMap<Str, i32>,
}

impl Layout {
    /// Resolves the topology against the existing topics.
    ///
    /// # Errors
    /// The topology is invalid, regardless of which topics exist.
    pub fn of(topology: &Topology, image: &MetadataImage) -> Result<Self, Refusal> {
        match check_shape(topology).and_then(|()| lay_out(topology, image)) {
            Ok(layout) => Ok(layout),
            Err(Fault::Passing(problem)) => Ok(Self { trouble: Some(problem), ..Self::default() }),
            Err(Fault::Lasting(message)) => Err(Refusal(ErrorCode::StreamsInvalidTopology, message)),
        }
    }
}

fn check_shape(topology: &Topology) -> Result<(), Fault> {
    let subtopologies = topology.subtopologies();
    let message = if topology.epoch() < 0 {
        "The topology's epoch must not be negative.".to_owned()
    } else if subtopologies.len() > MOST_SUBTOPOLOGIES {
        format!("The topology has more than {MOST_SUBTOPOLOGIES} subtopologies. Split the application.")
    } else if subtopologies
        .windows(2)
        .any(|pair| matches!(pair, [a, b] if a.subtopology_id == b.subtopology_id))
    {
        "Two subtopologies of the Streams topology have the same ID.".to_owned()
    } else if let Some(topic) = subtopologies
        .iter()
        .flat_map(|sub| &sub.repartition_source_topics)
        .find(|topic| topic.partitions < UNDECIDED)
    {
        format!("Repartition topic {} has a negative number of partitions.", topic.name)
    } else {
        return Ok(());
    };
    Err(Fault::Lasting(message))
}

fn lay_out(topology: &Topology, image: &MetadataImage) -> Result<Layout, Fault> {
    let subtopologies = topology.in_kafkas_order();
    let mut sizes = Sizes { image, decided: BTreeMap::new() };
    let sources = subtopologies.iter().flat_map(|sub| &sub.source_topics);
    let absent: BTreeSet<_> = sources.filter(|name| sizes.existing(name).is_none()).collect();
    if !absent.is_empty() {
        let message = format!("Source topics {} are missing.", summary(absent.into_iter()));
        return Err(Fault::Passing(Trouble::MissingSources(message)));
    }

    sizes.decide_repartitions(&subtopologies)?;
    sizes.align_copartitions(&subtopologies)?;
    let tasks = sizes.count_tasks(&subtopologies)?;
    let missing = sizes.missing(&subtopologies)?;
    if missing.is_empty() {
        return Ok(Layout { tasks, sizes: sizes.decided, missing, trouble: None });
    }

    let message =
        format!("Internal topics are missing: {}", summary(missing.iter().map(|topic| &topic.name)));
    Ok(Layout { missing, trouble: Some(Trouble::MissingInternal(message)), ..Layout::default() })
}

impl Sizes<'_> {
    fn existing(&self, topic: &str) -> Option<i32> {
        i32::try_from(self.image.topics.by_name(topic)?.partitions.len()).ok()
    }

    fn of(&self, topic: &Str) -> Option<i32> {
        self.existing(topic).or_else(|| self.decided.get(topic).copied())
    }

    /// Unless the application sets a count, a repartition topic has as many partitions as the largest input
    /// of the subtopology that writes it.
    fn decide_repartitions(&mut self, subtopologies: &[&Subtopology]) -> Result<(), Fault> {
        let repartition_topics = || subtopologies.iter().flat_map(|sub| &sub.repartition_source_topics);
        let fixed = repartition_topics().filter(|topic| topic.partitions != UNDECIDED);
        self.decided.extend(fixed.map(|topic| (topic.name.clone(), topic.partitions)));

        let mut waiting = subtopologies.to_vec();
        while !waiting.is_empty() {
            let before = waiting.len();
            waiting.retain(|subtopology| !self.decide_sinks(subtopology));
            if waiting.len() == before {
                return Err(Fault::Lasting(
                    "The repartition topics form a cycle. Change the Streams topology so that no \
                     subtopology depends on its own output."
                        .to_owned(),
                ));
            }
        }

        let unwritten = repartition_topics().find(|topic| !self.decided.contains_key(&topic.name));
        unwritten.map_or(Ok(()), |topic| {
            Err(Fault::Lasting(format!(
                "No subtopology writes to the repartition topic {}. Its partition count therefore cannot be \
                 determined: check the Streams topology.",
                topic.name
            )))
        })
    }

    /// Returns whether all sink topics of the subtopology now have a partition count.
    fn decide_sinks(&mut self, subtopology: &Subtopology) -> bool {
        let sources = subtopology.source_topics.iter().filter_map(|name| self.existing(name));
        let known =
            subtopology.repartition_source_topics.iter().filter_map(|topic| self.decided.get(&topic.name));
        let mut sinks = subtopology.repartition_sink_topics.iter();
        let Some(size) = sources.chain(known.copied()).max() else {
            return sinks.all(|name| self.decided.contains_key(name));
        };

        for name in sinks {
            self.decided.entry(name.clone()).or_insert(size);
        }
        true
    }

    /// Co-partitioned topics need equal partition counts. Repartition topics without a fixed count adopt that
    /// of the others.
    fn align_copartitions(&mut self, subtopologies: &[&Subtopology]) -> Result<(), Fault> {
        let repartition_topics = subtopologies.iter().flat_map(|sub| &sub.repartition_source_topics);
        let is_fixed: BTreeMap<&Str, bool> =
            repartition_topics.map(|topic| (&topic.name, topic.partitions != UNDECIDED)).collect();

        for joined in subtopologies.iter().flat_map(|sub| copartitions(sub)) {
            let joined: Vec<_> = joined?.into_iter().map(|name| (name, self.of(name).unwrap_or(0))).collect();
            let fixed_counts = joined.iter().filter(|(name, _)| is_fixed.get(name) != Some(&false));
            let fixed_counts: BTreeSet<i32> = fixed_counts.map(|(_, size)| *size).collect();
            if fixed_counts.len() > 1 {
                let sizes: Vec<_> = joined.iter().map(|(name, size)| format!("{name}={size}")).collect();
                let message = format!(
                    "Copartitioned topics must have the same number of partitions: {}",
                    sizes.join(", ")
                );
                return Err(Fault::Passing(Trouble::WrongSizes(message)));
            }

            let size =
                fixed_counts.first().or(joined.iter().map(|(_, size)| size).max()).copied().unwrap_or(0);
            let flexible = joined.iter().filter(|(name, _)| is_fixed.get(name) == Some(&false));
            self.decided.extend(flexible.map(|(name, _)| ((*name).clone(), size)));
        }
        Ok(())
    }

    /// A subtopology has one task, and one changelog partition, for each partition of its largest input.
    fn count_tasks(&mut self, subtopologies: &[&Subtopology]) -> Result<BTreeMap<Str, i32>, Fault> {
        let mut tasks = BTreeMap::new();
        for subtopology in subtopologies {
            let id = &subtopology.subtopology_id;
            let size = inputs(subtopology).filter_map(|name| self.of(name)).max();
            let size = size.ok_or_else(|| {
                Fault::Lasting(format!(
                    "Subtopology {id} has no source topic. Every subtopology must read at least one topic."
                ))
            })?;
            self.decided
                .extend(subtopology.state_changelog_topics.iter().map(|topic| (topic.name.clone(), size)));
            tasks.insert(id.clone(), size);
        }

        if tasks.values().map(|size| i64::from(*size)).sum::<i64>() > MOST_TASKS {
            return Err(Fault::Lasting(format!(
                "The topology has more than {MOST_TASKS} tasks. That exceeds the limit: split the \
                 application."
            )));
        }
        Ok(tasks)
    }

    fn missing(&self, subtopologies: &[&Subtopology]) -> Result<Vec<TopicInfo>, Fault> {
        let internal = subtopologies
            .iter()
            .flat_map(|sub| sub.repartition_source_topics.iter().chain(&sub.state_changelog_topics));
        let mut missing = BTreeMap::new();
        for topic in internal {
            let name = &topic.name;
            let partitions = self.decided.get(&topic.name).copied().unwrap_or(0);
            match self.existing(name) {
                None => drop(missing.insert(name, TopicInfo { partitions, ..topic.clone() })),
                Some(found) if found == partitions => {}
                Some(found) => {
                    let message =
                        format!("Topic {name} has {found} partitions, and the topology needs {partitions}.");
                    return Err(Fault::Passing(Trouble::WrongSizes(message)));
                }
            }
        }
        Ok(missing.into_values().collect())
    }
}

/// The subtopology's sets of co-partitioned topics.
fn copartitions(subtopology: &Subtopology) -> impl Iterator<Item = Result<BTreeSet<&Str>, Fault>> {
    let to_usize = |index: &i16| usize::try_from(*index).unwrap_or(usize::MAX);
    subtopology.copartition_groups.iter().map(move |group| {
        let sources = group.source_topics.iter().map(|index| subtopology.source_topics.get(to_usize(index)));
        let repartitions = group.repartition_source_topics.iter();
        let repartitions =
            repartitions.map(|index| Some(&subtopology.repartition_source_topics.get(to_usize(index))?.name));
        let message = || {
            format!(
                "The Streams topology is invalid: subtopology {} joins a topic that it does not read.",
                subtopology.subtopology_id
            )
        };
        sources.chain(repartitions).collect::<Option<_>>().ok_or_else(|| Fault::Lasting(message()))
    })
}

/// Formats the first three names, followed by the number of remaining names.
fn summary<'a>(names: impl ExactSizeIterator<Item = &'a Str>) -> String {
    let more = names.len().saturating_sub(3);
    let first = names.take(3).map(|name| &**name).collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} additional topics") }
}
