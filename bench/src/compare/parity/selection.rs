//! Turns the command line's arguments into cases.

use std::path::Path;

use anyhow::{Context as _, ensure};

use super::case::ParityCase;
use super::generate::generate;

const PAUSED_BROKER: &str = "paused-broker";
const MAX_SEEDS: u64 = 10_000;

/// The cases of one argument, with their names.
pub(super) fn select(argument: &str) -> anyhow::Result<Vec<(String, ParityCase)>> {
    if argument == PAUSED_BROKER {
        return Ok(vec![(PAUSED_BROKER.to_owned(), parse(include_str!("paused-broker.json"))?)]);
    }
    if argument.to_lowercase().ends_with(".json") {
        return Ok(vec![read(Path::new(argument)).with_context(|| format!("case file {argument}"))?]);
    }

    let (first, last) = argument.split_once('-').unwrap_or((argument, argument));
    let (first, last) = first.parse::<u64>().ok().zip(last.parse::<u64>().ok()).with_context(|| {
        format!(
            "{argument:?} is not a case; name a seed, a range such as 1-40, {PAUSED_BROKER} or a .json file"
        )
    })?;
    ensure!(
        first <= last && last - first < MAX_SEEDS,
        "the range {argument} is not usable; put the lower seed first, and name at most {MAX_SEEDS}"
    );

    Ok((first..=last).map(|seed| (seed.to_string(), generate(seed))).collect())
}

fn read(path: &Path) -> anyhow::Result<(String, ParityCase)> {
    // Keep the extension in the name, so that the result of `7.json` does not overwrite that of seed 7.
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok((name, parse(&std::fs::read_to_string(path)?)?))
}

pub(super) fn parse(text: &str) -> anyhow::Result<ParityCase> {
    let case: ParityCase = serde_json::from_str(text.trim_start_matches('\u{feff}'))?;
    case.validate()?;
    Ok(case)
}
