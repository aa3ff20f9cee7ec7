//! `KafkaUser`: a user's credentials, ACLs and quotas. Field names follow Strimzi's v1 API.

use super::{pods::Metadata, tenant::NAMESPACE};
use crate::names;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema, ResourceExt};
use ottla_wire::acl;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Annotation of an exported `KafkaUser` or `KafkaTenant`: the time of the export. Such a resource does not
/// restore access that was revoked before the restore point.
pub const EXPORTED_AT: &str = "ottla.dev/exported-at";

/// The only valid resource name for ACLs of type `cluster`.
const CLUSTER: &str = "kafka-cluster";

/// Desired credentials, ACLs and quotas of the user.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ottla.dev",
    version = "v1alpha1",
    kind = "KafkaUser",
    namespaced,
    shortname = "ku",
    category = "ottla",
    status = "KafkaUserStatus",
    derive = "PartialEq",
    doc = "A user of a KafkaCluster.",
    selectable = ".spec.cluster",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "User", type_ = "string", json_path = ".status.username"),
    printcolumn(name = "Authentication", type_ = "string", json_path = ".spec.authentication.type"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.secret", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("!has(self.spec.authentication) || self.spec.authentication.type != 'tls' || (has(self.spec.userName) ? self.spec.userName : self.metadata.name).size() <= 64")
        .message("metadata.name: a certificate's common name can have at most 64 characters; set a shorter spec.userName"),
)]
#[x_kube(
    validation = Rule::new("has(self.userName) == has(oldSelf.userName) && (!has(self.userName) || self.userName == oldSelf.userName)")
        .message("spec.userName cannot be changed; create another KafkaUser"),
    validation = Rule::new("has(self.clusterNamespace) == has(oldSelf.clusterNamespace) && (!has(self.clusterNamespace) || self.clusterNamespace == oldSelf.clusterNamespace)")
        .message("spec.clusterNamespace cannot be changed"),
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaUserSpec {
    /// Name of the KafkaCluster. Cannot be changed.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("spec.cluster cannot be changed"))]
    pub cluster: String,

    /// Namespace of the KafkaCluster. Another namespace must grant access with a KafkaTenant. Cannot be
    /// changed. Default: this resource's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = NAMESPACE), length(max = 63))]
    pub cluster_namespace: Option<String>,

    /// User name in Kafka. Cannot be changed. Default: `metadata.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-zA-Z0-9._@-]+$"), length(min = 1, max = 253))]
    pub user_name: Option<String>,

    /// Credentials of the user. The operator stores them in a Secret with the name of this resource. If
    /// unset, it creates no Secret and manages only ACLs and quotas, for example for an OAuth user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<Authentication>,

    /// ACLs of the user. They need `spec.authorization` in the KafkaCluster: without it, a new user with ACLs
    /// gets no credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorization: Option<Authorization>,

    /// Client quotas of the user, per broker. For an unset quota, the cluster's default applies.
    #[serde(default, skip_serializing_if = "Quotas::is_empty")]
    pub quotas: Quotas,

    /// Customizes the objects that the operator creates for the user.
    #[serde(default, skip_serializing_if = "Template::is_empty")]
    pub template: Template,
}

/// Credentials of a user.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.password) || self.type in ['scram-sha-512', 'scram-sha-256']")
        .message("spec.authentication.password is only allowed for types scram-sha-512 and scram-sha-256"),
    validation = Rule::new("self.type == 'tls' || !(has(self.validityDays) || has(self.renewalDays))")
        .message("spec.authentication.validityDays and renewalDays are only allowed for type tls"),
    validation = Rule::new("has(self.validityDays) == has(self.renewalDays) && (!has(self.validityDays) || self.renewalDays < self.validityDays)")
        .message("spec.authentication: validityDays and renewalDays must be set together, and renewalDays must be less than validityDays"),
)]
pub struct Authentication {
    /// `scram-sha-512` or `scram-sha-256` for a password, `tls` for a client certificate that the operator
    /// issues (mutual TLS), or `tls-external` for a certificate with the subject `CN=NAME` that you issue.
    #[serde(rename = "type")]
    pub type_: AuthenticationType,

    /// Your own password, for the SCRAM types. Default: the operator generates a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Password>,

