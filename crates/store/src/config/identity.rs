//! Workload identity: short-lived credentials for the pod's service account.
//!
//! EKS and AKS inject their settings as environment variables. These are read only if workload identity is
//! enabled and no property names the token file. No address of a metadata service is built in.

use super::properties::parse_url;
use super::{Properties, StoreConfigError, invalid};

pub(super) const ENABLED: &str = "storage.workload.identity";
pub(super) const ENDPOINT: &str = "storage.workload.identity.endpoint.url";
const TOKEN_FILE: &str = "storage.workload.identity.token.file";
const ROLE_ARN: &str = "storage.workload.identity.role.arn";
const CLIENT_ID: &str = "storage.workload.identity.client.id";
const TENANT_ID: &str = "storage.workload.identity.tenant.id";

/// Looks up an environment variable.
pub(crate) type Environment = fn(&str) -> Option<String>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WorkloadIdentity {
    pub(super) endpoint: Option<String>,
    token_file: Option<String>,
    role_arn: Option<String>,
    client_id: Option<String>,
    tenant_id: Option<String>,
}

#[derive(Debug)]
pub(crate) struct AwsIdentity {
    pub(crate) endpoint: String,
    pub(crate) token_file: String,
    /// Set for IRSA, unset for EKS Pod Identity.
    pub(crate) role_arn: Option<String>,
}

#[derive(Debug)]
pub(crate) struct AzureIdentity {
    pub(crate) endpoint: String,
    pub(crate) token_file: String,
    pub(crate) client_id: String,
    pub(crate) tenant_id: String,
}

impl WorkloadIdentity {
    pub(super) fn parse(properties: &mut Properties) -> Result<Option<Self>, StoreConfigError> {
        if properties.flag(ENABLED)? != Some(true) {
            return Ok(None);
        }
        Ok(Some(Self {
            endpoint: properties.url(ENDPOINT)?,
            token_file: properties.take(TOKEN_FILE),
            role_arn: properties.take(ROLE_ARN),
            client_id: properties.take(CLIENT_ID),
            tenant_id: properties.name(TENANT_ID)?,
        }))
    }

    /// Whether the settings come from environment variables, which a pod can lack after any restart.
    pub(crate) fn is_injected(&self) -> bool {
        self.token_file.is_none()
    }

    pub(crate) fn aws(
        &self,
        region: &str,
        environment: Environment,
    ) -> Result<AwsIdentity, StoreConfigError> {
        let get = |key, value, name| self.setting(key, value, name, environment);
        let role_arn = get(ROLE_ARN, &self.role_arn, "AWS_ROLE_ARN").ok();
        let (endpoint, token_variable) = if role_arn.is_some() {
            let region = self.pod_region(environment).unwrap_or_else(|| region.to_owned());
            let sts = self.endpoint.clone().unwrap_or_else(|| super::s3::aws_endpoint("sts", &region));
            (require_tls(sts)?, "AWS_WEB_IDENTITY_TOKEN_FILE")
        } else {
            let problem = "found neither IRSA nor EKS Pod Identity; \
                give the service account an IAM role and recreate the pod";
            let agent = get(ENDPOINT, &self.endpoint, "AWS_CONTAINER_CREDENTIALS_FULL_URI");
            (agent.map_err(|_| invalid(ENABLED, problem))?, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
        };

        let token_file = get(TOKEN_FILE, &self.token_file, token_variable)?;
        Ok(AwsIdentity { endpoint: parse_url(ENDPOINT, &endpoint)?, token_file, role_arn })
    }

    pub(crate) fn azure(&self, environment: Environment) -> Result<AzureIdentity, StoreConfigError> {
        let get = |key, value, name| self.setting(key, value, name, environment);
        Ok(AzureIdentity {
            client_id: get(CLIENT_ID, &self.client_id, "AZURE_CLIENT_ID")?,
            tenant_id: get(TENANT_ID, &self.tenant_id, "AZURE_TENANT_ID")?,
            token_file: get(TOKEN_FILE, &self.token_file, "AZURE_FEDERATED_TOKEN_FILE")?,
            endpoint: parse_url(
                ENDPOINT,
                &require_tls(get(ENDPOINT, &self.endpoint, "AZURE_AUTHORITY_HOST")?)?,
            )?,
        })
    }

    /// A private network often reaches only its own region's STS, while a backup's bucket is in another.
    fn pod_region(&self, environment: Environment) -> Option<String> {
        let region = self.is_injected().then_some("AWS_REGION").and_then(environment)?;
        let is_label = !region.is_empty() && region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        is_label.then_some(region)
    }

    fn setting(
        &self,
        key: &str,
        value: &Option<String>,
        variable: &str,
        environment: Environment,
    ) -> Result<String, StoreConfigError> {
        match (value, &self.token_file) {
            (Some(value), _) => Ok(value.clone()),
            (None, Some(_)) => Err(invalid(key, format!("is required with {TOKEN_FILE}"))),
            (None, None) => environment(variable).filter(|value| !value.is_empty()).ok_or_else(|| {
                let fix = "enable workload identity for the pod and recreate it";
                invalid(key, format!("and {variable} are both unset; {fix}"))
            }),
        }
    }
}

/// The service account's token must not cross a network in clear text.
fn require_tls(endpoint: String) -> Result<String, StoreConfigError> {
    let is_safe = |uri: hyper::Uri| {
        uri.scheme_str() == Some("https") || matches!(uri.host(), Some("127.0.0.1" | "[::1]" | "localhost"))
    };
    if endpoint.parse().is_ok_and(is_safe) {
        Ok(endpoint)
    } else {
        Err(invalid(ENDPOINT, "must be an https:// URL"))
    }
}

pub(crate) fn process_environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_token_is_sent_in_clear_text_only_to_loopback() {
        let urls = ["https://sts.example", "http://127.0.0.1:1", "http://sts.example"];
        assert_eq!(urls.map(|url| super::require_tls(url.into()).is_ok()), [true, true, false]);
    }
}
