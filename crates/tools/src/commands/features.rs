//! `kafka-features`.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use clap::{Args, Parser, Subcommand};
use ottla_quorum::MetadataVersion;
use ottla_quorum::dependencies::DEPENDENCIES;
use ottla_wire::messages::UpdateFeaturesRequest;
use ottla_wire::messages::update_features_request::FeatureUpdateKey;
use serde_json::json;

use super::{Tool, api_versions};
use crate::arguments::NodeConnectionArgs;
use crate::client::{Client, ServerError, check};
use crate::output::{Output, or};

/// Kafka's features. For each level above 0, the first `metadata.version` in which new clusters default to
/// it.
const FEATURE_RELEASES: [(&str, &[&str]); 6] = [
    ("kraft.version", &["3.9-IV0"]),
    ("transaction.version", &["4.0-IV2", "4.0-IV2"]),
    ("group.version", &["4.0-IV0"]),
    ("eligible.leader.replicas.version", &["4.1-IV0"]),
    ("share.version", &["4.2-IV0", "4.4-IV0"]),
    ("streams.version", &["4.2-IV1"]),
];
const UPGRADE: i8 = 1;

/// Shows and changes the levels of a cluster's features.
#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
pub struct Features {
    #[command(flatten)]
    nodes: NodeConnectionArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the supported and finalized feature levels
    Describe {
        /// Query this node
        #[arg(long, value_name = "ID")]
        node_id: Option<i32>,
    },
    /// Upgrade feature levels
    Upgrade(Levels),
    /// Downgrade feature levels
    Downgrade {
        #[command(flatten)]
        levels: Levels,
        /// Proceed even if metadata is lost
        #[arg(long)]
        r#unsafe: bool,
    },
    /// Disable features by setting their level to 0
    Disable {
        /// A feature; may be repeated
        #[arg(long, value_name = "NAME")]
        feature: Vec<String>,
        /// Proceed even if metadata is lost
        #[arg(long)]
        r#unsafe: bool,
        /// Validate the change without applying it
        #[arg(long)]
        dry_run: bool,
    },
    #[command(flatten)]
    Known(OfflineAction),
}

/// The subcommands that need no cluster.
#[derive(Debug, Subcommand)]
pub(super) enum OfflineAction {
    /// Show the default feature levels of a Kafka release
    VersionMapping {
        /// Kafka release, such as 4.4 or 4.4-IV2 (default: the latest)
        #[arg(long, short, value_name = "RELEASE")]
        release_version: Option<String>,
    },
    /// Show the dependencies of a feature level
    FeatureDependencies {
        /// A feature with a level; may be repeated
        #[arg(long, short, required = true, value_name = "NAME=LEVEL", value_parser = parse_level)]
        feature: Vec<(String, i16)>,
    },
}

#[derive(Debug, Args)]
struct Levels {
    /// A feature with its new level; may be repeated
    #[arg(long, value_name = "NAME=LEVEL", value_parser = parse_level)]
    feature: Vec<(String, i16)>,
    /// Set all features to the levels of this Kafka release
    #[arg(long, value_name = "RELEASE", conflicts_with_all = ["feature", "metadata"])]
    release_version: Option<String>,
    /// Deprecated: set only metadata.version, by name
    #[arg(long, value_name = "RELEASE")]
    metadata: Option<String>,
    /// Validate the change without applying it
    #[arg(long)]
    dry_run: bool,
}

fn parse_level(text: &str) -> Result<(String, i16), &'static str> {
    let parsed = text
        .split_once('=')
        .and_then(|(name, level)| Some((name.trim().to_owned(), level.trim().parse().ok()?)));
    parsed.ok_or("expected NAME=LEVEL with a numeric level")
}

