//! Classifies the topics in a streams group's topology, and formats topology descriptions.

use std::collections::BTreeSet;

use ottla_wire::Str;
use ottla_wire::messages::streams_group_describe_response::{
    DescribedGroup, Subtopology, TopologyDescription, TopologyDescriptionNode as Node,
};

use crate::output::{joined, or};
use crate::partition::TopicPartition;

const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;

fn subtopologies(group: &DescribedGroup) -> impl Iterator<Item = &Subtopology> {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
}

fn sources(subtopology: &Subtopology) -> impl Iterator<Item = &Str> {
    subtopology
        .source_topics
        .iter()
        .chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
}

/// Whether this is an external source topic of the application.
pub fn is_input(group: &DescribedGroup, topic: &Str) -> bool {
    subtopologies(group).any(|subtopology| subtopology.source_topics.contains(topic))
}

/// Whether this is an input topic or a repartition topic.
pub fn is_source(group: &DescribedGroup, topic: &Str) -> bool {
    subtopologies(group).flat_map(sources).any(|source| source == topic)
}

/// The partitions that the active tasks read.
pub fn active_partitions(group: &DescribedGroup) -> BTreeSet<TopicPartition> {
    let mut all = BTreeSet::new();
    for tasks in group.members.iter().flat_map(|member| &member.assignment.active_tasks) {
        for topic in subtopologies(group)
            .filter(|subtopology| subtopology.subtopology_id == tasks.subtopology_id)
            .flat_map(sources)
        {
            all.extend(tasks.partitions.iter().map(|index| TopicPartition::new(topic, *index)));
        }
    }
    all
}

/// The repartition and changelog topics, except input topics that double as a table's changelog.
pub fn internal_topics(group: &DescribedGroup) -> Vec<Str> {
    let all = subtopologies(group).flat_map(|subtopology| {
        subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
    });
    let names: BTreeSet<_> = all.map(|topic| &topic.name).filter(|name| !is_input(group, name)).collect();
    names.into_iter().cloned().collect()
}

/// Whether the name follows the Kafka Streams naming scheme for this application's internal topics.
pub fn is_named_as_internal(topic: &str, application: &str) -> bool {
    let suffixes =
        ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    let numbered = topic.strip_suffix("-topic").and_then(|stem| stem.rsplit_once('-'));
    let is_join_topic = numbered.is_some_and(|(name, number)| {
        let step = name.rsplit_once("-KTABLE-FK-JOIN-SUBSCRIPTION-").map(|(_, step)| step);
        matches!(step, Some("REGISTRATION" | "RESPONSE")) && number.parse::<u64>().is_ok()
    });

    topic.strip_prefix(application).is_some_and(|rest| rest.starts_with('-'))
        && (is_join_topic || suffixes.iter().any(|suffix| topic.ends_with(suffix)))
}

/// Formats a topology description as Kafka Streams does.
pub fn format_description(description: &TopologyDescription) -> String {
    let part = |name: &str, nodes: &[&Node]| {
        let lines = joined(nodes.iter().map(|current| format_node(current, nodes)), "\n    ");
        format!("   Sub-topology: {name}\n    {lines}\n\n")
    };

    let mut text = "Topologies:\n".to_owned();
    for subtopology in &description.subtopologies {
        text += &part(&subtopology.subtopology_id, &Vec::from_iter(&subtopology.nodes));
    }
    for (id, store) in (description.subtopologies.len()..).zip(&description.global_stores) {
        text += &part(
            &format!("{id} for global store (will not generate tasks)"),
            &[&store.source, &store.processor],
        );
    }
    text
}

fn format_node(node: &Node, all_nodes: &[&Node]) -> String {
    let sorted = |names: Vec<&Str>| joined(BTreeSet::from_iter(names), ", ");
    let arrow = |arrow: &str, names: Vec<&Str>| {
        format!("\n      {arrow} {}", if names.is_empty() { "none".to_owned() } else { sorted(names) })
    };

    let name = &node.name;
    let to = arrow("-->", node.successors.iter().collect());
    let from = arrow(
        "<--",
        all_nodes.iter().filter(|other| other.successors.contains(name)).map(|other| &other.name).collect(),
    );
    match node.node_type {
        SOURCE => format!("Source: {name} (topics: [{}]){to}", sorted(node.source_topics.iter().collect())),
        PROCESSOR => {
            format!("Processor: {name} (stores: [{}]){to}{from}", sorted(node.stores.iter().collect()))
        }
        _ => format!("Sink: {name} (topic: {}){from}", or(node.sink_topic.as_ref(), "null")),
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::messages::streams_group_describe_response::{
        TopologyDescriptionGlobalStore, TopologyDescriptionSubtopology,
    };

    use super::*;

    #[test]
    fn recognizes_internal_topic_names_of_this_application_only() {
        for topic in ["app-counts-changelog", "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic"] {
            assert!(is_named_as_internal(topic, "app"), "{topic}");
        }
        for topic in
            ["apple-counts-changelog", "app-counts", "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-x-topic"]
        {
            assert!(!is_named_as_internal(topic, "app"), "{topic}");
        }
    }

    #[test]
    fn description_lists_predecessors_and_successors() {
        let node = |name: &str, node_type, next: &[&str]| Node {
            name: name.into(),
            node_type,
            source_topics: vec!["b".into(), "a".into()],
            sink_topic: Some("out".into()),
            successors: next.iter().map(|successor| (*successor).into()).collect(),
            ..Default::default()
        };
        let nodes = vec![node("in", SOURCE, &["end"]), node("end", 3, &[])];
        let source = node("all", SOURCE, &["keep"]);
        let processor = node("keep", PROCESSOR, &[]);
        let description = TopologyDescription {
            subtopologies: vec![TopologyDescriptionSubtopology {
                subtopology_id: "0".into(),
                nodes,
                ..Default::default()
            }],
            global_stores: vec![TopologyDescriptionGlobalStore { source, processor, ..Default::default() }],
            ..Default::default()
        };

        let expected = "Topologies:
   Sub-topology: 0
    Source: in (topics: [a, b])
      --> end
    Sink: end (topic: out)
      <-- in

   Sub-topology: 1 for global store (will not generate tasks)
    Source: all (topics: [a, b])
      --> keep
    Processor: keep (stores: [])
      --> none
      <-- all

";
        assert_eq!(format_description(&description), expected);
    }
}
