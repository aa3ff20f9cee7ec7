//! The options of `format`.

use std::path::PathBuf;

use clap::Args;

use super::initial_users::InitialScramUser;

/// Options of `format`.
#[derive(Debug, Clone, Args)]
pub struct FormatArgs {
    /// Cluster ID, the same on every node. Generate one with random-uuid.
    #[arg(short = 't', long, value_name = "ID")]
    pub cluster_id: String,
    /// The node's properties file.
    #[arg(short = 'c', long, value_name = "SERVER.PROPERTIES")]
    pub config: PathBuf,
    /// Skip directories that are already formatted.
    #[arg(short = 'g', long)]
    pub ignore_formatted: bool,
    /// Release that sets the initial feature levels, for example 4.4 or 4.4-IV2.
    #[arg(short = 'r', long, value_name = "VERSION")]
    pub release_version: Option<String>,
    /// Initial level of a feature, for example metadata.version=30. Can be repeated.
    #[arg(short = 'f', long = "feature", value_name = "FEATURE=LEVEL", value_parser = feature_and_level)]
    pub features: Vec<(String, i16)>,
    /// Initial SCRAM user, for example SCRAM-SHA-512=[name=admin,password=secret]. Can be repeated.
    #[arg(short = 'S', long, value_name = "MECHANISM=[name=…,password=…]", value_parser = InitialScramUser::parse)]
    pub add_scram: Vec<InitialScramUser>,
    /// Create a new quorum with this controller as its only voter.
    #[arg(short = 's', long, conflicts_with_all = ["no_initial_controllers", "initial_controllers"])]
    pub standalone: bool,
    /// Format without initial voters, for a node that joins an existing quorum.
    #[arg(short = 'N', long, conflicts_with = "initial_controllers")]
    pub no_initial_controllers: bool,
    /// Initial voters of a new quorum. Use the same list on every node.
    #[arg(short = 'I', long, value_name = "ID@HOST:PORT:DIRECTORY,…")]
    pub initial_controllers: Option<String>,
}

fn feature_and_level(text: &str) -> Result<(String, i16), String> {
    let (feature, level) = key_and_value(text).map_err(|_| "must be FEATURE=LEVEL")?;
    Ok((feature, level.parse().map_err(|_| format!("{level:?} is not a valid feature level"))?))
}

/// Parses an option of the form `KEY=VALUE`.
pub(crate) fn key_and_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.trim().to_owned())),
        _ => Err("must be KEY=VALUE".into()),
    }
}
