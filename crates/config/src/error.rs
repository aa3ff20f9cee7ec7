//! Configuration errors, and the origins of the settings that they refer to.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;

use ottla_properties::PropertiesError;

/// Where a setting comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A properties file and a line number.
    File(Arc<Path>, usize),
    /// `--override`.
    Override,
    /// An environment variable of this name.
    Environment(String),
    /// A default for a node without `process.roles`, which is both broker and controller.
    SingleNode,
    /// A request to alter a broker's or a topic's configuration.
    Request,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File(path, line) => write!(f, "{}:{line}: ", path.display()),
            Origin::Override => f.write_str("--override: "),
            Origin::Environment(name) => write!(f, "environment variable {name}: "),
            Origin::SingleNode => f.write_str("single node: "),
            Origin::Request => Ok(()),
        }
    }
}

/// A single configuration error.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// Kafka has no such property.
    #[error("{origin}unknown property {key}{}", suggest(*suggestion))]
    Unknown {
        /// The property name.
        key: String,
        /// Where the property was set.
        origin: Origin,
        /// A known property with a similar name.
        suggestion: Option<&'static str>,
    },
    /// The property was removed from Kafka, and ignoring it would change the intended behavior.
    #[error("{origin}{key} is no longer supported: {advice}")]
    Removed {
        /// The property name.
        key: String,
        /// Where the property was set.
        origin: Origin,
        /// What to do instead.
        advice: &'static str,
    },
    /// The value is invalid for the property.
    #[error("{origin}invalid value {value:?} for {key}: {reason}")]
    Invalid {
        /// The property name.
        key: String,
        /// The value, hidden if it is a secret.
        value: String,
        /// The requirement that the value violates.
        reason: String,
        /// Where the property was set.
        origin: Origin,
    },
    /// Properties conflict with each other, or a required one is missing.
    #[error("{0}")]
    Conflict(String),
    /// The property cannot be updated dynamically, or not in this scope.
    #[error("{key} cannot be changed {how}")]
    NotDynamic {
        /// The property name.
        key: String,
        /// The rest of the message, such as "as a cluster-wide default: set it per broker".
        how: &'static str,
    },
    /// The file is not a valid properties file.
    #[error("{}: {error}", path.display())]
    Properties {
        /// The file.
        path: PathBuf,
        /// The syntax error.
        error: PropertiesError,
    },
    /// The file cannot be read.
    #[error("{}: {reason}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error message.
        reason: String,
    },
}

fn suggest(name: Option<&'static str>) -> String {
    name.map_or_else(String::new, |name| format!("; did you mean {name}?"))
}

/// All errors found in a configuration. Never empty.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            error.fmt(f)?;
        }
        Ok(())
    }
}

impl From<ConfigError> for ConfigErrors {
    fn from(error: ConfigError) -> ConfigErrors {
        ConfigErrors(vec![error])
    }
}
