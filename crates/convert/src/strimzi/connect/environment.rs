//! Converts the variables and the JVM options of workers. Their heap keeps the size that Strimzi gives it.

use ottla_api::json;
use serde_json::{Value, json};

use super::clusters::Clusters;
use super::references;
use crate::field::Field;
use crate::output::put;
use crate::value::scalar;

const HEAP: &str = "KAFKA_HEAP_OPTS";
const PERFORMANCE: &str = "KAFKA_JVM_PERFORMANCE_OPTS";
const OPTIONS: &str = "KAFKA_OPTS";
/// Strimzi's entry point appends this variable to `KAFKA_OPTS`.
const SYSTEM_PROPERTIES: &str = "STRIMZI_JAVA_SYSTEM_PROPERTIES";
const HEAP_FLAGS: [&str; 2] = ["InitialRAMPercentage", "MaxRAMPercentage"];
const IGNORED: &str = "Strimzi ignores this variable, because jvmOptions sets it";

/// The variables of the source, each with its conversion.
struct Variables<'a>(Vec<(Field<'a>, Value)>);

impl<'a> Variables<'a> {
    fn find(&self, name: &str) -> Option<&(Field<'a>, Value)> {
        self.0.iter().find(|(_, variable)| json::text(variable, "/name") == name)
    }

    fn take(&mut self, name: &str) -> Option<(Field<'a>, Value)> {
        self.0.extract_if(.., |(_, variable)| json::text(variable, "/name") == name).last()
    }

    fn set(&mut self, source: &Field<'a>, name: &str, value: &str) {
        if let Some((replaced, _)) = self.take(name) {
            replaced.report_dropped(IGNORED);
        }
        self.0.push((source.clone(), json!({"name": name, "value": value})));
    }
}

/// The entries of `spec.pods.env`. `source` is the spec of the source.
pub fn convert(source: &Field<'_>, clusters: &Clusters<'_>) -> Vec<Value> {
    let declared =
        [source.at("externalConfiguration.env").items(), source.at("template.connectContainer.env").items()];
    let converted = declared.iter().flatten().map(|item| (item.clone(), variable(item, clusters)));
    let mut variables = Variables(converted.collect());

    let jvm = source.at("jvmOptions");
    let (heap, performance) = jvm_flags(&jvm);
    if heap.is_empty() {
        keep_default_heap(source, &mut variables);
    } else {
        variables.set(&jvm, HEAP, &heap.join(" "));
    }
    // These replace Kafka's defaults, whose garbage collector would conflict with another one.
    if !performance.is_empty() {
        variables.set(&jvm, PERFORMANCE, &performance.join(" "));
    }
    add_system_properties(&jvm.at("javaSystemProperties"), clusters, &mut variables);

    for (item, variable) in &variables.0 {
        let name = json::text(variable, "/name");
        if name.starts_with("STRIMZI_") && name != SYSTEM_PROPERTIES {
            item.report_changed(&format!(
                "{name} is kept, but Strimzi's entry point no longer runs to read it"
            ));
        }
    }
    variables.0.into_iter().map(|(_, variable)| variable).collect()
}

fn variable(item: &Field<'_>, clusters: &Clusters<'_>) -> Value {
    let name = item.at("name").required().text().unwrap_or_default();
    let origin = item.at("valueFrom");
    if origin.is_set() {
        if name.to_ascii_uppercase().contains("BOOTSTRAP") {
            references::report_hidden_address(&origin);
        }
        let mut variable = json!({"name": name});
        put(&mut variable, "valueFrom", origin.copy());
        return variable;
    }

    let field = item.at("value");
    let value =
        field.parsed("must be a single value", |text| Some(references::convert(&field, text, clusters)));
    json!({"name": name, "value": value.unwrap_or_default()})
}

