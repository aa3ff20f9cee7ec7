//! `ottla-tools`: Kafka's command line tools in one program. Under the name `kubectl-ottla` it is a plugin of
//! kubectl, which a broker's program does not carry.

use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    match called.file_stem().and_then(|name| name.to_str()) {
        Some("kubectl-ottla") => ottla_kubectl::run(),
        Some("kubectl_complete-ottla") => ottla_kubectl::complete(),
        _ => ottla_tools::run(),
    }
}
