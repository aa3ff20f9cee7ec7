//! Random test scenarios ("histories") that combine tenants, exports, lost namespaces, restores, undeletes,
//! adoption, routes, balancing, hibernation and rejected resources.
//!
//! Users commit [`resource`]s to a [`repository`], which [`gitops`] applies. [`play`] runs a [`history`],
//! [`intent`] checks every change to Kafka, and [`settle`] checks the converged state.

mod gitops;
mod history;
mod intent;
mod play;
mod repository;
mod resource;
mod scripts;
mod search;
mod settle;

pub use intent::ExpectedState;

use super::{TRACE_TAIL_LINES, on_large_stack, print_log};
use crate::fault_injection::{self, Bug};
use history::CombinedScenario;
use play::CombinedRun;

/// The environment variable with a history to replay, as JSON.
const REPLAY: &str = "OTTLA_COMBINED_HISTORY";

struct ScenarioFailure {
    violation: String,
    trace: Vec<String>,
}

impl ScenarioFailure {
    /// The number of the violated invariant.
    fn invariant(&self) -> &str {
        self.violation.split(':').next().unwrap_or_default()
    }

    fn report(&self, history: &CombinedScenario) -> String {
        let tail = self.trace[self.trace.len().saturating_sub(TRACE_TAIL_LINES)..].join("\n");
        let json = serde_json::to_string(history).unwrap();
        format!("{tail}\nviolates invariant {}\nreplay: {REPLAY}='{json}'", self.violation)
    }
}

/// Runs a history, and returns its trace.
fn run(history: &CombinedScenario, bug: Option<Bug>) -> Result<Vec<String>, ScenarioFailure> {
    let play = || {
        fault_injection::inject(bug);
        let _log = std::env::var_os(REPLAY).map(|_| print_log());
        let mut run = CombinedRun::new(history);
        let result = run.run_actions(&history.actions);

        let trace = std::mem::take(&mut run.world.lock().trace);
        match result {
            Ok(()) => Ok(trace),
            Err(violation) => Err(ScenarioFailure { violation, trace }),
        }
    };

    // A panic must not end a long search.
    std::panic::catch_unwind(|| on_large_stack(play))
        .unwrap_or_else(|_| Err(ScenarioFailure { violation: "0: it panics".to_owned(), trace: Vec::new() }))
}
