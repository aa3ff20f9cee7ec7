//! `spec.listeners[].authentication`: client authentication.

use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The `type` that states that a listener has no authentication.
const NONE: &str = "none";

/// The value of a listener's `authentication`. `type: none` is no [`AuthenticationType`], so that no check
/// can mistake it for one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StatedAuthentication {
    /// `type: none`.
    Anonymous,
    /// Any other type.
    Required(Authentication),
}

/// Client authentication on a listener.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.type == 'oauth') == has(self.oauth)")
        .message("spec.listeners[].authentication.oauth is required for type oauth, and not allowed for other types"),
    validation = Rule::new("!has(self.trustSecret) || self.type in ['tls', 'oauth']")
        .message("spec.listeners[].authentication.trustSecret is only allowed for types tls and oauth"),
    validation = Rule::new("(self.type == 'sasl') == has(self.mechanisms)")
        .message("spec.listeners[].authentication.mechanisms is required for type sasl, and not allowed for other types"),
)]
pub struct Authentication {
    /// `scram-sha-512` or `scram-sha-256` for SASL/SCRAM passwords, `sasl` for passwords with the listed
    /// `mechanisms`, `tls` for mutual TLS (mTLS), or `oauth` for SASL/OAUTHBEARER tokens. `tls` requires
    /// `tls: true` on the listener. `none` states that clients connect without authentication.
    #[serde(rename = "type")]
    #[schemars(schema_with = "type_schema")]
    pub type_: AuthenticationType,

    /// SASL mechanisms, required for type `sasl`: one or more of `plain`, `scram-sha-256` and
    /// `scram-sha-512`. Every `KafkaUser` with a password can use each of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 3))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub mechanisms: Vec<SaslMechanism>,

    /// Name of a Secret with CA certificates in `ca.crt`. For type `tls`, they are trusted in addition to the
    /// clients CA. For type `oauth`, they replace the public CAs for verifying the identity provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub trust_secret: Option<String>,

    /// OAuth 2.0 or OIDC settings, required for type `oauth`. Set either `jwksUrl`, or `introspectionUrl` and
    /// `clientSecret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth: Option<OAuth>,
}

/// Identity provider and token validation settings.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.jwksUrl) != has(self.introspectionUrl) && has(self.introspectionUrl) == has(self.clientSecret)")
        .message("spec.listeners[].authentication.oauth: set either jwksUrl, or introspectionUrl with clientSecret"),
)]
pub struct OAuth {
    /// Required value of the token's `iss` claim.
    #[schemars(length(min = 1, max = 1024))]
    pub issuer: String,

    /// Required value in the token's `aud` claim.
    #[schemars(length(min = 1, max = 1024))]
    pub audience: String,

    /// Token claim that contains the user name. Default: `sub`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub user_claim: Option<String>,

    /// URL of the identity provider's signing keys (JWKS). Brokers use them to validate tokens locally.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(https?://|file:)\S+$"), length(max = 1024))]
    pub jwks_url: Option<String>,

    /// URL of the identity provider's token introspection endpoint (RFC 7662).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://\S+$"), length(max = 1024))]
    pub introspection_url: Option<String>,

    /// Name of a Secret with the `username` and `password` for the introspection endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub client_secret: Option<String>,
}

/// Authentication mechanism of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AuthenticationType {
    /// SASL/SCRAM-SHA-512. The principal is `User:NAME`.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// SASL/SCRAM-SHA-256. The principal is `User:NAME`.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// Mutual TLS with a certificate from the clients CA (Secret `CLUSTER-clients-ca`). The principal is its
    /// subject, `User:CN=NAME`.
    Tls,
    /// SASL/OAUTHBEARER. The principal is `User:NAME`.
    Oauth,
    /// The SASL mechanisms in `mechanisms`. The principal is `User:NAME`.
    Sasl,
}

/// A SASL mechanism that checks a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub enum SaslMechanism {
    /// SASL/SCRAM-SHA-512.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// SASL/SCRAM-SHA-256.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// SASL/PLAIN. Brokers check the password against the user's SCRAM credential.
    #[serde(rename = "plain")]
    Plain,
}

impl SaslMechanism {
    /// Kafka's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::Plain => "PLAIN",
        }
    }
}

impl Authentication {
    /// Kafka's names of the enabled SASL mechanisms, the strongest first.
    pub fn mechanism_names(&self) -> Vec<&'static str> {
        match self.type_ {
            AuthenticationType::ScramSha512 => vec![SaslMechanism::ScramSha512.as_str()],
            AuthenticationType::ScramSha256 => vec![SaslMechanism::ScramSha256.as_str()],
            AuthenticationType::Sasl => {
                let sorted: BTreeSet<_> = self.mechanisms.iter().copied().collect();
                sorted.into_iter().map(SaslMechanism::as_str).collect()
            }
            AuthenticationType::Oauth => vec!["OAUTHBEARER"],
            AuthenticationType::Tls => Vec::new(),
        }
    }
}

impl Serialize for StatedAuthentication {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Anonymous => json!({"type": NONE}).serialize(serializer),
            Self::Required(authentication) => authentication.serialize(serializer),
        }
    }
}

// An untagged enum would hide which field is invalid.
impl<'de> Deserialize<'de> for StatedAuthentication {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        if value.get("type").and_then(Value::as_str) == Some(NONE) {
            return Ok(Self::Anonymous);
        }
        Authentication::deserialize(value).map(Self::Required).map_err(D::Error::custom)
    }
}

/// Each [`AuthenticationType`], and `none`.
fn type_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "enum": ["scram-sha-512", "scram-sha-256", "tls", "oauth", "sasl", NONE]})
}
