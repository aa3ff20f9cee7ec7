//! `ottla-tools`: Kafka's command line tools in one binary. When invoked as `kubectl-ottla`, it runs the
//! kubectl plugin, which the broker binary does not include.

use std::path::PathBuf;
use std::process::ExitCode;

const VERSION: &str = ottla_version::with_commit!();

fn main() -> ExitCode {
    let invoked_as = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    match invoked_as.file_stem().and_then(|name| name.to_str()) {
        Some("kubectl-ottla") => ottla_kubectl::run(VERSION),
        Some("kubectl_complete-ottla") => ottla_kubectl::complete(),
        _ => ottla_tools::run(VERSION),
    }
}
