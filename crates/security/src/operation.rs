//! Kafka's ACL operations and resource types (KIP-11).

use std::fmt;

use ottla_wire::acl;

/// An operation on a resource. The discriminants are Kafka's `AclOperation` codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum Operation {
    /// Matches every operation. Only used in ACLs.
    All = acl::ALL,
    /// Consume.
    Read = acl::READ,
    /// Produce.
    Write = acl::WRITE,
    /// Create.
    Create = acl::CREATE,
    /// Delete.
    Delete = acl::DELETE,
    /// Modify the resource, for example by adding partitions.
    Alter = acl::ALTER,
    /// Read the resource's metadata.
    Describe = acl::DESCRIBE,
    /// Send inter-broker requests.
    ClusterAction = acl::CLUSTER_ACTION,
    /// Read the resource's configuration.
    DescribeConfigs = acl::DESCRIBE_CONFIGS,
    /// Change the resource's configuration.
    AlterConfigs = acl::ALTER_CONFIGS,
    /// Produce with a producer id.
    IdempotentWrite = acl::IDEMPOTENT_WRITE,
    /// Create delegation tokens for a user.
    CreateTokens = acl::CREATE_TOKENS,
    /// List a user's delegation tokens.
    DescribeTokens = acl::DESCRIBE_TOKENS,
    /// Take part in two-phase commits.
    TwoPhaseCommit = acl::TWO_PHASE_COMMIT,
}

impl Operation {
    const VALUES: [Self; 14] = [
        Self::All,
        Self::Read,
        Self::Write,
        Self::Create,
        Self::Delete,
        Self::Alter,
        Self::Describe,
        Self::ClusterAction,
        Self::DescribeConfigs,
        Self::AlterConfigs,
        Self::IdempotentWrite,
        Self::CreateTokens,
        Self::DescribeTokens,
        Self::TwoPhaseCommit,
    ];

    /// The operation with this code.
    pub fn from_code(code: i8) -> Option<Self> {
        Self::VALUES.into_iter().find(|operation| *operation as i8 == code)
    }
}

/// The name in Kafka's logs.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::All => "ALL",
            Self::Read => "READ",
            Self::Write => "WRITE",
            Self::Create => "CREATE",
            Self::Delete => "DELETE",
            Self::Alter => "ALTER",
            Self::Describe => "DESCRIBE",
            Self::ClusterAction => "CLUSTER_ACTION",
            Self::DescribeConfigs => "DESCRIBE_CONFIGS",
            Self::AlterConfigs => "ALTER_CONFIGS",
            Self::IdempotentWrite => "IDEMPOTENT_WRITE",
            Self::CreateTokens => "CREATE_TOKENS",
            Self::DescribeTokens => "DESCRIBE_TOKENS",
            Self::TwoPhaseCommit => "TWO_PHASE_COMMIT",
        })
    }
}

/// A resource that ACLs apply to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A topic, by name.
    Topic(&'a str),
    /// A group, by id.
    Group(&'a str),
    /// The cluster.
    Cluster,
    /// A transactional id.
    TransactionalId(&'a str),
    /// A delegation token, by its id.
    DelegationToken(&'a str),
    /// A principal as the owner of tokens: `User:ada`.
    User(&'a str),
}

impl<'a> Resource<'a> {
    /// The resource's type.
    pub fn kind(self) -> ResourceType {
        match self {
            Self::Topic(_) => ResourceType::Topic,
            Self::Group(_) => ResourceType::Group,
            Self::Cluster => ResourceType::Cluster,
            Self::TransactionalId(_) => ResourceType::TransactionalId,
            Self::DelegationToken(_) => ResourceType::DelegationToken,
            Self::User(_) => ResourceType::User,
        }
    }

    /// The resource name that ACLs match against.
    pub fn name(self) -> &'a str {
        match self {
            Self::Topic(name)
            | Self::Group(name)
            | Self::TransactionalId(name)
            | Self::DelegationToken(name)
            | Self::User(name) => name,
            Self::Cluster => CLUSTER,
        }
    }
}

/// The only resource of type [`ResourceType::Cluster`].
pub const CLUSTER: &str = "kafka-cluster";

/// The type of a resource. The discriminants are Kafka's `ResourceType` codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum ResourceType {
    /// Topics.
    Topic = acl::TOPIC,
    /// Groups of any protocol.
    Group = acl::GROUP,
    /// The cluster.
    Cluster = acl::CLUSTER,
    /// Transactional ids.
    TransactionalId = acl::TRANSACTIONAL_ID,
    /// Delegation tokens.
    DelegationToken = acl::DELEGATION_TOKEN,
    /// Users, as the owners of delegation tokens that other principals create or describe.
    User = acl::USER,
}

impl ResourceType {
    const VALUES: [Self; 6] =
        [Self::Topic, Self::Group, Self::Cluster, Self::TransactionalId, Self::DelegationToken, Self::User];

    /// The type with this code.
    pub fn from_code(code: i8) -> Option<Self> {
        Self::VALUES.into_iter().find(|kind| *kind as i8 == code)
    }

    /// Name of Kafka's constant.
    pub fn constant(self) -> &'static str {
        match self {
            Self::Topic => "TOPIC",
            Self::Group => "GROUP",
            Self::Cluster => "CLUSTER",
            Self::TransactionalId => "TRANSACTIONAL_ID",
            Self::DelegationToken => "DELEGATION_TOKEN",
            Self::User => "USER",
        }
    }
}

/// The name in Kafka's authorizer log.
impl fmt::Display for ResourceType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Topic => "Topic",
            Self::Group => "Group",
            Self::Cluster => "Cluster",
            Self::TransactionalId => "TransactionalId",
            Self::DelegationToken => "DelegationToken",
            Self::User => "User",
        })
    }
}
