//! `spec.listeners[].authentication`: how clients say who they are.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How clients say who they are.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.type == 'oauth') == has(self.oauth)")
        .message("spec.listeners[].authentication.oauth belongs to type oauth, which needs it"),
    validation = Rule::new("!has(self.trustSecret) || self.type in ['tls', 'oauth']")
        .message("spec.listeners[].authentication.trustSecret belongs to types tls and oauth"),
)]
pub struct Authentication {
    /// By what.
    #[serde(rename = "type")]
    pub type_: AuthenticationType,

    /// A Secret with authorities in `ca.crt`. With `tls` they sign clients, beside the cluster's own. With
    /// `oauth` they sign the identity provider, in place of the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub trust_secret: Option<String>,

    /// The identity provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth: Option<OAuth>,
}

/// An identity provider, and which of its tokens count.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.jwksUrl) != has(self.introspectionUrl) && has(self.introspectionUrl) == has(self.clientSecret)")
        .message("spec.listeners[].authentication.oauth: set either jwksUrl, or introspectionUrl with clientSecret"),
)]
pub struct OAuth {
    /// What tokens must have in `iss`.
    #[schemars(length(min = 1, max = 1024))]
    pub issuer: String,

    /// What tokens must have in `aud`.
    #[schemars(length(min = 1, max = 1024))]
    pub audience: String,

    /// The claim that names the user; `sub` when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub user_claim: Option<String>,

    /// Where the provider publishes the keys that it signs tokens with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(https?://|file:)\S+$"), length(max = 1024))]
    pub jwks_url: Option<String>,

    /// Where the provider is asked about each token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://\S+$"), length(max = 1024))]
    pub introspection_url: Option<String>,

    /// A Secret with the `username` and `password` by which brokers ask there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub client_secret: Option<String>,
}

/// By what clients say who they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AuthenticationType {
    /// A name and a password. The user is `User:NAME`.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// The same, for clients that know no SHA-512.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// A certificate that the cluster's authority for clients has signed (Secret `CLUSTER-clients-ca`). The
    /// user is its subject, `User:CN=NAME`.
    Tls,
    /// A token of an identity provider. The user is `User:NAME`.
    Oauth,
}

impl AuthenticationType {
    /// Kafka's name of the SASL mechanism, where it is one.
    pub fn mechanism(self) -> Option<&'static str> {
        match self {
            Self::ScramSha512 => Some("SCRAM-SHA-512"),
            Self::ScramSha256 => Some("SCRAM-SHA-256"),
            Self::Oauth => Some("OAUTHBEARER"),
            Self::Tls => None,
        }
    }
}