/// The flags for the heap, and the other `-XX` flags.
fn jvm_flags(jvm: &Field<'_>) -> (Vec<String>, Vec<String>) {
    let size = |option: &str| Some(format!("{option}{}", jvm.key(option).text()?));
    let mut heap = Vec::from_iter(["-Xms", "-Xmx"].into_iter().filter_map(size));

    // A flag that unlocks others must precede them.
    let mut entries = jvm.key("-XX").entries();
    entries.sort_by_key(|(name, _)| !name.starts_with("Unlock"));

    let mut others = Vec::new();
    for (name, value) in entries {
        let flags = if HEAP_FLAGS.contains(&name) { &mut heap } else { &mut others };
        flags.extend(value.text().map(|text| match text.to_ascii_lowercase().as_str() {
            "true" => format!("-XX:+{name}"),
            "false" => format!("-XX:-{name}"),
            _ => format!("-XX:{name}={text}"),
        }));
    }
    (heap, others)
}

/// Sets the heap that Strimzi chooses without `jvmOptions`, because the operator's default is smaller.
fn keep_default_heap<'a>(source: &Field<'a>, variables: &mut Variables<'a>) {
    let has_limit = source.at("resources.limits.memory").is_set();
    let has_request = source.at("resources.requests.memory").is_set();
    if let Some((item, _)) = variables.find(HEAP) {
        if !has_limit && !has_request {
            item.report_changed(
                "takes effect, although Strimzi ignores it without a memory request or limit",
            );
        }
        return;
    }

    let (options, maximum) = match (has_limit, has_request) {
        (true, _) => ("-XX:MaxRAMPercentage=75", "75% of the memory limit"),
        (false, true) => ("-XX:MaxRAMPercentage=75", "75% of the Kubernetes node's memory"),
        (false, false) => ("-Xms128M", "25% of the Kubernetes node's memory"),
    };
    let jvm = source.at("jvmOptions");
    jvm.report_changed(&format!("sets no heap, so {HEAP} keeps Strimzi's default of up to {maximum}"));
    variables.set(&jvm, HEAP, options);
}

fn add_system_properties<'a>(list: &Field<'a>, clusters: &Clusters<'_>, variables: &mut Variables<'a>) {
    let Some((source, properties)) = system_properties(list, clusters, variables) else { return };
    if variables.find(OPTIONS).is_some_and(|(_, variable)| variable.get("valueFrom").is_some()) {
        let reason = format!("cannot be added to {OPTIONS}, which has valueFrom: add these properties there");
        return source.report_unsupported(&reason);
    }

    let own_options = variables.take(OPTIONS).map(|(_, variable)| variable).unwrap_or_default();
    let options = format!("{} {properties}", json::text(&own_options, "/value"));
    variables.set(&source, OPTIONS, options.trim());
}

/// The `-D` options, and the field that has them.
fn system_properties<'a>(
    list: &Field<'a>,
    clusters: &Clusters<'_>,
    variables: &mut Variables<'a>,
) -> Option<(Field<'a>, String)> {
    let option = |property: &Field<'_>| {
        let field = property.at("value");
        field.consume();
        let value = references::convert(&field, &scalar(field.value).unwrap_or_default(), clusters);
        Some(format!("-D{}={value}", property.at("name").required().text()?))
    };
    let options = Vec::from_iter(list.items().iter().filter_map(option));

    let declared = variables.take(SYSTEM_PROPERTIES);
    if !options.is_empty() {
        if let Some((item, _)) = declared {
            item.report_dropped(IGNORED);
        }
        return Some((list.clone(), options.join(" ")));
    }

    let (item, variable) = declared?;
    item.report_changed(&format!(
        "only Strimzi reads {SYSTEM_PROPERTIES}, so its value is added to {OPTIONS}"
    ));
    if variable.get("valueFrom").is_none() {
        return Some((item, json::text(&variable, "/value").to_owned()));
    }
    variables.0.push((item.clone(), variable));
    Some((item, format!("$({SYSTEM_PROPERTIES})")))
}
