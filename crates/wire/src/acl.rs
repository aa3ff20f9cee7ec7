//! The codes of ACLs in requests and metadata records (KIP-140, KIP-290).

/// In a filter, matches every resource type, pattern type, operation or permission type.
pub const ANY: i8 = 1;

/// Permission type: denies access.
pub const DENY: i8 = 2;
/// Permission type: allows access.
pub const ALLOW: i8 = 3;

/// Pattern type, only in a filter: every pattern that applies to a resource name.
pub const MATCH: i8 = 2;
/// Pattern type: one name, or all names for `*`.
pub const LITERAL: i8 = 3;
/// Pattern type: all names with a prefix.
pub const PREFIXED: i8 = 4;

/// Resource type: a topic.
pub const TOPIC: i8 = 2;
/// Resource type: a group of any protocol.
pub const GROUP: i8 = 3;
/// Resource type: the cluster.
pub const CLUSTER: i8 = 4;
/// Resource type: a transactional ID.
pub const TRANSACTIONAL_ID: i8 = 5;
/// Resource type: a delegation token.
pub const DELEGATION_TOKEN: i8 = 6;
/// Resource type: a user, as the owner of delegation tokens.
pub const USER: i8 = 7;

/// Operation: every operation.
pub const ALL: i8 = 2;
/// Operation: consume.
pub const READ: i8 = 3;
/// Operation: produce.
pub const WRITE: i8 = 4;
/// Operation: create the resource.
pub const CREATE: i8 = 5;
/// Operation: delete the resource.
pub const DELETE: i8 = 6;
/// Operation: modify the resource.
pub const ALTER: i8 = 7;
/// Operation: read the resource's metadata.
pub const DESCRIBE: i8 = 8;
/// Operation: send inter-broker requests.
pub const CLUSTER_ACTION: i8 = 9;
/// Operation: read the resource's configuration.
pub const DESCRIBE_CONFIGS: i8 = 10;
/// Operation: change the resource's configuration.
pub const ALTER_CONFIGS: i8 = 11;
/// Operation: produce with a producer ID.
pub const IDEMPOTENT_WRITE: i8 = 12;
/// Operation: create delegation tokens for a user.
pub const CREATE_TOKENS: i8 = 13;
/// Operation: list a user's delegation tokens.
pub const DESCRIBE_TOKENS: i8 = 14;
/// Operation: take part in two-phase commits.
pub const TWO_PHASE_COMMIT: i8 = 15;

/// The operations that an ACL can have, with their names in `kafka-acls --operation` and in a `KafkaUser`.
pub const OPERATIONS: [(i8, &str); 14] = [
    (ALL, "All"),
    (READ, "Read"),
    (WRITE, "Write"),
    (CREATE, "Create"),
    (DELETE, "Delete"),
    (ALTER, "Alter"),
    (DESCRIBE, "Describe"),
    (CLUSTER_ACTION, "ClusterAction"),
    (DESCRIBE_CONFIGS, "DescribeConfigs"),
    (ALTER_CONFIGS, "AlterConfigs"),
    (IDEMPOTENT_WRITE, "IdempotentWrite"),
    (CREATE_TOKENS, "CreateTokens"),
    (DESCRIBE_TOKENS, "DescribeTokens"),
    (TWO_PHASE_COMMIT, "TwoPhaseCommit"),
];

/// The name that [`OPERATIONS`] gives to a code.
#[must_use]
pub fn operation_name(operation: i8) -> Option<&'static str> {
    OPERATIONS.into_iter().find(|(code, _)| *code == operation).map(|(_, name)| name)
}
