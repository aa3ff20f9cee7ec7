//! Resolves a topology against the existing topics: the partition counts of its internal topics, its number
//! of tasks, and the missing topics.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::MetadataImage;
use ottla_wire::ErrorCode;

use super::topology::inputs;
use super::{Subtopology, TopicInfo, Topology};
use crate::group::Str;
use crate::group::modern::GroupError;

/// Resolving partition counts takes time quadratic in the number of subtopologies.
const MAX_SUBTOPOLOGIES: usize = 2_000;
/// The assignor keeps all tasks in memory, and a member's tasks must fit into one record.
const MAX_TASKS: i64 = 100_000;
/// The partition count of an internal topic that leaves the choice to the broker.
const UNSPECIFIED: i32 = 0;

/// The reason why a group is not ready. Its members stay in the group and wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicProblem {
    /// Source topics do not exist.
    MissingSources(String),
    /// Topics have different partition counts than the topology requires.
    WrongPartitionCounts(String),
    /// Internal topics do not exist yet.
    MissingInternal(String),
}

/// A topology resolved against one metadata image.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ResolvedTopology {
    /// The number of tasks of each subtopology; empty while the group is not ready.
    pub tasks: BTreeMap<Str, i32>,
    /// The required partition count of each internal topic.
    pub partition_counts: BTreeMap<Str, i32>,
    /// The internal topics to create, with their partition counts.
    pub missing_topics: Vec<TopicInfo>,
    /// The reason why the group is not ready.
    pub problem: Option<TopicProblem>,
}

enum ResolveError {
    NotReady(TopicProblem),
    Invalid(String),
}

/// The partition counts resolved so far. For an existing topic, its actual count takes precedence.
struct PartitionCounts<'a> {
    image: &'a MetadataImage,
    resolved: BTreeMap<Str, i32>,
}

impl ResolvedTopology {
    /// Resolves the topology against the existing topics.
    ///
    /// # Errors
    /// The topology is invalid, regardless of which topics exist.
    pub fn resolve(topology: &Topology, image: &MetadataImage) -> Result<Self, GroupError> {
        match validate_topology(topology).and_then(|()| resolve_topics(topology, image)) {
            Ok(resolved_topology) => Ok(resolved_topology),
            Err(ResolveError::NotReady(problem)) => Ok(Self { problem: Some(problem), ..Self::default() }),
            Err(ResolveError::Invalid(message)) => {
                Err(GroupError(ErrorCode::StreamsInvalidTopology, message))
            }
        }
    }
}

fn validate_topology(topology: &Topology) -> Result<(), ResolveError> {
    let subtopologies = topology.subtopologies();
    let message = if topology.epoch() < 0 {
        "The topology's epoch must not be negative.".to_owned()
    } else if subtopologies.len() > MAX_SUBTOPOLOGIES {
        format!("The topology has more than {MAX_SUBTOPOLOGIES} subtopologies. Split the application.")
    } else if subtopologies
        .windows(2)
        .any(|pair| matches!(pair, [a, b] if a.subtopology_id == b.subtopology_id))
    {
        "Two subtopologies of the Streams topology have the same ID.".to_owned()
    } else if let Some(topic) = subtopologies
        .iter()
        .flat_map(|sub| &sub.repartition_source_topics)
        .find(|topic| topic.partitions < UNSPECIFIED)
    {
        format!("Repartition topic {} has a negative number of partitions.", topic.name)
    } else {
        return Ok(());
    };
    Err(ResolveError::Invalid(message))
}

