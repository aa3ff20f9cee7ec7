//! `meta.properties`: which node, cluster and directory a log directory belongs to.

use super::{corrupt, replace};
use crate::disk::Disk;
use crate::error::LogError;
use ottla_properties::Charset;
use std::collections::BTreeMap;
use std::path::Path;

/// Version 1 of the file. Unknown keys are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetaProperties {
    /// `cluster.id`.
    pub cluster_id: Option<String>,
    /// `node.id`, or `broker.id` in a file of version 0.
    pub node_id: Option<i32>,
    /// `directory.id`, a UUID in Kafka's base64.
    pub directory_id: Option<String>,
    /// All other properties except `version`.
    pub others: BTreeMap<String, String>,
}

impl MetaProperties {
    /// The file name in the log directory.
    pub const FILE: &'static str = "meta.properties";

    /// Reads the file. Returns `None` if the directory is not formatted.
    ///
    /// # Errors
    /// When the file cannot be read or is of an unknown version.
    pub fn read(disk: &dyn Disk, log_dir: &Path) -> Result<Option<Self>, LogError> {
        let path = log_dir.join(Self::FILE);
        let Some(text) = super::read_text(disk, &path)? else { return Ok(None) };
        Self::parse(&text).map(Some).map_err(|reason| corrupt(&path, reason))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let parsed = ottla_properties::parse(text.as_bytes()).map_err(|error| error.to_string())?;
        let mut others: BTreeMap<_, _> =
            parsed.into_iter().map(|property| (property.key, property.value)).collect();

        let version = others.remove("version").unwrap_or_else(|| "0".into());
        if version != "0" && version != "1" {
            return Err(format!("unknown version {version}; expected version=0 or version=1"));
        }

        let node_id = others.remove("node.id");
        let broker_id = others.remove("broker.id");
        let node_id = if version == "1" { node_id } else { broker_id };
        let node_id = node_id
            .map(|id| id.parse().map_err(|_| format!("malformed node.id {id:?}; expected an integer")))
            .transpose()?;

        let cluster_id = others.remove("cluster.id");
        Ok(Self { cluster_id, node_id, directory_id: others.remove("directory.id"), others })
    }

    /// Replaces the file durably.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write(&self, disk: &dyn Disk, log_dir: &Path) -> Result<(), LogError> {
        let mut all = self.others.clone();
        all.insert("version".into(), "1".into());
        let known = [
            ("cluster.id", self.cluster_id.clone()),
            ("node.id", self.node_id.map(|id| id.to_string())),
            ("directory.id", self.directory_id.clone()),
        ];
        all.extend(known.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));

        let text = format!("#\n{}", ottla_properties::render(all, Charset::Ascii));
        replace(disk, &log_dir.join(Self::FILE), text.as_bytes())
    }
}
