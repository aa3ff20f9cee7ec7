//! Converts the image, the plugins and the pod settings of workers.

use ottla_api::connect::names::CONNECT;
use serde_json::{Value, json};

use crate::field::Field;
use crate::output::{put, text_at};
use crate::value::scalar;
use crate::{names, pods};

const EXTERNAL_CONFIGURATION: &str = "/opt/kafka/external-configuration";
const VOLUME_SOURCES: [&str; 6] =
    ["secret", "configMap", "projected", "emptyDir", "persistentVolumeClaim", "csi"];

/// `name` is the name of the new KafkaConnect.
pub fn convert(source: &Field<'_>, name: &str, spec: &mut Value) {
    // Strimzi's default is three.
    put(spec, "replicas", source.at("replicas").number(0..=100).unwrap_or(3));
    put(spec, "image", image(source));
    put(spec, "plugins", source.at("plugins").items().iter().filter_map(plugin).collect::<Value>());
    put(spec, "resources", pods::resources(&source.at("resources")));

    convert_template(&source.at("template.pod"), name, spec);
    put(spec, "pods.env", variables(source));
    put(spec, "pods.volumes", volumes(source));

    source
        .report_all_dropped(&["livenessProbe", "readinessProbe"], "the operator checks the workers' health");
    source.report_all_dropped(
        &["metricsConfig", "metrics", "jmxOptions"],
        "the operator exports the state and the lag of connectors. JVM metrics need an agent in your image",
    );
    source.report_all_dropped(
        &["logging", "rack", "clientRackInitImage", "tracing"],
        "a KafkaConnect has no such field. See docs/operations/kafka-connect.md",
    );
}

fn image(source: &Field<'_>) -> Option<String> {
    let build = source.at("build");
    let built = build.at("output.image").text();
    if built.is_some() {
        build.consume();
        build
            .report_changed("the workers run the last image that Strimzi has built, and nothing rebuilds it");
    }

    let version = source.at("version");
    let version_text = version.text();
    let is_too_old = version_text
        .as_ref()
        .is_some_and(|text| text.split('.').next().and_then(|major| major.parse().ok()) < Some(4));
    let image = source.at("image").text();
    let own_image = built.or(image);
    match (is_too_old, &own_image) {
        (true, Some(_)) => {
            version.report_changed("the image must have Kafka Connect 4.0 or later: build it again");
        }
        (true, None) => version.report_changed("is before 4.0, so the workers run the default image"),
        (false, _) => {}
    }
    own_image.or(version_text.filter(|_| !is_too_old).map(|version| format!("apache/kafka:{version}")))
}

fn plugin(source: &Field<'_>) -> Option<Value> {
    let name = source.at("name").required().text()?;
    let artifacts = source.at("artifacts").required().items();
    let (first, others) = artifacts.split_first()?;
    for other in others {
        other.report_unsupported("a plugin has one image: put all its jars into the first");
    }

    first.at("type").one_of(&["image"]);
    Some(json!({"name": names::worker_mount(&name), "image": first.at("reference").required().text()}))
}

fn convert_template(pod: &Field<'_>, name: &str, spec: &mut Value) {
    pods::pod_spec(pod, spec);
    if let Some(Value::Object(fields)) = spec
        .as_object_mut()
        .and_then(|spec| spec.remove("podOverrides"))
        .as_ref()
        .and_then(|overrides| overrides.get("spec"))
    {
        fields.keys().for_each(|key| pod.at(key).report_dropped("a KafkaConnect has no such field"));
    }

    let own_labels =
        [format!("{}-connect", pod.document.name()), format!("{}-mirrormaker2", pod.document.name())];
    let relabel = |key: &str, value: &str| {
        let is_own = (key == "strimzi.io/cluster" && value == pod.document.name())
            || (key == "strimzi.io/name" && own_labels.iter().any(|label| label == value));
        is_own.then(|| (CONNECT, name.to_owned()))
    };
    put(spec, "pods.affinity", pods::affinity(&pod.at("affinity"), "", &relabel));
    put(spec, "pods.metadata", pods::metadata(&pod.at("metadata")));
    put(spec, "pods.imagePullSecrets", pods::pull_secrets(&pod.at("imagePullSecrets")));
    pod.at("securityContext")
        .report_dropped("the workers have their own user and meet the restricted Pod Security Standard");
}

