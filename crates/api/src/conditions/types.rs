//! The condition types, and what holds for each of them. The matches have no wildcard, so a new type does not
//! compile until each question is answered.

/// Declares the enum, so that its list of all types and their names cannot miss one.
macro_rules! condition_types {
    ($($(#[$documentation:meta])* $type_:ident,)+) => {
        /// The condition types that the operator reports.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum ConditionType {
            $($(#[$documentation])* $type_,)+
        }

        impl ConditionType {
            /// All types, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$type_),+];

            /// The value of the condition's `type` field.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$type_ => stringify!($type_),)+
                }
            }
        }
    };
}

condition_types! {
    /// The resource is provisioned and available.
    Ready,
    /// The spec is still being applied. The next reconciliation may make further changes.
    Progressing,
    /// There is a problem that will not resolve by itself.
    Degraded,
    /// `Ready` is `True`, but for an earlier spec. The condition exists only meanwhile.
    Reconciling,
    /// Every broker has an advertised address on every listener.
    ListenersReady,
    /// The dynamic configuration is in effect on all brokers.
    ConfigurationApplied,
    /// All volumes exist, still have their data, and have the requested size.
    VolumesReady,
    /// No partition has a hanging transaction.
    TransactionsEnding,
    /// No topic has a single replica although there are several brokers.
    TopicsReplicated,
    /// The brokers can use the object store.
    StoreReachable,
    /// This cluster does not own the bucket prefix, so uploads and deletions are stopped.
    StoreFenced,
    /// The backup has a recent restore point.
    BackupCurrent,
    /// Expired objects are deleted, the clocks agree, and the brokers have enough memory for the backup.
    BackupHealthy,
    /// The last restore drill (a scheduled test restore) started, and found no missing or corrupt data.
    DrillSucceeded,
    /// The restored topics are served, and their download is not failing.
    Restored,
    /// The user has paused reconciliation. The condition exists only meanwhile.
    ReconciliationPaused,
}

/// When a cluster has a condition. At other times the operator removes it from the status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionScope {
    /// From its first report on.
    Always,
    /// While `Ready` is for an earlier spec.
    EarlierSpec,
    /// While there is a `status.tieredStorage`.
    TieredStorage,
    /// While there is a `status.backup`.
    Backup,
    /// While there is a `status.restore`.
    Restore,
    /// While reconciliation is paused.
    Pause,
}

impl ConditionType {
    /// The type with this name. Those of a newer operator may be unknown.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|type_| type_.as_str() == name)
    }

    /// The status that reports neither a problem nor unfinished work.
    pub fn normal_status(self) -> &'static str {
        match self {
            Self::Progressing | Self::Degraded | Self::StoreFenced | Self::ReconciliationPaused => "False",
            // It only repeats `Progressing` or `Degraded`, so it does not count as a problem of its own.
            Self::Reconciling => "True",
            Self::Ready
            | Self::ListenersReady
            | Self::ConfigurationApplied
            | Self::VolumesReady
            | Self::TransactionsEnding
            | Self::TopicsReplicated
            | Self::StoreReachable
            | Self::BackupCurrent
            | Self::BackupHealthy
            | Self::DrillSucceeded
            | Self::Restored => "True",
        }
    }

    /// When a cluster has this condition.
    pub fn scope(self) -> ConditionScope {
        match self {
            Self::Ready
            | Self::Progressing
            | Self::Degraded
            | Self::ListenersReady
            | Self::ConfigurationApplied
            | Self::VolumesReady
            | Self::TransactionsEnding
            | Self::TopicsReplicated => ConditionScope::Always,
            Self::Reconciling => ConditionScope::EarlierSpec,
            Self::StoreReachable | Self::StoreFenced => ConditionScope::TieredStorage,
            Self::BackupCurrent | Self::BackupHealthy | Self::DrillSucceeded => ConditionScope::Backup,
            Self::Restored => ConditionScope::Restore,
            Self::ReconciliationPaused => ConditionScope::Pause,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/conditions.md");

    #[test]
    fn the_manual_has_the_same_types() {
        let page = std::fs::read_to_string(PAGE).unwrap();
        let section = page.split("\n## ").find(|text| text.starts_with("Condition types")).unwrap();
        let mut documented =
            Vec::from_iter(section.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()));
        let mut declared = Vec::from_iter(ConditionType::ALL.iter().map(|type_| type_.as_str()));

        documented.sort_unstable();
        declared.sort_unstable();
        assert_eq!(documented, declared);
    }
}
