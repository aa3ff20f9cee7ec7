//! Converts Strimzi resources and Bitnami chart values into Ottla resources, without I/O.
//!
//! Reading a field marks it as consumed, and every field that is left over is reported. A security or
//! retention setting that cannot be kept is an error, and a conversion with errors yields no resources.
//!
//! The public modules have the rules that are shared with adoption, the in-place migration of a running
//! cluster.

mod anchors;
mod bitnami;
mod cluster;
mod config;
mod document;
mod field;
mod input;
mod leftovers;
pub mod live;
mod names;
mod output;
mod pods;
pub mod property;
mod report;
mod sensitive;
mod services;
mod strimzi;
pub mod super_users;
#[cfg(test)]
mod tests;
pub mod tls;
mod validation;
mod value;

use std::collections::BTreeSet;

use ottla_api::json;
use serde_json::Value;

use document::Document;
pub use input::{Input, MAX_INPUT_BYTES, decode as decode_text};
pub use report::{Finding, Outcome};

/// Settings that the input files do not contain.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Name of the cluster for Bitnami values, and for Strimzi resources without a cluster label.
    pub cluster: Option<String>,
    /// Namespace of all converted resources. Default: that of the source.
    pub namespace: Option<String>,
    /// Major version of the Bitnami chart. Default: the release's, or inferred from the keys.
    pub chart_version: Option<u32>,
    /// Unsupported fields that may be dropped, each as `PATH` or `OBJECT:PATH`.
    pub allow_drop: Vec<String>,
}

/// The converted resources and their differences from the source.
#[derive(Debug, Clone)]
pub struct Conversion {
    /// Kubernetes objects. Empty if any finding is an error.
    pub resources: Vec<Value>,
    /// Fields that were not converted exactly, grouped by source object.
    pub findings: Vec<Finding>,
}

/// Why the input as a whole cannot be converted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// A file is not YAML or JSON, or exceeds a limit.
    #[error("{file}: {reason}")]
    Unreadable {
        /// Name of the file.
        file: String,
        /// The problem, with its position if known.
        reason: String,
    },
    /// The input has nothing to convert.
    #[error(
        "found no Strimzi resources and no values of the Bitnami Kafka chart. If the input is such a values \
         file, pass --chart-version"
    )]
    NothingFound,
    /// A directory has several values files, whose order is unknown.
    #[error("found several values files ({0}): pass those of one release, in the order that Helm gets them")]
    SeveralValues(String),
    /// Two source objects have the same identity.
    #[error("{0} is defined more than once: convert each environment separately, or remove the duplicate")]
    Duplicate(String),
}

impl Conversion {
    /// The number of findings that prevent the conversion.
    pub fn errors(&self) -> usize {
        self.findings.iter().filter(|finding| finding.outcome.is_error()).count()
    }

    /// The resources as YAML documents.
    pub fn yaml(&self) -> String {
        self.resources.iter().map(output::yaml).collect::<Vec<_>>().join("---\n")
    }

    /// The findings as text, with the errors last.
    pub fn report(&self) -> String {
        report::render(&self.findings)
    }
}

/// Converts all inputs together, so that a cluster can be spread over several files.
///
/// # Errors
/// If the input as a whole is unusable. Problems with single fields are [`Conversion::findings`].
pub fn convert(inputs: &[Input], options: &Options) -> Result<Conversion, ConvertError> {
    let mut documents = Vec::new();
    for input in inputs {
        documents.extend(input::parse(input)?);
    }

    let (manifests, rest): (Vec<_>, Vec<_>) = documents.into_iter().partition(strimzi::recognizes);
    let mut releases = Vec::new();
    let mut release_documents = Vec::new();
    let mut values_files = Vec::new();
    let mut unrelated = Vec::new();
    for document in rest {
        let may_be_bitnami = manifests.is_empty() || !document.from_directory;
        let embedded_releases = if may_be_bitnami { bitnami::releases(&document) } else { Vec::new() };
        if !embedded_releases.is_empty() {
            releases.extend(embedded_releases);
            release_documents.push(document);
        } else if may_be_bitnami && bitnami::recognizes(&document, options) {
            values_files.push(document);
        } else {
            unrelated.push(document);
        }
    }

    if let Some(values) = bitnami::merge(values_files)? {
        if !releases.is_empty() {
            values.root().report_invalid(
                "cannot be combined with a HelmRelease or Application: pass only one of them",
            );
        }
        releases.push(bitnami::Release { values, name: None, namespace: None, version: None });
    }
    if manifests.is_empty() && releases.is_empty() {
        return Err(ConvertError::NothingFound);
    }

    let mut resources = strimzi::convert(&manifests, options);
    resources.extend(releases.iter().flat_map(|release| bitnami::convert(release, options)));
    resources.iter_mut().for_each(ottla_api::network::mask_ranges);
    for document in &unrelated {
        document.skip("not a Strimzi resource or Bitnami values. Keep it if you still need it");
    }

    let documents = manifests
        .into_iter()
        .chain(release_documents)
        .chain(releases.into_iter().map(|release| release.values))
        .chain(unrelated);
    let findings =
        documents.flat_map(Document::finish).map(|finding| finding.waived_by(&options.allow_drop)).collect();
    let mut conversion = Conversion { resources, findings };
    if conversion.errors() > 0 {
        conversion.resources.clear();
    }

    check_unique(&conversion.resources)?;
    Ok(conversion)
}

/// The objects in a file, with Lists flattened.
///
/// # Errors
/// The file is not YAML or JSON, or exceeds a limit.
pub fn read_objects(input: &Input) -> Result<Vec<Value>, ConvertError> {
    Ok(input::parse(input)?.into_iter().map(|document| document.value).collect())
}

fn check_unique(resources: &[Value]) -> Result<(), ConvertError> {
    let mut seen = BTreeSet::new();
    for resource in resources {
        let identity @ [kind, _, name] =
            ["/kind", "/metadata/namespace", "/metadata/name"].map(|pointer| json::text(resource, pointer));
        if !seen.insert(identity) {
            return Err(ConvertError::Duplicate(format!("{kind} {name}")));
        }
    }
    Ok(())
}
