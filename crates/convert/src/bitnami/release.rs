//! Extracts the chart's values from a Flux `HelmRelease` or an Argo CD `Application`.

use std::collections::BTreeSet;

use ottla_api::json;
use serde_json::json;

use super::layout::{MAX_NESTING, location};
use crate::document::Document;
use crate::field::Field;
use crate::value::scalar;
use crate::{Input, input};

const EXTERNAL_VALUES: &str = "can set security and retention settings outside the inline values: copy them into \
    those, or convert all values as files with --chart-version";
/// A lower version probably belongs to another chart named `kafka`, such as a wrapper.
const FIRST_PLAUSIBLE_VERSION: u32 = 10;

/// One installation of the chart. A plain values file provides only `values`.
pub struct Release {
    pub values: Document,
    pub name: Option<String>,
    pub namespace: Option<String>,
    /// The major version of the chart.
    pub version: Option<u32>,
}

/// The releases of the Kafka chart that a resource installs.
pub fn releases(document: &Document) -> Vec<Release> {
    let root = document.root();
    let releases: Vec<_> = match (json::text(root.value, "/apiVersion").split('/').next(), document.kind()) {
        (Some("helm.toolkit.fluxcd.io"), "HelmRelease") => flux(&root).into_iter().collect(),
        (Some("argoproj.io"), "Application") => {
            let source_list = root.at("spec.sources");
            let sources =
                if source_list.is_set() { source_list.items() } else { vec![root.at("spec.source")] };
            sources.iter().filter_map(|source| argo(&root, source)).collect()
        }
        _ => Vec::new(),
    };

    if !releases.is_empty() {
        root.report(
            crate::Outcome::Changed,
            "only the Kafka chart's values, version, release name and namespace are converted",
        );
    }
    releases
}

fn flux(root: &Field<'_>) -> Option<Release> {
    let spec = root.at("spec");
    let template = root.at("spec.chart.spec");
    let chart = template.at("chart").or(spec.at("chartRef.name"));
    let is_packaged = !["GitRepository", "Bucket"].contains(&json::text(template.value, "/sourceRef/kind"));
    let mut release = read(&chart, is_packaged, &template.at("version"), &spec.at("values"))?;

    for path in ["valuesFrom", "postRenderers", "chart.spec.valuesFiles", "chart.spec.valuesFile"] {
        spec.at(path).report_unsupported(EXTERNAL_VALUES);
    }

    let target = spec.at("targetNamespace").text();
    let prefix = target.as_ref().map(|namespace| format!("{namespace}-")).unwrap_or_default();
    release.name = spec.at("releaseName").text().or_else(|| Some(prefix + &root.at("metadata.name").text()?));
    release.namespace = target.or_else(|| root.at("metadata.namespace").text());
    Some(release)
}

fn argo(root: &Field<'_>, source: &Field<'_>) -> Option<Release> {
    let helm = source.at("helm");
    let is_oci = json::text(source.value, "/repoURL").starts_with("oci://");
    let is_packaged = is_oci || source.at("chart").is_set();
    if !is_packaged && !helm.is_set() {
        return None;
    }

    let chart = source.at("chart").or(source.at(if is_oci { "repoURL" } else { "path" }));
    let values = helm.at("valuesObject").or(helm.at("values"));
    let mut release = read(&chart, is_packaged, &source.at("targetRevision"), &values)?;

    if helm.at("valuesObject").is_set() {
        helm.at("values").report_dropped("Argo CD ignores it when valuesObject is set");
    }
    for key in ["valueFiles", "parameters", "fileParameters"] {
        helm.at(key).report_unsupported(EXTERNAL_VALUES);
    }

    release.name = helm.at("releaseName").or(root.at("metadata.name")).text();
    release.namespace = root.at("spec.destination.namespace").text();
    Some(release)
}

/// `None` if neither the chart's name nor the values suggest the Kafka chart.
fn read(chart: &Field<'_>, is_packaged: bool, version: &Field<'_>, inline: &Field<'_>) -> Option<Release> {
    let values = document(inline);
    let is_named_kafka = json::text(chart.value, "").rsplit('/').next() == Some("kafka");
    let is_nested = location(&values.value, MAX_NESTING).map(|path| !path.is_empty());
    if !is_named_kafka && is_nested.is_none() {
        return None;
    }

    let is_direct = is_named_kafka && is_packaged && is_nested != Some(true);
    if !is_direct {
        chart.report_unsupported(&format!("the values.yaml of this chart {EXTERNAL_VALUES}"));
    }

    let version = scalar(version.value).and_then(|text| major(&text)).filter(|_| is_direct);
    Some(Release { values, name: None, namespace: None, version })
}

/// The values, given as a mapping or as YAML text, as a document of their own.
fn document(inline: &Field<'_>) -> Document {
    let input = Input {
        name: format!("{}, {} of {}", inline.document.file, inline.path, inline.document.name()),
        bytes: json::text(inline.value, "").into(),
        from_directory: false,
    };
    let new = |value| Document::new(&input, value, BTreeSet::new());
    let parsed = if inline.is_set() && !inline.value.is_string() {
        Ok(vec![new(inline.value.clone())])
    } else {
        input::parse(&input)
    };

    let empty = new(json!({}));
    match parsed {
        Ok(mut documents)
            if documents.len() <= 1 && documents.iter().all(|document| document.value.is_object()) =>
        {
            return documents.pop().unwrap_or(empty);
        }
        Ok(_) => empty.root().report_invalid("must be one mapping of values"),
        Err(error) => empty.root().report_invalid(&error.to_string()),
    }
    empty
}

/// The major version, or `None` for a range that may span several major versions.
fn major(version: &str) -> Option<u32> {
    let version = version.trim().trim_start_matches(['^', '~', '=', 'v']);
    let major = version.split('.').next()?.parse().ok()?;
    (major >= FIRST_PLAUSIBLE_VERSION && !version.contains([' ', '|', ','])).then_some(major)
}
