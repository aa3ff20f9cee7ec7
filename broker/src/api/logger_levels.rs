//! Describes and changes the levels of this broker's loggers (KIP-412).

use ottla_controller::{ApiError, check_operations};
use ottla_wire::messages::describe_configs_response::DescribeConfigsResourceResult;
use ottla_wire::messages::incremental_alter_configs_request::AlterableConfig;
use ottla_wire::{ErrorCode, Str};

use crate::telemetry::loggers::{self, Loggers, ROOT};

/// The `config_source` of log levels in DescribeConfigs.
const SOURCE: i8 = 6;
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Lists the requested loggers with their levels.
pub(super) fn describe(
    loggers: &Loggers,
    is_requested: impl Fn(&str) -> bool,
) -> Vec<DescribeConfigsResourceResult> {
    let entry = |(name, level): (&'static str, &'static str)| DescribeConfigsResourceResult {
        name: name.into(),
        value: Some(level.into()),
        config_source: SOURCE,
        documentation: Some(Str::default()),
        ..Default::default()
    };
    loggers.describe().into_iter().filter(|(name, _)| is_requested(name)).map(entry).collect()
}

/// Checks that the resource `name` refers to node `id`. A node knows only its own loggers.
pub(super) fn check_node(name: &str, id: i32) -> Result<(), ApiError> {
    match name.parse::<i32>() {
        Ok(requested) if requested == id => Ok(()),
        Ok(requested) => Err(invalid_request(format!(
            "the request is for broker {requested}, but was sent to broker {id}"
        ))),
        Err(_) => Err(invalid_request(format!("{name:?} is not a valid broker ID"))),
    }
}

/// Changes the levels atomically.
pub(super) fn alter(
    loggers: &Loggers,
    changes: &[AlterableConfig],
    validate_only: bool,
) -> Result<(), ApiError> {
    check_operations(changes)?;

    let mut levels = Vec::with_capacity(changes.len());
    for change in changes {
        let name = change.name.to_string();
        let exists = || {
            let missing = || invalid_config(format!("logger {name} does not exist"));
            loggers::exists(&name).then_some(()).ok_or_else(missing)
        };

        let level = match change.config_operation {
            SET => {
                exists()?;
                let requested = change.value.as_deref().unwrap_or_default();
                Some(loggers::level(requested).ok_or_else(|| {
                    invalid_config(format!("{requested:?} is not a valid log level for logger {name}"))
                })?)
            }
            DELETE => {
                exists()?;
                if name == ROOT {
                    return Err(invalid_request(format!(
                        "the log level of the {ROOT} logger cannot be removed"
                    )));
                }
                None
            }
            other => {
                return Err(invalid_request(format!(
                    "operation {other} is not supported for log levels: use SET or DELETE"
                )));
            }
        };
        levels.push((name, level));
    }

    if !validate_only {
        loggers.set(levels);
    }
    Ok(())
}

fn invalid_request(message: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

fn invalid_config(message: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, message)
}
