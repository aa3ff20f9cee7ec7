//! The log levels of this node, which can change at run time (KIP-412).
//!
//! A logger is a crate or module path, with `.` in place of `::` for Kafka's tools. `root` covers all others.
//! A logger without its own level inherits that of its parent.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

/// The root logger.
pub const ROOT: &str = "root";

/// The target of the audit log. Its level is fixed at startup, so that no request can turn it off.
pub const AUDIT: &str = "ottla_audit";

/// All other loggers.
const LOGGERS: &[&str] = &[
    "ottla_broker",
    "ottla_broker.admin",
    "ottla_broker.api",
    "ottla_broker.backup",
    "ottla_broker.broker",
    "ottla_broker.cleaner",
    "ottla_broker.client_metrics",
    "ottla_broker.coordinator",
    "ottla_broker.fetch_session",
    "ottla_broker.inter_broker_sender",
    "ottla_broker.net",
    "ottla_broker.node",
    "ottla_broker.partition",
    "ottla_broker.quota",
    "ottla_broker.replication",
    "ottla_broker.share_leader",
    "ottla_broker.storage",
    "ottla_broker.telemetry",
    "ottla_broker.tiering",
    "ottla_broker.transaction_rpc",
    "ottla_controller",
    "ottla_coordinators",
    "ottla_coordinators.group",
    "ottla_coordinators.runtime",
    "ottla_coordinators.share_state",
    "ottla_coordinators.transaction",
    "ottla_log",
    "ottla_quorum",
    "ottla_security",
];

/// The crates that follow the logger `ottla_broker`, unless they have their own level.
const BROKER_CRATES: [&str; 3] = ["ottla_controller", "ottla_coordinators", "ottla_security"];

/// `Targets` matches plain string prefixes, so a level for the first module would also apply to the second.
const LOOKALIKES: (&str, &str) =
    ("ottla_broker::partition::replica", "ottla_broker::partition::replica_manager");

/// Kafka's names of levels. Nothing is logged as fatal, so `FATAL` silences a logger.
const LEVELS: [(&str, LevelFilter); 6] = [
    ("TRACE", LevelFilter::TRACE),
    ("DEBUG", LevelFilter::DEBUG),
    ("INFO", LevelFilter::INFO),
    ("WARN", LevelFilter::WARN),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::OFF),
];

/// Parses a Kafka log level name.
pub fn level(name: &str) -> Option<LevelFilter> {
    LEVELS.iter().find(|(known, _)| *known == name).map(|(_, level)| *level)
}

/// Whether there is such a logger.
pub fn exists(name: &str) -> bool {
    name == ROOT || LOGGERS.contains(&name)
}

/// Applies changed levels.
type Apply = Box<dyn Fn(Targets) + Send + Sync>;

/// The loggers and their levels.
pub struct Loggers {
    levels: Mutex<Levels>,
    apply: Apply,
}

#[derive(Debug, Clone)]
struct Levels {
    root: LevelFilter,
    explicit: BTreeMap<String, LevelFilter>,
}

impl fmt::Debug for Loggers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.levels.fmt(f)
    }
}

impl Default for Loggers {
    /// Loggers whose levels have no effect.
    fn default() -> Self {
        Self::new(&Targets::new(), Box::new(|_| ()))
    }
}

impl Loggers {
    /// Creates the loggers with initial `levels`, which default to `INFO`. `apply` receives all levels after
    /// each change.
    pub fn new(levels: &Targets, apply: Apply) -> Self {
        let root = levels.default_level().unwrap_or(LevelFilter::INFO);
        let explicit = levels.iter().map(|(target, level)| (target.to_owned(), level)).collect();
        Self { levels: Mutex::new(Levels { root, explicit }), apply }
    }

    /// All levels in effect.
    pub fn targets(&self) -> Targets {
        self.levels.lock().targets()
    }

    /// Every logger with its Kafka level name, sorted by logger name.
    pub fn describe(&self) -> Vec<(&'static str, &'static str)> {
        let levels = self.levels.lock();
        LOGGERS.iter().copied().chain([ROOT]).map(|name| (name, levels.level_name(name))).collect()
    }

    /// Sets the levels of existing loggers. `None` makes a logger inherit its parent's level.
    pub fn set(&self, changes: impl IntoIterator<Item = (String, Option<LevelFilter>)>) {
        let mut levels = self.levels.lock();
        for (name, level) in changes {
            match level {
                Some(level) if name == ROOT => levels.root = level,
                Some(level) => {
                    levels.explicit.insert(target(&name), level);
                }
                None => {
                    levels.explicit.remove(&target(&name));
                }
            }
        }

        (self.apply)(levels.targets());
    }
}

impl Levels {
    fn targets(&self) -> Targets {
        Targets::new().with_default(self.root).with_targets(self.all())
    }

    /// The levels by module path.
    fn all(&self) -> BTreeMap<String, LevelFilter> {
        let mut all = self.explicit.clone();
        if let Some(level) = self.explicit.get("ottla_broker") {
            for name in BROKER_CRATES {
                all.entry(name.to_owned()).or_insert(*level);
            }
        }

        if all.contains_key(LOOKALIKES.0) {
            all.insert(LOOKALIKES.1.to_owned(), self.nearest(&all, LOOKALIKES.1));
        }
        all
    }

    /// The level in `all` of a module or of its nearest ancestor.
    fn nearest(&self, all: &BTreeMap<String, LevelFilter>, module: &str) -> LevelFilter {
        let ancestors = all.iter().filter(|(name, _)| is_within(module, name));
        ancestors.max_by_key(|(name, _)| name.len()).map_or(self.root, |(_, level)| *level)
    }

    fn level_name(&self, logger: &str) -> &'static str {
        let level = if logger == ROOT { self.root } else { self.nearest(&self.all(), &target(logger)) };
        LEVELS.iter().find(|(_, known)| *known == level).map_or("INFO", |(name, _)| name)
    }
}

/// Whether `module` is `ancestor` or a module below it.
fn is_within(module: &str, ancestor: &str) -> bool {
    module.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// The module of a logger.
pub(super) fn target(logger: &str) -> String {
    let path = logger.replace('.', "::");
    if path == "ottla_broker::inter_broker_sender" {
        return "ottla_broker::cluster_client::inter_broker_sender".to_owned();
    }
    path
}

#[cfg(test)]
mod tests;