fn resolve_topics(topology: &Topology, image: &MetadataImage) -> Result<ResolvedTopology, ResolveError> {
    let subtopologies = topology.in_java_hash_order();
    let mut partition_counts = PartitionCounts { image, resolved: BTreeMap::new() };
    let sources = subtopologies.iter().flat_map(|sub| &sub.source_topics);
    let missing_sources: BTreeSet<_> =
        sources.filter(|name| partition_counts.existing_count(name).is_none()).collect();
    if !missing_sources.is_empty() {
        let message = format!("Source topics {} are missing.", summary(missing_sources.into_iter()));
        return Err(ResolveError::NotReady(TopicProblem::MissingSources(message)));
    }

    partition_counts.resolve_repartition_topics(&subtopologies)?;
    partition_counts.align_copartitions(&subtopologies)?;
    let tasks = partition_counts.count_tasks(&subtopologies)?;
    let missing_topics = partition_counts.missing_internal_topics(&subtopologies)?;
    if missing_topics.is_empty() {
        return Ok(ResolvedTopology {
            tasks,
            partition_counts: partition_counts.resolved,
            missing_topics,
            problem: None,
        });
    }

    let message =
        format!("Internal topics are missing: {}", summary(missing_topics.iter().map(|topic| &topic.name)));
    Ok(ResolvedTopology {
        missing_topics,
        problem: Some(TopicProblem::MissingInternal(message)),
        ..ResolvedTopology::default()
    })
}

