//! Reads the measurements that tests record as `speed.*` properties in pytest's JUnit reports.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Deserialize;

#[derive(Debug)]
pub(super) struct Measurement {
    pub name: String,
    pub value: f64,
    pub report: PathBuf,
}

/// A property, or any of the elements that enclose one.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Element {
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@value")]
    value: String,
    testsuite: Vec<Element>,
    testcase: Vec<Element>,
    properties: Vec<Element>,
    property: Vec<Element>,
}

/// Reads one report, or all `*.xml` files under a directory.
pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Measurement>> {
    let context = || format!("cannot read {}", path.display());
    if !path.is_dir() {
        let xml = std::fs::read_to_string(path).with_context(context)?;
        return parse(&xml, path).with_context(context);
    }

    let mut measurements = Vec::new();
    for entry in std::fs::read_dir(path).with_context(context)? {
        let entry = entry.with_context(context)?;
        let is_directory = entry.file_type().with_context(context)?.is_dir();
        if is_directory || entry.path().extension().is_some_and(|extension| extension == "xml") {
            measurements.extend(read(&entry.path())?);
        }
    }
    Ok(measurements)
}

pub(super) fn parse(xml: &str, report: &Path) -> anyhow::Result<Vec<Measurement>> {
    let root: Element = quick_xml::de::from_str(xml)?;
    let tests = root.testsuite.iter().flat_map(|suite| &suite.testcase);
    let properties = tests.flat_map(|test| &test.properties).flat_map(|list| &list.property);

    properties
        .filter_map(|property| Some((property.name.strip_prefix("speed.")?, &property.value)))
        .map(|(name, text)| {
            let value = text.parse::<f64>().ok().filter(|number| number.is_finite());
            let value = value.with_context(|| format!("{name} is {text:?}, which is not a finite number"))?;
            Ok(Measurement { name: name.to_owned(), value, report: report.to_owned() })
        })
        .collect()
}
