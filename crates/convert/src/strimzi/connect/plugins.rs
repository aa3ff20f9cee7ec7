//! Converts the image and the plugins of workers.

use std::collections::BTreeSet;

use ottla_api::json;
use serde_json::{Value, json};

use crate::field::Field;
use crate::names;
use crate::output::put;

const MAX_PLUGINS: usize = 32;
const SHA512_DIGITS: usize = 128;

pub fn convert(source: &Field<'_>, spec: &mut Value) {
    let build = source.at("build");
    let mut plugins = Vec::from_iter(source.at("plugins").items().iter().filter_map(image_plugin));
    let mut own_image = source.at("image").text();

    // The built image has all plugins of the build, so it cannot be combined with downloads of some of them.
    let built_plugins = build.at("plugins").items();
    let artifacts = built_plugins.iter().flat_map(|plugin| plugin.at("artifacts").items());
    let obstacles = Vec::from_iter(artifacts.filter_map(|artifact| download_obstacle(&artifact)));
    if build.is_set() && (!obstacles.is_empty() || built_plugins.is_empty()) {
        for (field, reason) in obstacles {
            field.report_changed(&format!("{reason}, so the workers keep the built image"));
        }
        own_image = built_image(&build);
    } else if build.is_set() {
        plugins.extend(built_plugins.iter().filter_map(downloaded_plugin));
        build.report_changed(
            "became spec.plugins: each worker's pod downloads the files when it starts, into \
             /mnt/ottla/plugins. For a proxy or a private CA, set spec.downloads",
        );
        for unused in [build.at("output"), build.at("resources")] {
            unused.report_dropped("no image is built");
        }
    }

    let names = BTreeSet::from_iter(plugins.iter().map(|plugin| json::text(plugin, "/name")));
    if names.len() < plugins.len() || plugins.len() > MAX_PLUGINS {
        source.report_invalid(&format!("can have at most {MAX_PLUGINS} plugins, each with its own name"));
    }
    put(spec, "plugins", plugins);
    put(spec, "image", image(source, own_image));
}

fn image(source: &Field<'_>, own_image: Option<String>) -> Option<String> {
    let field = source.at("version");
    let version = field.text();
    let is_supported = version
        .as_ref()
        .is_some_and(|text| text.split('.').next().and_then(|major| major.parse().ok()) >= Some(4));

    match (version, &own_image) {
        (Some(_), Some(_)) if is_supported => {}
        (Some(version), None) if is_supported => {
            let image = format!("apache/kafka:{version}");
            field.report_changed(&format!("the workers run {image} instead of Strimzi's image"));
            return Some(image);
        }
        (Some(_), Some(_)) => {
            field.report_changed("the image must have Kafka Connect 4.0 or later: build it again");
        }
        (Some(_), None) => field.report_changed("is before 4.0, so the workers run the default image"),
        (None, Some(_)) => {
            field.report_changed("is unset: check that the image has Kafka Connect 4.0 or later");
        }
        (None, None) => field.report_changed("is unset, so the workers run the default image, not Strimzi's"),
    }
    own_image
}

fn built_image(build: &Field<'_>) -> Option<String> {
    build.consume();
    build.report_changed(
        "the workers run the last image that Strimzi has built, and nothing rebuilds it. To download the \
         plugins instead, list all their jars or archives in spec.plugins[].files, and replace spec.image",
    );

    let image = build.at("output.image").required();
    if build.at("output.type").text().as_deref() == Some("imagestream") {
        image.report_changed("is the tag of an ImageStream: set spec.image to its full reference");
    }
    image.text()
}

/// The field of an artifact that a download cannot express, and the reason.
fn download_obstacle<'a>(artifact: &Field<'a>) -> Option<(Field<'a>, &'static str)> {
    let kind = artifact.at("type").required();
    let insecure = artifact.at("insecure");
    let file_name = artifact.at("fileName");

    match kind.one_of(&["jar", "zip", "tgz", "maven", "other"]) {
        Some("maven") => Some((kind, "Ottla does not resolve the dependencies of a Maven artifact")),
        Some("other") => Some((kind, "Ottla downloads only jars and archives")),
        _ if file_name.is_set() => Some((file_name, "a downloaded file cannot be renamed")),
        _ if insecure.is_true() => Some((insecure, "downloads always verify the server's certificate")),
        _ if !json::text(artifact.value, "/url").starts_with("http") => {
            Some((artifact.at("url").required(), "Ottla downloads only over HTTPS and HTTP"))
        }
        _ => None,
    }
}

fn downloaded_plugin(source: &Field<'_>) -> Option<Value> {
    let name = source.at("name").required().text()?;
    let files = Vec::from_iter(source.at("artifacts").required().items().iter().map(file));
    Some(json!({"name": names::worker_mount(&name), "files": files}))
}

fn file(artifact: &Field<'_>) -> Value {
    let kind = artifact.at("type").one_of(&["jar", "zip", "tgz"]);
    let mut file = json!({"url": artifact.at("url").text(), "type": kind});

    let digest = artifact.at("sha512sum");
    if !digest.is_set() {
        digest.report_changed(
            "is missing, but each file needs a checksum: run kubectl ottla checksums FILE on the output",
        );
    }
    let checksum = digest.parsed("must have 128 hexadecimal digits", |text| {
        let digits = text.trim().to_ascii_lowercase();
        let is_valid = digits.len() == SHA512_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then(|| format!("sha512:{digits}"))
    });
    put(&mut file, "checksum", checksum);
    file
}

fn image_plugin(source: &Field<'_>) -> Option<Value> {
    let name = source.at("name").required().text()?;
    let artifacts = source.at("artifacts").required().items();
    let (first, others) = artifacts.split_first()?;
    for other in others {
        other.report_unsupported("a plugin has one image: put all its jars into the first");
    }

    first.at("type").one_of(&["image"]);
    Some(json!({"name": names::worker_mount(&name), "image": first.at("reference").required().text()}))
}
