//! Makes a comparison repeatable: rotates the contenders, names their builds, and measures the noise with a
//! second copy of one binary.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::results::median;
use super::scratch::ScratchDir;
use super::{BrokerKind, BrokerOptions, child_command};

/// The heading of the column that [`format_copy_difference`] fills.
pub(super) const COPY_DIFFERENCE_TITLE: &str = "two copies differ by";
/// The floor is part of this binary.
pub(super) const FLOOR_BUILD: &str = concat!("ottla-bench ", env!("CARGO_PKG_VERSION"));

/// A copy of a broker binary, which has other physical pages than the original. It is deleted on drop.
///
/// A process maps more of a freshly written file than of one that was read from the disk. So each build in a
/// comparison runs from such a copy, or its RSS would depend on its age.
pub(super) struct BrokerCopy {
    pub path: PathBuf,
    _directory: ScratchDir,
}

impl BrokerCopy {
    pub fn create(binary: &Path, parent: &Path, name: &str) -> anyhow::Result<Self> {
        let directory = ScratchDir::create(parent, &format!("{name}-binary"))?;
        let path = directory.path().join("ottla-broker");
        std::fs::copy(binary, &path).with_context(|| format!("failed to copy {}", binary.display()))?;
        Ok(Self { path, _directory: directory })
    }
}

/// The order of a pair, which is counted from 1. Each pair starts with the next contender, so that none
/// always runs first or on the freshest machine.
pub(super) fn rotated<T>(contenders: &[T], pair: usize) -> impl Iterator<Item = &T> {
    contenders.iter().cycle().skip(pair.saturating_sub(1)).take(contenders.len())
}

/// How much the larger median exceeds the smaller one, as a fraction.
pub(super) fn copy_difference(original: &[f64], copy: &[f64]) -> Option<f64> {
    let original = median(original)?;
    let copy = median(copy)?;
    Some(original.max(copy) / original.min(copy) - 1.0).filter(|difference| difference.is_finite())
}

pub(super) fn format_copy_difference(difference: f64) -> String {
    format!("{:.1}%", difference * 100.0)
}

/// Ottla's `--version`, which names the commit and the PGO profile, or Apache Kafka's main jar.
pub(crate) fn describe_build(kind: BrokerKind, broker_options: &BrokerOptions) -> anyhow::Result<String> {
    match kind {
        BrokerKind::Ottla => ottla_version(&broker_options.ottla()?),
        BrokerKind::Apache => kafka_jar(&broker_options.peers.join("kafka")),
    }
}

fn ottla_version(binary: &Path) -> anyhow::Result<String> {
    let command = [binary.display().to_string(), "--version".to_owned()];
    let output = child_command(&command, None)?.output().context("setpriv")?;
    ensure!(
        output.status.success(),
        "{} failed: {}",
        command.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn kafka_jar(directory: &Path) -> anyhow::Result<String> {
    let missing = || format!("{} has no kafka_*.jar; check --peers", directory.display());
    let entries = std::fs::read_dir(directory).with_context(missing)?.flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    // The shortest name is not that of a test jar.
    names.filter(|name| name.starts_with("kafka_")).min_by_key(String::len).with_context(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_contender_takes_each_position_once_per_cycle() {
        let order = |pair| rotated(&['a', 'b', 'c'], pair).collect::<String>();
        assert_eq!([1, 2, 3, 4].map(order), ["abc", "bca", "cab", "abc"]);
    }

    #[test]
    fn the_difference_does_not_depend_on_which_copy_is_faster() {
        let slow = [50.0, 500.0, 49.0];
        let fast = [40.0];
        assert_eq!(copy_difference(&slow, &fast), Some(0.25));
        assert_eq!(copy_difference(&fast, &slow), Some(0.25));
        assert_eq!(copy_difference(&fast, &[]), None);
        assert_eq!(copy_difference(&fast, &[0.0]), None);
    }
}
