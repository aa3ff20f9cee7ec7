//! Findings about source fields, and the report that lists them.

use std::fmt;

/// What happened to a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// It was converted, with a difference in value or behavior.
    Changed,
    /// It is not in the output.
    Dropped,
    /// It cannot be kept, and is too important to drop without the user's approval.
    Unsupported,
    /// It is wrong or missing.
    Invalid,
}

/// A source field that was not converted exactly.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Name of the input file.
    pub file: String,
    /// `KIND/NAME`, or `values` for a document without a kind.
    pub object: String,
    /// What happened to the field.
    pub outcome: Outcome,
    /// Path of the field, such as `spec.kafka.config[log.dirs]`. Empty for the whole object.
    pub path: String,
    /// The reason and the next step.
    pub message: String,
}

impl Outcome {
    /// Whether it prevents the conversion.
    pub fn is_error(self) -> bool {
        matches!(self, Self::Unsupported | Self::Invalid)
    }
}

impl Finding {
    pub(crate) fn waived_by(mut self, allowed: &[String]) -> Self {
        if self.outcome == Outcome::Unsupported
            && (allowed.contains(&self.path) || allowed.contains(&self.id()))
        {
            self.outcome = Outcome::Dropped;
        }
        self
    }

    fn id(&self) -> String {
        format!("{}:{}", self.object, self.path)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { object, path, message, .. } = self;
        let separator = if path.is_empty() { "" } else { ": " };
        formatter.write_str(&format!("{object}: {path}{separator}{message}").replace(char::is_control, " "))
    }
}

pub(crate) fn render(findings: &[Finding]) -> String {
    let (errors, others): (Vec<_>, Vec<_>) = findings.iter().partition(|finding| finding.outcome.is_error());
    let mut lines = Vec::new();
    let mut heading = None;
    for finding in others.into_iter().chain(errors) {
        let Finding { file, object, outcome, path, message } = finding;
        if heading.replace((file, object)) != Some((file, object)) {
            lines.push(format!("{object} ({file})"));
        }

        let label = match outcome {
            Outcome::Changed => "changed",
            Outcome::Dropped => "dropped",
            Outcome::Unsupported | Outcome::Invalid => "error",
        };
        let separator = if path.is_empty() { "" } else { ": " };
        lines.push(format!("  {label:8}{path}{separator}{message}"));
        if *outcome == Outcome::Unsupported {
            let id = finding.id().replace('\'', r"'\''");
            lines.push(format!("          To convert without it, pass --allow-drop '{id}'"));
        }
    }

    // Keys come from the input, and must not control the terminal.
    lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
}