fn variables(source: &Field<'_>) -> Vec<Value> {
    let declared =
        [source.at("externalConfiguration.env").items(), source.at("template.connectContainer.env").items()];
    let variable = |item: &Field<'_>| {
        let mut variable = json!({"name": item.at("name").required().text()});
        match item.at("valueFrom").is_set() {
            true => put(&mut variable, "valueFrom", item.at("valueFrom").copy()),
            false => {
                let value = item.at("value").parsed("must be a single value", |text| Some(text.to_owned()));
                variable = json!({"name": variable.get("name"), "value": value.unwrap_or_default()});
            }
        }
        variable
    };

    let mut variables = Vec::from_iter(declared.iter().flatten().map(variable));
    for (name, options) in
        java_options(&source.at("jvmOptions")).into_iter().filter(|(_, options)| !options.is_empty())
    {
        if variables.iter().any(|variable| text_at(variable, "/name") == name) {
            source.at("jvmOptions").report_changed(&format!("is overridden by the variable {name}"));
        } else {
            variables.push(json!({"name": name, "value": options.join(" ")}));
        }
    }
    variables
}

/// The options in each variable that the launcher reads.
fn java_options(source: &Field<'_>) -> [(&'static str, Vec<String>); 2] {
    let heap = ["-Xms", "-Xmx"]
        .into_iter()
        .filter_map(|option| Some(format!("{option}{}", source.key(option).text()?)));

    let mut others = Vec::new();
    for (name, value) in source.key("-XX").entries() {
        others.extend(value.text().map(|text| match text.as_str() {
            "true" => format!("-XX:+{name}"),
            "false" => format!("-XX:-{name}"),
            _ => format!("-XX:{name}={text}"),
        }));
    }
    for property in source.at("javaSystemProperties").items() {
        property.at("value").consume();
        let value = scalar(property.at("value").value).unwrap_or_default();
        others.extend(property.at("name").required().text().map(|name| format!("-D{name}={value}")));
    }

    [("KAFKA_HEAP_OPTS", heap.collect()), ("KAFKA_OPTS", others)]
}

fn volumes(source: &Field<'_>) -> Vec<Value> {
    let mut volumes = Vec::new();
    for external in source.at("externalConfiguration.volumes").items() {
        let name = external.at("name").required().text().unwrap_or_default();
        volumes.push(volume(&external, &name, Some(format!("{EXTERNAL_CONFIGURATION}/{name}"))));
    }

    let declared = source.at("template.pod.volumes").items();
    for mount in source.at("template.connectContainer.volumeMounts").items() {
        let name = mount.at("name").required().text().unwrap_or_default();
        let Some(declaration) =
            declared.iter().find(|volume| volume.at("name").text().as_ref() == Some(&name))
        else {
            mount.report_invalid("names no volume in template.pod.volumes");
            continue;
        };

        let mut converted = volume(declaration, &name, mount.at("mountPath").required().text());
        put(&mut converted, "subPath", mount.at("subPath").text());
        put(&mut converted, "readOnly", mount.at("readOnly").flag());
        volumes.push(converted);
    }
    volumes
}

fn volume(source: &Field<'_>, name: &str, mount_path: Option<String>) -> Value {
    match VOLUME_SOURCES.into_iter().find(|kind| source.at(kind).exists()) {
        Some(kind) => {
            json!({"name": names::worker_mount(name), "mountPath": mount_path, kind: source.at(kind).copy()})
        }
        None => {
            source.report_invalid(&format!("must have one of {}", VOLUME_SOURCES.join(", ")));
            Value::Null
        }
    }
}