impl PartitionCounts<'_> {
    fn existing_count(&self, topic: &str) -> Option<i32> {
        i32::try_from(self.image.topics.by_name(topic)?.partitions.len()).ok()
    }

    fn get(&self, topic: &Str) -> Option<i32> {
        self.existing_count(topic).or_else(|| self.resolved.get(topic).copied())
    }

    /// Unless the application sets a count, a repartition topic has as many partitions as the largest input
    /// of the subtopology that writes it.
    fn resolve_repartition_topics(&mut self, subtopologies: &[&Subtopology]) -> Result<(), ResolveError> {
        let repartition_topics = || subtopologies.iter().flat_map(|sub| &sub.repartition_source_topics);
        let fixed = repartition_topics().filter(|topic| topic.partitions != UNSPECIFIED);
        self.resolved.extend(fixed.map(|topic| (topic.name.clone(), topic.partitions)));

        let mut unresolved = subtopologies.to_vec();
        while !unresolved.is_empty() {
            let before = unresolved.len();
            unresolved.retain(|subtopology| !self.resolve_sinks(subtopology));
            if unresolved.len() == before {
                return Err(ResolveError::Invalid(
                    "The repartition topics form a cycle. Change the Streams topology so that no \
                     subtopology depends on its own output."
                        .to_owned(),
                ));
            }
        }

        let topic_without_writer =
            repartition_topics().find(|topic| !self.resolved.contains_key(&topic.name));
        topic_without_writer.map_or(Ok(()), |topic| {
            Err(ResolveError::Invalid(format!(
                "No subtopology writes to the repartition topic {}. Its partition count therefore cannot be \
                 determined: check the Streams topology.",
                topic.name
            )))
        })
    }

    /// Returns whether all sink topics of the subtopology now have a partition count.
    fn resolve_sinks(&mut self, subtopology: &Subtopology) -> bool {
        let sources = subtopology.source_topics.iter().filter_map(|name| self.existing_count(name));
        let repartition_counts =
            subtopology.repartition_source_topics.iter().filter_map(|topic| self.resolved.get(&topic.name));
        let mut sinks = subtopology.repartition_sink_topics.iter();
        let Some(size) = sources.chain(repartition_counts.copied()).max() else {
            return sinks.all(|name| self.resolved.contains_key(name));
        };

        for name in sinks {
            self.resolved.entry(name.clone()).or_insert(size);
        }
        true
    }

    /// Co-partitioned topics need equal partition counts. Repartition topics without a fixed count adopt that
    /// of the others.
    fn align_copartitions(&mut self, subtopologies: &[&Subtopology]) -> Result<(), ResolveError> {
        let repartition_topics = subtopologies.iter().flat_map(|sub| &sub.repartition_source_topics);
        let is_fixed: BTreeMap<&Str, bool> =
            repartition_topics.map(|topic| (&topic.name, topic.partitions != UNSPECIFIED)).collect();

        for copartitioned_topics in subtopologies.iter().flat_map(|sub| copartitions(sub)) {
            let copartitioned_topics: Vec<_> =
                copartitioned_topics?.into_iter().map(|name| (name, self.get(name).unwrap_or(0))).collect();
            let fixed_counts =
                copartitioned_topics.iter().filter(|(name, _)| is_fixed.get(name) != Some(&false));
            let fixed_counts: BTreeSet<i32> = fixed_counts.map(|(_, size)| *size).collect();
            if fixed_counts.len() > 1 {
                let sizes: Vec<_> =
                    copartitioned_topics.iter().map(|(name, size)| format!("{name}={size}")).collect();
                let message = format!(
                    "Copartitioned topics must have the same number of partitions: {}",
                    sizes.join(", ")
                );
                return Err(ResolveError::NotReady(TopicProblem::WrongPartitionCounts(message)));
            }

            let size = fixed_counts
                .first()
                .or(copartitioned_topics.iter().map(|(_, size)| size).max())
                .copied()
                .unwrap_or(0);
            let flexible = copartitioned_topics.iter().filter(|(name, _)| is_fixed.get(name) == Some(&false));
            self.resolved.extend(flexible.map(|(name, _)| ((*name).clone(), size)));
        }
        Ok(())
    }

    /// A subtopology has one task, and one changelog partition, for each partition of its largest input.
    fn count_tasks(&mut self, subtopologies: &[&Subtopology]) -> Result<BTreeMap<Str, i32>, ResolveError> {
        let mut tasks = BTreeMap::new();
        for subtopology in subtopologies {
            let id = &subtopology.subtopology_id;
            let size = inputs(subtopology).filter_map(|name| self.get(name)).max();
            let size = size.ok_or_else(|| {
                ResolveError::Invalid(format!(
                    "Subtopology {id} has no source topic. Every subtopology must read at least one topic."
                ))
            })?;
            self.resolved
                .extend(subtopology.state_changelog_topics.iter().map(|topic| (topic.name.clone(), size)));
            tasks.insert(id.clone(), size);
        }

        if tasks.values().map(|size| i64::from(*size)).sum::<i64>() > MAX_TASKS {
            return Err(ResolveError::Invalid(format!(
                "The topology has more than {MAX_TASKS} tasks. That exceeds the limit: split the \
                 application."
            )));
        }
        Ok(tasks)
    }

    fn missing_internal_topics(
        &self,
        subtopologies: &[&Subtopology],
    ) -> Result<Vec<TopicInfo>, ResolveError> {
        let internal = subtopologies
            .iter()
            .flat_map(|sub| sub.repartition_source_topics.iter().chain(&sub.state_changelog_topics));
        let mut missing = BTreeMap::new();
        for topic in internal {
            let name = &topic.name;
            let partitions = self.resolved.get(&topic.name).copied().unwrap_or(0);
            match self.existing_count(name) {
                None => drop(missing.insert(name, TopicInfo { partitions, ..topic.clone() })),
                Some(actual_count) if actual_count == partitions => {}
                Some(actual_count) => {
                    let message = format!(
                        "Topic {name} has {actual_count} partitions, and the topology needs {partitions}."
                    );
                    return Err(ResolveError::NotReady(TopicProblem::WrongPartitionCounts(message)));
                }
            }
        }
        Ok(missing.into_values().collect())
    }
}

/// The subtopology's sets of co-partitioned topics.
fn copartitions(subtopology: &Subtopology) -> impl Iterator<Item = Result<BTreeSet<&Str>, ResolveError>> {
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
        sources.chain(repartitions).collect::<Option<_>>().ok_or_else(|| ResolveError::Invalid(message()))
    })
}

/// Formats the first three names, followed by the number of remaining names.
fn summary<'a>(names: impl ExactSizeIterator<Item = &'a Str>) -> String {
    let more = names.len().saturating_sub(3);
    let first = names.take(3).map(|name| &**name).collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} additional topics") }
}
