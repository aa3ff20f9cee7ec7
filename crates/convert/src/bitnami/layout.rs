//! Finds the chart's values in a file, and infers which generation of the chart they are for.

use std::collections::BTreeSet;

use ottla_api::json;
use serde_json::Value;

use crate::document::Document;
use crate::field::{Field, child_path};
use crate::output;
use crate::{ConvertError, Options};

/// The chart version that split the nodes into `controller` and `broker`, and enabled SASL by default.
pub const FIRST_WITH_ROLES: u32 = 24;
/// The chart version that made KRaft the default.
const FIRST_WITH_KRAFT: u32 = 22;
const CURRENT_KEYS: [&str; 10] = [
    "/controller",
    "/broker",
    "/listeners/client",
    "/listeners/external",
    "/listeners/interbroker",
    "/sasl",
    "/extraConfig",
    "/extraConfigYaml",
    "/overrideConfiguration",
    "/externalAccess/controller",
];
const LEGACY_KEYS: [&str; 6] =
    ["/replicaCount", "/auth", "/persistence", "/resources", "/externalAccess/service", "/listeners/0"];
/// Keys that other charts are unlikely to have.
const DISTINCTIVE_KEYS: [&str; 12] = [
    "/kraft",
    "/listeners/client",
    "/listeners/external",
    "/sasl/client",
    "/controller/controllerOnly",
    "/controller/persistence",
    "/externalAccess/controller",
    "/externalAccess/broker",
    "/provisioning/topics",
    "/auth/clientProtocol",
    "/extraConfigYaml",
    "/advertisedListeners",
];
const COMMON_KEYS: [&str; 4] = ["/zookeeper", "/externalAccess", "/provisioning", "/extraEnvVars"];
pub const MAX_NESTING: usize = 3;

/// The values of one release.
pub struct Chart<'a> {
    pub values: Field<'a>,
    /// The chart's major version, if known from `--chart-version` or the Flux or Argo CD resource.
    pub version: Option<u32>,
    /// Whether the chart is older than version 24.
    pub is_legacy: bool,
}

impl<'a> Chart<'a> {
    pub fn new(document: &'a Document, version: Option<u32>) -> Self {
        let chart_keys = location(&document.value, MAX_NESTING).unwrap_or_default();
        document.droppable_holders.replace(droppable_holders(document, &chart_keys));

        let mut values = document.root();
        for key in chart_keys {
            // Misplaced Kafka settings are not dropped here. They are reported later as unconverted fields.
            let kafka_keys = [key, "global", "sasl", "listeners", "extraConfig", "overrideConfiguration"];
            for (_, sibling) in values.entries().iter().filter(|(name, _)| !kafka_keys.contains(name)) {
                sibling.report_dropped("outside the values of the Kafka chart");
            }
            values = values.key(key);
        }

        if values.at("enabled").flag() == Some(false) {
            values.at("enabled").report_changed("converted although it is false");
        }

        let looks_legacy = !has_any(values.value, &CURRENT_KEYS)
            && (has_any(values.value, &LEGACY_KEYS) || has_legacy_property(values.value));
        let is_legacy = version.map_or(looks_legacy, |major| major < FIRST_WITH_ROLES);
        // Values for newer charts often have old keys too, so a guess must not remove authentication.
        if version.is_none() && is_legacy && json::text(values.value, "/auth/clientProtocol").is_empty() {
            values.report_invalid(
                "the chart version is unclear, and only charts from version 24 require SASL by default: pass \
                 --chart-version with the version that helm list shows",
            );
        } else if version.is_none() {
            let layout = if is_legacy {
                "23 or older (by default one node, no authentication)"
            } else {
                "24 or newer (by default three nodes, SASL)"
            };
            values.report_changed(&format!(
                "read as values of chart {layout}. If that is wrong, pass --chart-version"
            ));
        }

        let chart = Self { values, version, is_legacy };
        chart.report_ignored_legacy_keys();
        chart
    }