    /// Validity of the certificate in days, for type `tls`. Set it together with `renewalDays`. Default:
    /// `365`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 2, max = 3650))]
    pub validity_days: Option<i32>,

    /// Number of days before expiry at which the certificate is renewed. Must be less than `validityDays`.
    /// Default: `30`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3649))]
    pub renewal_days: Option<i32>,
}

/// Authentication mechanism of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AuthenticationType {
    /// Password, hashed with SHA-512.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// Password, hashed with SHA-256.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// Certificate issued by the operator.
    Tls,
    /// Certificate issued externally, with the subject `CN=NAME`.
    TlsExternal,
}

/// A user-provided password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Password {
    /// Source of the password.
    pub value_from: PasswordSource,
}

/// Source of a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PasswordSource {
    /// A key of a Secret in the same namespace.
    pub secret_key_ref: SecretKey,
}

/// A key of a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretKey {
    /// Secret name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key that contains the password.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// ACLs of a user.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Authorization {
    /// Authorizer type. `simple` means Kafka ACLs.
    #[serde(rename = "type")]
    pub type_: AuthorizationType,
    /// ACL rules. Each rule creates one Kafka ACL per operation.
    #[schemars(length(max = 500))]
    pub acls: Vec<AclRule>,
}

/// Authorizer type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuthorizationType {
    /// Kafka's StandardAuthorizer.
    Simple,
}

/// A rule that allows or denies operations on a resource.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AclRule {
    /// `allow` or `deny`. A `deny` rule takes precedence. Default: `allow`.
    #[serde(rename = "type", default)]
    pub type_: Permission,
    /// Resource that the rule applies to.
    pub resource: AclResource,
    /// Client IP address that the rule applies to. Default: `*`, which matches all hosts.
    #[serde(default = "any")]
    #[schemars(regex(pattern = r"^[^\s]+$"), length(min = 1, max = 64))]
    pub host: String,
    /// Operations to allow or deny.
    #[schemars(length(min = 1, max = 16))]
    pub operations: Vec<Operation>,
}

fn any() -> String {
    "*".to_owned()
}

/// Allowed or denied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub enum Permission {
    #[default]
    Allow,
    Deny,
}

impl Permission {
    /// The code in Kafka's protocol.
    pub fn code(self) -> i8 {
        match self {
            Self::Allow => acl::ALLOW,
            Self::Deny => acl::DENY,
        }
    }
}

/// Resource of an ACL rule.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.type == 'cluster' ? !has(self.name) || self.name == 'kafka-cluster' : has(self.name)")
        .message("spec.authorization.acls[].resource.name is required, except for type cluster, where it must be omitted or kafka-cluster"),
)]
pub struct AclResource {
    /// Resource type.
    #[serde(rename = "type")]
    pub type_: ResourceType,
    /// Resource name or prefix. The literal name `*` matches all resources. Required except for type
    /// `cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub name: Option<String>,
    /// `literal` matches the exact name. `prefix` matches all names that start with `name`. Default:
    /// `literal`.
    #[serde(default)]
    pub pattern_type: PatternType,
}

impl AclResource {
    /// The resource name in Kafka's ACL.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(CLUSTER)
    }
}

/// Resource type of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub enum ResourceType {
    Topic,
    Group,
    Cluster,
    TransactionalId,
}

impl ResourceType {
    /// The code in Kafka's protocol.
    pub fn code(self) -> i8 {
        match self {
            Self::Topic => acl::TOPIC,
            Self::Group => acl::GROUP,
            Self::Cluster => acl::CLUSTER,
            Self::TransactionalId => acl::TRANSACTIONAL_ID,
        }
    }
}

/// How an ACL matches resource names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PatternType {
    /// Matches the exact name.
    #[default]
    Literal,
    /// Matches all names with this prefix.
    Prefix,
}

impl PatternType {
    /// The code in Kafka's protocol.
    pub fn code(self) -> i8 {
        match self {
            Self::Literal => acl::LITERAL,
            Self::Prefix => acl::PREFIXED,
        }
    }
}

/// A Kafka ACL operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub enum Operation {
    All,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
}

