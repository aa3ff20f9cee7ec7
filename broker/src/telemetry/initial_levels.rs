//! `OTTLA_LOG`: the log levels at startup, in the syntax of `RUST_LOG` or with the names of [`loggers`].

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

use super::loggers;

/// Parses a comma-separated list. Returns the levels, and the entries that are invalid.
pub fn parse(text: &str) -> (Targets, Vec<&str>) {
    let mut levels = Targets::new();
    let mut invalid = Vec::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let (name, level) = match entry.split_once('=') {
            Some((name, value)) => (name.trim(), level(value.trim())),
            // As in `RUST_LOG`, a name alone enables all of its lines.
            None if entry.starts_with("ottla") || entry.starts_with("kafka") => {
                (entry, Some(LevelFilter::TRACE))
            }
            None => (loggers::ROOT, level(entry)),
        };

        match level {
            None => invalid.push(entry),
            Some(level) if name == loggers::ROOT => levels = levels.with_default(level),
            Some(level) if name.starts_with("ottla") => {
                levels = levels.with_target(loggers::target(name), level);
            }
            Some(level) => levels = levels.with_target(name, level),
        }
    }

    (levels, invalid)
}

/// Gives the audit log a level of its own, so that it does not follow later changes of the root logger.
pub fn with_fixed_audit_level(levels: Targets) -> Targets {
    if levels.iter().any(|(target, _)| target == loggers::AUDIT) {
        return levels;
    }

    let root = levels.default_level().unwrap_or(LevelFilter::INFO);
    levels.with_target(loggers::AUDIT, root.min(LevelFilter::INFO))
}

fn level(name: &str) -> Option<LevelFilter> {
    name.parse().ok().or_else(|| loggers::level(&name.to_ascii_uppercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_syntax_of_rust_log_keeps_its_meaning() {
        for text in ["debug", "WARN,ottla_broker::net=trace", "ottla_log,kafka.authorizer.logger=debug", "2"]
        {
            assert_eq!(parse(text), (text.parse().unwrap(), vec![]), "{text}");
        }
        assert_eq!(parse(""), (Targets::new(), vec![]));
    }

    #[test]
    fn logger_names_and_kafkas_levels_are_accepted() {
        let expected = "warn,ottla_broker::net=debug,ottla_log=off".parse().unwrap();
        assert_eq!(parse("root=WARN, ottla_broker.net = DEBUG, ottla_log=FATAL,"), (expected, vec![]));
    }

    #[test]
    fn an_unknown_logger_is_not_an_error() {
        let expected = "ottla_broker::outbox=debug,ottla_log=warn".parse().unwrap();
        assert_eq!(parse("ottla_broker.outbox=debug,ottla_log=warn"), (expected, vec![]));
    }

    #[test]
    fn an_invalid_entry_is_reported_and_the_others_apply() {
        let expected = ("ottla_log=debug".parse().unwrap(), vec!["warning", "ottla_quorum=loud"]);
        assert_eq!(parse("warning,ottla_log=debug,ottla_quorum=loud"), expected);
    }

    #[test]
    fn only_the_initial_levels_turn_off_the_audit_log() {
        for (text, is_on) in
            [("", true), ("warn,ottla_audit=info", true), ("warn", false), ("ottla_audit=off", false)]
        {
            let levels = loggers::Loggers::new(&with_fixed_audit_level(parse(text).0), Box::new(|_| ()));
            levels.set([(loggers::ROOT.to_owned(), Some(LevelFilter::OFF))]);

            assert_eq!(levels.targets().would_enable(loggers::AUDIT, &tracing::Level::INFO), is_on, "{text}");
        }
    }
}
