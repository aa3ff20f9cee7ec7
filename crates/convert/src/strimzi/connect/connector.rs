//! Converts a KafkaConnector.

use ottla_api::connect::properties::{SINK_GROUP, TOLERANCE, apache_sink_group, owned_connector_hint};
use serde_json::{Value, json};

use super::outbound::{own_source_property, reject_outbound};
use super::workers::Workers;
use super::{clients, connector_resource, references};
use crate::config;
use crate::field::Field;
use crate::output::put;
use crate::strimzi::convert_metadata;
use crate::value::Properties;
use crate::{Outcome, document::Document};

pub fn convert(document: &Document, workers: &mut Workers<'_>) -> Option<Value> {
    let source = document.root().at("spec");
    let (name, metadata) = convert_metadata(document);
    let class = source.at("class").required().text().unwrap_or_default();
    if workers.clusters.is_move
        && class.contains("MirrorSource")
        && let Some(address) = own_source_property(&source.at("config"), &workers.clusters)
    {
        reject_outbound(&address, &workers.clusters);
        return None;
    }

    let (mut spec, mut config) = common_fields(&source, &class, workers);

    // The property `topics` of MirrorMaker's source is a filter.
    let is_sink =
        ["topics", "topics.regex"].iter().any(|key| config.contains_key(*key)) && !class.contains(".mirror.");
    if is_sink {
        config.entry(SINK_GROUP).or_insert_with(|| apache_sink_group(&name).into());
    }
    if workers.derives_acls && (!is_sink || config.contains_key("topics.regex")) {
        source.report_changed("the operator cannot tell which topics it uses: set spec.writes or spec.acls");
    }
    if !is_sink {
        check_tolerance(&source, workers);
    }

    put(&mut spec, "class", references::convert_classes(&source.at("class"), &class));
    put(&mut spec, "config", config);
    let mut converted = connector_resource(&name, &name, spec, workers);
    put(&mut converted, "metadata", metadata);
    Some(converted)
}

/// The fields that a connector of a KafkaMirrorMaker2 also has. Returns the spec and, separately, its config.
pub fn common_fields(source: &Field<'_>, class: &str, workers: &mut Workers<'_>) -> (Value, Properties) {
    let mut spec = json!({});
    let is_paused = source.at("pause").is_true();
    put(
        &mut spec,
        "state",
        source.at("state").one_of(&["running", "paused", "stopped"]).or(is_paused.then_some("paused")),
    );

    // Strimzi's field takes precedence over the property.
    let tasks_in_config = source.at("config").key("tasks.max").number(1..=1000);
    put(&mut spec, "tasksMax", source.at("tasksMax").number(1..=1000).or(tasks_in_config));

    let mut properties = config::properties(&source.at("config"));
    clients::use_workers_connection(class, &mut properties, &workers.clusters, &mut spec);

    let mut config = Properties::new();
    for property in properties.into_iter().filter(|property| property.key != "tasks.max") {
        if owned_connector_hint(&property.key).is_some() {
            property
                .source
                .report(Outcome::Dropped, "Strimzi ignores this property, so it was never in effect");
        } else {
            config.insert(property.key.clone(), workers.rewrite(&property.source, &property.value).into());
        }
    }
    config.extend(
        source.at("version").text().map(|version| ("connector.plugin.version".to_owned(), version.into())),
    );

    report_restarts(&source.at("autoRestart"));
    source.report_all_dropped(
        &["listOffsets", "alterOffsets"],
        "use kubectl ottla connector offsets, set-offsets and reset-offsets",
    );
    (spec, config)
}

/// The new workers start a source with its stored config, so dropping the property would not help.
pub fn check_tolerance(source: &Field<'_>, workers: &Workers<'_>) {
    let tolerance = source.at("config").key(TOLERANCE);
    if workers.derives_acls && tolerance.text().is_some_and(|value| value.eq_ignore_ascii_case("all")) {
        tolerance.report_invalid(
            "this source would drop its records until spec.writes gives it ACLs. Add the Kafka and the \
             workers' KafkaUser to the input, or set the property to none in Strimzi until the migration is \
             complete",
        );
    }
}

fn report_restarts(source: &Field<'_>) {
    let is_unlimited =
        source.exists() && source.at("enabled").flag() != Some(false) && !source.at("maxRestarts").is_set();
    source.consume();
    if !is_unlimited {
        source.report_changed("failed tasks are always restarted, with a backoff and without a limit");
    }
}
