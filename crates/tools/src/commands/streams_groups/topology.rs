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
    subtopology.source_topics.iter().chain(subtopology.repartition_source_topics.iter().map(|it| &it.name))
}

/// Whether this is an external source topic of the application.
pub fn is_input(group: &DescribedGroup, topic: &Str) -> bool {
    subtopologies(group).any(|it| it.source_topics.contains(topic))
}

/// Whether this is an input topic or a repartition topic.
pub fn is_read(group: &DescribedGroup, topic: &Str) -> bool {
    subtopologies(group).flat_map(sources).any(|it| it == topic)
}

/// The partitions that the active tasks read.
pub fn active_partitions(group: &DescribedGroup) -> BTreeSet<TopicPartition> {
    let mut all = BTreeSet::new();
    for tasks in group.members.iter().flat_map(|member| &member.assignment.active_tasks) {
        for topic in
            subtopologies(group).filter(|it| it.subtopology_id == tasks.subtopology_id).flat_map(sources)
        {
            all.extend(tasks.partitions.iter().map(|it| TopicPartition::new(topic, *it)));
        }
    }
    all
}

/// The repartition and changelog topics, except input topics that double as a table's changelog.
pub fn internal_topics(group: &DescribedGroup) -> Vec<Str> {
    let all = subtopologies(group)
        .flat_map(|it| it.repartition_source_topics.iter().chain(&it.state_changelog_topics));
    let names: BTreeSet<_> = all.map(|it| &it.name).filter(|name| !is_input(group, name)).collect();
    names.into_iter().cloned().collect()
}

/// Whether the name follows the Kafka Streams naming scheme for this application's internal topics.
pub fn is_named_as_internal(topic: &str, application: &str) -> bool {
    let endings =
        ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    let numbered = topic.strip_suffix("-topic").and_then(|it| it.rsplit_once('-'));
    let is_of_join = numbered.is_some_and(|(name, number)| {
        let step = name.rsplit_once("-KTABLE-FK-JOIN-SUBSCRIPTION-").map(|(_, step)| step);
        matches!(step, Some("REGISTRATION" | "RESPONSE")) && number.parse::<u64>().is_ok()
    });

    topic.strip_prefix(application).is_some_and(|rest| rest.starts_with('-'))
        && (is_of_join || endings.iter().any(|it| topic.ends_with(it)))
}

/// Formats a topology description as Kafka Streams does.
pub fn text(description: &TopologyDescription) -> String {
    let part = |name: &str, nodes: &[&Node]| {
        let lines = joined(nodes.iter().map(|it| node(it, nodes)), "\n    ");
        format!("   Sub-topology: {name}\n    {lines}\n\n")
    };

    let mut text = "Topologies:\n".to_owned();
    for it in &description.subtopologies {
        text += &part(&it.subtopology_id, &Vec::from_iter(&it.nodes));
    }
    for (id, it) in (description.subtopologies.len()..).zip(&description.global_stores) {
        text +=
            &part(&format!("{id} for global store (will not generate tasks)"), &[&it.source, &it.processor]);
    }
    text
}

fn node(node: &Node, among: &[&Node]) -> String {
    let sorted = |names: Vec<&Str>| joined(BTreeSet::from_iter(names), ", ");
    let arrow = |arrow: &str, names: Vec<&Str>| {
        format!("\n      {arrow} {}", if names.is_empty() { "none".to_owned() } else { sorted(names) })
    };

    let name = &node.name;
    let to = arrow("-->", node.successors.iter().collect());
    let from =
        arrow("<--", among.iter().filter(|it| it.successors.contains(name)).map(|it| &it.name).collect());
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
    fn only_what_streams_has_named_for_this_application_is_internal() {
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
    fn a_description_names_the_neighbours_of_each_node() {
        let node = |name: &str, node_type, next: &[&str]| Node {
            name: name.into(),
            node_type,
            source_topics: vec!["b".into(), "a".into()],
            sink_topic: Some("out".into()),
            successors: next.iter().map(|it| (*it).into()).collect(),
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
        assert_eq!(text(&description), expected);
    }
}