fn parse_release(name: &str) -> anyhow::Result<MetadataVersion> {
    // Ignore the patch version, as in 3.9.1.
    let short = name.match_indices('.').nth(1).and_then(|(at, _)| name.get(..at)).unwrap_or(name);
    let first = MetadataVersion::MINIMUM;
    let last = MetadataVersion::LATEST;
    MetadataVersion::from_name(short)
        .with_context(|| format!("{name} is not a metadata.version from {first} to {last}"))
}

/// The default feature levels of a release.
fn default_levels(release: MetadataVersion) -> impl Iterator<Item = (String, i16)> {
    let level = move |since: &[&str]| {
        since.iter().map(|name| i16::from(MetadataVersion::from_name(name) <= Some(release))).sum()
    };
    FEATURE_RELEASES.into_iter().map(move |(name, since)| (name.to_owned(), level(since)))
}

fn level_name(feature: &str, level: i16) -> String {
    match feature {
        MetadataVersion::FEATURE => or(MetadataVersion::from_level(level), &format!("UNKNOWN {level}")),
        _ => level.to_string(),
    }
}

impl Tool for Features {
    const HELP_EXIT_CODE: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        let downgrade = |is_unsafe: bool| 2 + i8::from(is_unsafe);
        let (verb, kind, dry_run, levels) = match self.action {
            Action::Known(action) => return action.show(out),
            Action::Describe { node_id } => return describe(&self.nodes.client()?, node_id, out).await,
            Action::Upgrade(levels) => ("upgrade", UPGRADE, levels.dry_run, levels.requested(1, out)?),
            Action::Downgrade { levels, r#unsafe } => {
                ("downgrade", downgrade(r#unsafe), levels.dry_run, levels.requested(0, out)?)
            }
            Action::Disable { feature, r#unsafe, dry_run } => {
                ("disable", downgrade(r#unsafe), dry_run, feature.into_iter().map(|name| (name, 0)).collect())
            }
        };

        let outcomes = update(&self.nodes.client()?, &levels, kind, dry_run).await?;
        for (name, (level, outcome)) in &outcomes {
            let to = if verb == "disable" { String::new() } else { format!(" to {level}") };
            let text = match outcome {
                Ok(()) => format!("{name} {} {verb}d{to}.", if dry_run { "can be" } else { "was" }),
                Err(cause) => {
                    format!("{} not {verb} {name}{to}. {cause}", if dry_run { "Can" } else { "Could" })
                }
            };
            let error = outcome.as_ref().err().map(ServerError::to_string);
            out.result(&json!({"feature": name, "level": level, "dryRun": dry_run, "error": error}), text);
        }

        ensure!(
            outcomes.values().all(|(_, outcome)| outcome.is_ok()),
            "the controller rejected the feature update"
        );
        Ok(())
    }
}

impl Levels {
    /// The requested feature levels. `--release-version` contributes only levels of at least `min_level`.
    fn requested(self, min_level: i16, out: Output) -> anyhow::Result<Vec<(String, i16)>> {
        let mut levels = self.feature;
        if self.metadata.is_some() {
            out.warning(" `metadata` flag is deprecated and may be removed in a future release.");
        }

        if let Some(name) = self.release_version.as_ref().or(self.metadata.as_ref()) {
            let version = parse_release(name)?;
            levels.push((MetadataVersion::FEATURE.to_owned(), version.level()));
            levels.extend(
                default_levels(version).filter(|(_, level)| *level >= min_level && self.metadata.is_none()),
            );
        }
        Ok(levels)
    }
}

async fn update(
    client: &Client,
    levels: &[(String, i16)],
    kind: i8,
    validate_only: bool,
) -> anyhow::Result<BTreeMap<String, (i16, Result<(), ServerError>)>> {
    let by_name: BTreeMap<_, _> = levels.iter().cloned().collect();
    ensure!(
        !levels.is_empty() && by_name.len() == levels.len(),
        "specify at least one feature, and each feature only once"
    );

    let entry = |(name, level): &(String, i16)| FeatureUpdateKey {
        feature: name.as_str().into(),
        max_version_level: *level,
        upgrade_type: kind,
        ..Default::default()
    };
    let feature_updates = levels.iter().map(entry).collect();
    let response = client
        .send(&UpdateFeaturesRequest {
            timeout_ms: client.timeout_ms(),
            feature_updates,
            validate_only,
            ..Default::default()
        })
        .await?;

    let outcome = |name: &str| {
        check(response.error_code, response.error_message.as_ref())?;
        response
            .results
            .iter()
            .filter(|result| result.feature == name)
            .try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
    };
    Ok(by_name.into_iter().map(|(name, level)| (name.clone(), (level, outcome(&name)))).collect())
}

async fn describe(client: &Client, node: Option<i32>, out: Output) -> anyhow::Result<()> {
    let mut response = api_versions::fetch_api_versions(client, node).await?;
    response.supported_features.sort_by(|one, other| one.name.cmp(&other.name));
    let epoch = Some(response.finalized_features_epoch).filter(|epoch| *epoch >= 0);

    for feature in &response.supported_features {
        let name = &*feature.name;
        let level = response
            .finalized_features
            .iter()
            .find(|finalized| finalized.name == name)
            .map_or(0, |finalized| finalized.max_version_level);
        let [min, max, finalized] =
            [feature.min_version, feature.max_version, level].map(|level| level_name(name, level));
        let json = json!({"feature": name, "minLevel": feature.min_version, "maxLevel": feature.max_version, "finalizedLevel": level, "epoch": epoch});
        let epoch = or(epoch, "-");
        out.result(&json, format!("Feature: {name:<40}  SupportedMinVersion: {min:<15}  SupportedMaxVersion: {max:<15}  FinalizedVersionLevel: {finalized:<15}  Epoch: {epoch}"));
    }
    Ok(())
}

impl OfflineAction {
    pub(super) fn show(self, out: Output) -> anyhow::Result<()> {
        match self {
            Self::FeatureDependencies { feature } => {
                feature.iter().try_for_each(|(name, level)| show_dependencies(name, *level, out))
            }
            Self::VersionMapping { release_version } => {
                let name = release_version.unwrap_or_else(|| MetadataVersion::LATEST.to_string());
                let version = parse_release(&name)?;
                let feature = MetadataVersion::FEATURE;
                out.result(
                    &json!({"feature": feature, "level": version.level()}),
                    format!("{feature}={} ({name})", version.level()),
                );
                default_levels(version).for_each(|(name, level)| {
                    out.result(&json!({"feature": name, "level": level}), format!("{name}={level}"));
                });
                Ok(())
            }
        }
    }
}

fn show_dependencies(name: &str, level: i16, out: Output) -> anyhow::Result<()> {
    let format_level = |name: &str, level| match name {
        MetadataVersion::FEATURE => format!("{name}={level} ({})", level_name(name, level)),
        _ => format!("{name}={level}"),
    };

    let exists = match FEATURE_RELEASES.iter().find(|(known, _)| *known == name) {
        Some((_, since)) => usize::try_from(level).is_ok_and(|level| level <= since.len()),
        None if name == MetadataVersion::FEATURE => MetadataVersion::from_level(level).is_some(),
        None => bail!("Kafka has no feature {name}"),
    };
    ensure!(exists, "{name} has no level {level}");

    let dependencies =
        DEPENDENCIES.iter().filter(|dependency| dependency.feature == name && dependency.level <= level);
    let dependencies: BTreeMap<_, _> =
        dependencies.map(|dependency| (dependency.needs, dependency.required_level)).collect();
    let summary = if dependencies.is_empty() { "has no dependencies." } else { "requires:" };
    out.result(
        &json!({"feature": name, "level": level, "requires": dependencies}),
        format!("{} {summary}", format_level(name, level)),
    );
    for (name, level) in dependencies.iter() {
        out.text(format!("    {}", format_level(name, *level)));
    }
    Ok(())
}