impl Operation {
    /// The code in Kafka's protocol.
    pub fn code(self) -> i8 {
        match self {
            Self::All => acl::ALL,
            Self::Read => acl::READ,
            Self::Write => acl::WRITE,
            Self::Create => acl::CREATE,
            Self::Delete => acl::DELETE,
            Self::Alter => acl::ALTER,
            Self::Describe => acl::DESCRIBE,
            Self::ClusterAction => acl::CLUSTER_ACTION,
            Self::DescribeConfigs => acl::DESCRIBE_CONFIGS,
            Self::AlterConfigs => acl::ALTER_CONFIGS,
            Self::IdempotentWrite => acl::IDEMPOTENT_WRITE,
        }
    }
}

/// Client quotas of a user, per broker. For an unset quota, the cluster's default applies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Quotas {
    /// Maximum produce rate, in bytes per second per broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub producer_byte_rate: Option<i64>,
    /// Maximum fetch rate, in bytes per second per broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub consumer_byte_rate: Option<i64>,
    /// Maximum request handling time per broker, as a percentage of one thread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub request_percentage: Option<f64>,
    /// Maximum number of partitions created or deleted per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub controller_mutation_rate: Option<f64>,
}

impl Quotas {
    /// Whether no quota is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Customizes the objects created for a user.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Template {
    /// Customizes the user's Secret.
    #[serde(default, skip_serializing_if = "SecretTemplate::is_empty")]
    pub secret: SecretTemplate,
}

impl Template {
    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        self.secret.is_empty()
    }
}

/// Customizes a user's Secret.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SecretTemplate {
    /// Labels and annotations for the Secret.
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    pub metadata: Metadata,
}

impl SecretTemplate {
    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        self.metadata.is_empty()
    }
}

/// Observed state of the user.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("default" = crate::conditions::initial_status()))]
pub struct KafkaUserStatus {
    /// The `metadata.generation` that this status describes, or -1 until the operator has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// The conditions `Ready`, `Progressing` and `Degraded`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,

    /// Kafka principal without the `User:` prefix: `ada` for SASL, `CN=ada` for mutual TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,

    /// Name of the Secret with the user's credentials and connection settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,

    /// Expiry time of the user's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_not_after: Option<String>,

    /// For a tenant's user: certificates with its name that start before this time are revoked, and stay
    /// revoked after a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificates_revoked_before: Option<String>,

    /// ACLs, passwords and quotas that the operator has created for this resource. It deletes them when they
    /// are removed from the spec.
    #[serde(default, skip_serializing_if = "ManagedEntries::is_empty")]
    pub made: ManagedEntries,

    /// ACLs of this user that were created outside this resource. They are in effect, and the operator does
    /// not change them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_acls: Vec<String>,
}

/// ACLs, passwords and quotas that the operator has created for a user.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedEntries {
    /// ACLs, each as permission, operation, resource type, pattern type, host and resource name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acls: Vec<String>,
    /// SCRAM mechanisms for which the user has a password.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passwords: Vec<AuthenticationType>,
    /// Kafka names of the quotas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<String>,
}

impl ManagedEntries {
    /// Whether the operator has created nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl KafkaUser {
    /// Whether its cluster is in another namespace.
    pub fn belongs_to_tenant(&self) -> bool {
        self.spec.cluster_namespace.is_some() && self.spec.cluster_namespace != self.metadata.namespace
    }

    /// A name that is unique within the cluster: `NAMESPACE/NAME` for a tenant's user, otherwise `NAME`.
    pub fn qualified_name(&self) -> String {
        let namespace = self.metadata.namespace.as_deref().filter(|_| self.belongs_to_tenant());
        names::qualify(namespace, &self.name_any())
    }

    /// The common name (CN) of the user's certificate.
    pub fn common_name(&self) -> String {
        self.spec.user_name.clone().unwrap_or_else(|| self.name_any())
    }

    /// The Kafka principal without the `User:` prefix.
    pub fn username(&self) -> String {
        use AuthenticationType as A;
        let name = self.common_name();
        match self.spec.authentication.as_ref().map(|auth| auth.type_) {
            Some(A::Tls | A::TlsExternal) => format!("CN={name}"),
            Some(A::ScramSha512 | A::ScramSha256) | None => name,
        }
    }
}
