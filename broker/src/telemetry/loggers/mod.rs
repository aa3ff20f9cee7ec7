//! The log levels of this node, which can change at run time (KIP-412).
//!
//! A logger is a crate or module path, with `.` in place of `::` for Kafka's tools. `root` covers all others.
//! A logger without its own level inherits that of its parent.
//!
//! Logger names are public API, so a module that moves must still obey its former name: see `RENAMED` and
//! `INHERITED`.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

/// The root logger.
pub const ROOT: &str = "root";

/// The target of the audit log. Its level is fixed at startup, so that no request can turn it off.
pub const AUDIT: &str = "ottla_audit";

/// All other loggers, including former names.
const LOGGERS: &[&str] = &[
    "ottla_broker",
    "ottla_broker.admin",
    "ottla_broker.api",
    "ottla_broker.backup",
    "ottla_broker.broker",
    "ottla_broker.cleaner",
    "ottla_broker.client_metrics",
    "ottla_broker.controller",
    "ottla_broker.coordinator",
    "ottla_broker.fetch_session",
    "ottla_broker.group",
    "ottla_broker.inter_broker_sender",
    "ottla_broker.net",
    "ottla_broker.node",
    "ottla_broker.outbox",
    "ottla_broker.partition",
    "ottla_broker.quota",
    "ottla_broker.replication",
    "ottla_broker.security",
    "ottla_broker.share",
    "ottla_broker.share_leader",
    "ottla_broker.sharing",
    "ottla_broker.storage",
    "ottla_broker.telemetry",
    "ottla_broker.tiering",
    "ottla_broker.transaction",
    "ottla_broker.transaction_links",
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

/// The former and the current path of each module that has moved. A level that is set for the former path, or
/// for a module below it, applies to the current path. Later rows take precedence.
const RENAMED: &[(&str, &str)] = &[
    ("ottla_broker::admin::questions", "ottla_broker::admin::handlers"),
    ("ottla_broker::controller", "ottla_controller"),
    ("ottla_broker::controller::witness", "ottla_controller::failure_detector"),
    ("ottla_broker::coordinator::runtime", "ottla_coordinators::runtime"),
    ("ottla_broker::group", "ottla_coordinators::group"),
    ("ottla_broker::outbox", "ottla_broker::cluster_client::inter_broker_sender"),
    ("ottla_broker::inter_broker_sender", "ottla_broker::cluster_client::inter_broker_sender"),
    ("ottla_broker::partition::partitions", "ottla_broker::partition::replica_manager"),
    (
        "ottla_broker::partition::partitions::moving",
        "ottla_broker::partition::replica_manager::alter_log_dirs",
    ),
    ("ottla_broker::security", "ottla_security"),
    ("ottla_broker::security::authoriser", "ottla_security::authorizer"),
    ("ottla_broker::share", "ottla_coordinators::share_state"),
    ("ottla_broker::sharing", "ottla_broker::share_leader"),
    ("ottla_broker::transaction", "ottla_coordinators::transaction"),
    ("ottla_broker::transaction::ending", "ottla_coordinators::transaction::completion"),
    ("ottla_broker::transaction_links", "ottla_broker::transaction_rpc"),
    ("ottla_log::log::recall", "ottla_log::log::producer_recovery"),
];

/// A module, and a logger that used to cover it. The module inherits the level of that logger unless it has
/// its own. Later rows take precedence.
const INHERITED: &[(&str, &str)] = &[
    ("ottla_controller", "ottla_broker"),
    ("ottla_coordinators", "ottla_broker"),
    ("ottla_security", "ottla_broker"),
    ("ottla_broker::node", "ottla_broker::broker"),
    ("ottla_broker::coordinator", "ottla_broker::group"),
    ("ottla_coordinators::runtime", "ottla_broker::group"),
    ("ottla_coordinators::runtime", "ottla_broker::coordinator"),
    ("ottla_broker::transaction_rpc", "ottla_broker::transaction"),
];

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

    /// The levels by current module path. A level set under the current name wins over a former name.
    fn all(&self) -> BTreeMap<String, LevelFilter> {
        let inherited =
            |(module, from): &(&str, &str)| Some(((*module).to_owned(), *self.explicit.get(*from)?));
        let mut all = BTreeMap::new();
        all.extend(INHERITED.iter().filter_map(inherited));

        for (former, _) in RENAMED {
            let levels = self.explicit.iter().filter(|(name, _)| strip_ancestor(name, former).is_some());
            all.extend(levels.filter_map(|(name, level)| Some((renamed(name)?, *level))));
        }
        all.extend(self.explicit.clone().into_iter().filter(|(name, _)| renamed(name).is_none()));

        if all.contains_key(LOOKALIKES.0) {
            all.insert(LOOKALIKES.1.to_owned(), self.nearest(&all, LOOKALIKES.1));
        }
        all
    }

    /// The level in `all` of a module or of its nearest ancestor.
    fn nearest(&self, all: &BTreeMap<String, LevelFilter>, module: &str) -> LevelFilter {
        let ancestors = all.iter().filter(|(name, _)| strip_ancestor(module, name).is_some());
        ancestors.max_by_key(|(name, _)| name.len()).map_or(self.root, |(_, level)| *level)
    }

    /// A logger reports the level that was set for its name, even if another name overrides it. Otherwise the
    /// operator would keep setting it.
    fn level_name(&self, logger: &str) -> &'static str {
        let target = target(logger);
        let level = match self.explicit.get(&target) {
            _ if logger == ROOT => self.root,
            Some(level) => *level,
            None => self.nearest(&self.all(), &renamed(&target).unwrap_or(target)),
        };
        LEVELS.iter().find(|(_, known)| *known == level).map_or("INFO", |(name, _)| name)
    }
}

/// The rest of the path of `module`, if it is `ancestor` or a module below it.
fn strip_ancestor<'a>(module: &'a str, ancestor: &str) -> Option<&'a str> {
    module.strip_prefix(ancestor).filter(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// The current path of a module, if it has moved.
fn renamed(module: &str) -> Option<String> {
    let moves =
        RENAMED.iter().filter_map(|(former, current)| Some((current, strip_ancestor(module, former)?)));
    moves.min_by_key(|(_, rest)| rest.len()).map(|(current, rest)| format!("{current}{rest}"))
}

/// The module of a logger.
pub(super) fn target(logger: &str) -> String {
    logger.replace('.', "::")
}

#[cfg(test)]
mod tests;
