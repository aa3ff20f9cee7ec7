//! Kafka's command line tools in one binary. The executable name selects the tool, or else the first
//! argument.
//!
//! Each module in `commands` defines a tool's options and output. Requests go through `client`, on which
//! `producer` and `consumer` are also built.

#![deny(clippy::print_stderr)]

/// Like `eprintln!`, which panics if standard error is a full disk or a closed pipe.
macro_rules! stderrln {
    ($($argument:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), $($argument)*);
    }};
}

mod arguments;
mod client;
mod commands;
mod consumer;
mod java;
mod output;
mod partition;
mod producer;
mod properties;
mod records;
mod signals;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use commands::TOOLS;
use output::Output;

/// Runs the tool that the executable name selects. Returns `None` if that name is neither a tool nor
/// `ottla-tools`.
pub fn run_as_called(version: &str) -> Option<ExitCode> {
    let executable = std::env::args_os().next()?;
    (tool_named(&executable).is_some() || Path::new(&executable).ends_with("ottla-tools"))
        .then(|| run(version))
}

/// Runs the tool that the executable name or the first argument selects. Without a tool, `--version` prints
/// `version`.
pub fn run(version: &str) -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    let selected = (0..2).find_map(|index| Some((tool_named(args.get(index)?)?, args.get(index + 1..)?)));
    if let Some(((name, run), arguments)) = selected {
        return run(name, arguments);
    }

    match args.get(1).and_then(|arg| arg.to_str()) {
        Some("--version" | "-V") => Output::Text.text(format!("ottla-tools {version}")),
        Some("--list") => TOOLS.iter().for_each(|(name, _)| Output::Text.text(name)),
        Some("--help" | "-h") => Output::Text.text(usage()),
        _ => {
            stderrln!("{}", usage());
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// `topics`, `kafka-topics` and `bin/kafka-topics.sh` are the same tool.
fn tool_named(arg: &OsString) -> Option<(&'static str, commands::EntryPoint)> {
    let name = Path::new(arg).file_stem()?.to_str()?;
    TOOLS.iter().copied().find(|(known, _)| {
        *known == name || known.split_once('-').is_some_and(|(_, short_name)| short_name == name)
    })
}

fn usage() -> String {
    let names: Vec<_> = TOOLS.iter().map(|(name, _)| *name).collect();
    format!(
        "Usage: ottla-tools TOOL [OPTION...], or a link to this program with the tool's name\n\nTools:\n  {}",
        names.join("\n  ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tool_is_found_by_each_of_its_names() {
        for arg in ["topics", "kafka-topics", "kafka-topics.sh", "/opt/kafka/bin/kafka-topics.sh"] {
            assert_eq!(tool_named(&arg.into()).map(|(name, _)| name), Some("kafka-topics"));
        }
        assert!(tool_named(&"ottla-tools".into()).is_none());
    }
}
