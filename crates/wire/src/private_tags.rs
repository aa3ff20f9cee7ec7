//! The tagged fields that Ottla adds to Kafka's messages and records. `docs/dev/formats.md` has their
//! contents.
//!
//! Kafka ignores unknown tags, and numbers its own from 0, far below these. Nodes of different releases
//! exchange and store these fields, so never change or reuse a number.

/// In each topic of a WriteTxnMarkers request: fencing tokens that let a partition leader reject a delayed
/// marker.
pub const MARKER_TOKENS: u32 = 20_308;

/// In a ShareSnapshot record written after consumption began: the share partition's initial start offset.
pub const SHARE_INITIAL_START: u32 = 20_309;

/// In BrokerHeartbeat: the broker's stalled log directories, and the controller's confirmation.
pub const STALLED_DIRECTORIES: u32 = 20_310;

/// In DescribeCluster: a backup request between nodes or its response. Release 0.3.0 sends all backup
/// requests here.
pub const BACKUP_MESSAGE: u32 = 20_311;

/// In a DescribeCluster response to release 0.3.0: the details of a backup response.
pub const BACKUP_DETAILS: u32 = 20_312;

/// In a DescribeCluster response to release 0.3.0: further problems in a backup status.
pub const BACKUP_PROBLEMS: u32 = 20_313;

/// In DescribeCluster: a backup request or its response, in JSON.
pub const BACKUP_JSON: u32 = 20_314;

/// In BrokerHeartbeat: the `min.insync.replicas` in the broker's file.
pub const STATIC_MIN_ISR: u32 = 20_320;