    pub fn at(&self, path: &str) -> Field<'a> {
        self.values.at(path)
    }

    /// The field at `current`, or in older charts the first of `legacy` that is set.
    pub fn versioned(&self, current: &str, legacy: &[&str]) -> Field<'a> {
        let older = legacy.iter().filter(|_| self.is_legacy).map(|path| self.at(path)).reduce(Field::or);
        older.unwrap_or_else(|| self.at(current))
    }

    /// Like [`Self::versioned`], for a value that some older charts accept under several names.
    pub fn renamed(&self, current: &str, legacy: &[&str]) -> Field<'a> {
        let effective = self.versioned(current, legacy);
        for other in legacy.iter().filter(|_| self.is_legacy).map(|path| self.at(path)) {
            if other.path != effective.path {
                other.report_dropped(&format!("{} overrides it", effective.path));
            }
        }
        effective
    }

    /// A value under `global`. An umbrella chart's globals take precedence.
    pub fn global(&self, key: &str) -> Field<'a> {
        self.values.document.root().at("global").key(key).or(self.at("global").key(key))
    }

    pub fn uses_zookeeper(&self) -> bool {
        let has_zookeeper =
            self.at("zookeeper.enabled").is_true() || self.at("externalZookeeper.servers").is_set();
        let by_default = self.version.is_some_and(|major| major < FIRST_WITH_KRAFT);
        self.at("kraft.enabled").flag().map_or(has_zookeeper || by_default, |kraft| !kraft)
    }

    fn report_ignored_legacy_keys(&self) {
        if !self.is_legacy {
            let keys = [
                "replicaCount",
                "persistence",
                "resources",
                "affinity",
                "nodeSelector",
                "tolerations",
                "podSecurityContext",
                "containerSecurityContext",
            ];
            self.values.report_all_dropped(
                &keys,
                "charts from version 24 ignore it here. It belongs under controller or broker",
            );

            let auth = self.at("auth");
            if crate::sensitive::is_off(auth.value) {
                auth.report_dropped("charts from version 24 ignore it, and use listeners.client.protocol");
            } else {
                auth.report_unsupported(
                    "charts from version 24 ignore it: move its settings to listeners, sasl and tls",
                );
            }
        }
    }
}

/// Whether the document looks like the chart's values. The test is stricter for a file found in a directory
/// than for a file named on the command line.
pub fn recognizes(document: &Document, options: &Options) -> bool {
    let value = &document.value;
    let is_plausible = options.chart_version.is_some() || has_chart_keys(value);
    value.is_object()
        && value.get("apiVersion").is_none()
        && document.kind().is_empty()
        && (location(value, MAX_NESTING).is_some() || !document.from_directory && is_plausible)
}

/// Merges values files as Helm does: later files override earlier ones.
pub fn merge(documents: Vec<Document>) -> Result<Option<Document>, ConvertError> {
    if documents.len() > 1 && documents.iter().any(|document| document.from_directory) {
        let files: Vec<_> = documents.iter().map(|document| document.file.as_str()).collect();
        return Err(ConvertError::SeveralValues(files.join(", ")));
    }

    Ok(documents.into_iter().reduce(|mut merged, next| {
        merged.root().report_changed(&format!("{} overrides the values before it", next.file));
        merged.findings.get_mut().extend(next.findings.take());
        merged.anchor_holders = merged_anchor_holders(&merged, &next);
        output::merge(&mut merged.value, next.value);
        merged
    }))
}

/// The keys that contain nothing but YAML anchors in every document that defines them.
fn merged_anchor_holders(earlier: &Document, later: &Document) -> BTreeSet<Vec<String>> {
    let mut holders = &earlier.anchor_holders | &later.anchor_holders;
    for document in [earlier, later] {
        holders.retain(|keys| document.anchor_holders.contains(keys) || !document.defines(keys.as_slice()));
    }
    holders
}

/// The paths of the anchor holders at or above the top level of the chart's values. A deeper key may be a
/// real setting.
fn droppable_holders(document: &Document, chart_keys: &[&str]) -> BTreeSet<String> {
    let droppable = document.anchor_holders.iter().filter(|keys| {
        let shared = keys.iter().zip(chart_keys).take_while(|(key, parent)| key.as_str() == **parent).count();
        keys.len() == shared + 1
    });
    droppable.map(|keys| keys.iter().fold(String::new(), |path, key| child_path(&path, key))).collect()
}

/// The key path of the Kafka chart's values. It is empty unless the file is for an umbrella chart.
pub fn location(value: &Value, depth: usize) -> Option<Vec<&str>> {
    if has_any(value, &DISTINCTIVE_KEYS)
        || has_legacy_property(value)
        || json::text(value, "/image/repository").ends_with("/kafka") && has_chart_keys(value)
    {
        return Some(Vec::new());
    }
    if value.get("kafka").is_some_and(has_chart_keys) {
        return Some(vec!["kafka"]);
    }

    let depth = depth.checked_sub(1)?;
    let mut children = value
        .as_object()?
        .iter()
        .filter(|(key, _)| !["controller", "broker", "provisioning", "config"].contains(&key.as_str()));
    children.find_map(|(key, child)| Some([vec![key.as_str()], location(child, depth)?].concat()))
}

fn has_chart_keys(value: &Value) -> bool {
    has_legacy_property(value)
        || [&CURRENT_KEYS[..], &LEGACY_KEYS, &DISTINCTIVE_KEYS, &COMMON_KEYS]
            .iter()
            .any(|keys| has_any(value, keys))
}

fn has_legacy_property(value: &Value) -> bool {
    super::properties::LEGACY.iter().any(|(key, _)| value.get(key).is_some())
}

fn has_any(value: &Value, pointers: &[&str]) -> bool {
    pointers.iter().any(|pointer| value.pointer(pointer).is_some())
}
