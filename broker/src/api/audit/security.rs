//! Audit lines for changes to ACLs, SCRAM credentials and delegation tokens.

use ottla_security::{AuthMethod, Operation, ResourceType};
use ottla_wire::Str;
use ottla_wire::messages::{
    AlterUserScramCredentialsRequest, CreateAclsRequest, CreateDelegationTokenRequest, DeleteAclsRequest,
    ExpireDelegationTokenRequest, RenewDelegationTokenRequest,
};

use super::{AuditWriter, Audited, Results};

/// A part of an ACL filter that matches everything.
const ANY: &str = "ANY";

impl Audited for CreateAclsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        for (index, acl) in self.creations.iter().enumerate() {
            let code = response.results.get(index).map(|result| result.error_code);
            let kind = pattern_kind(acl.resource_type, acl.resource_pattern_type);
            let details = acl_entry(acl.permission_type, acl.operation, &acl.principal, &acl.host);
            log.change(&kind, &acl.resource_name, details, code);
        }
    }
}

impl Audited for DeleteAclsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        for acl in response.filter_results.iter().flat_map(|result| &result.matching_acls) {
            let kind = pattern_kind(acl.resource_type, acl.pattern_type);
            let details = acl_entry(acl.permission_type, acl.operation, &acl.principal, &acl.host);
            log.change(&kind, &acl.resource_name, details, Some(acl.error_code));
        }

        // A filter that failed has no matching ACLs, so the filter itself is logged.
        for (index, filter) in self.filters.iter().enumerate() {
            let code = response.filter_results.get(index).map(|result| result.error_code);
            if code == Some(0) {
                continue;
            }

            let kind = pattern_kind(filter.resource_type_filter, filter.pattern_type_filter);
            let principal = filter.principal_filter.as_deref().unwrap_or(ANY);
            let host = filter.host_filter.as_deref().unwrap_or(ANY);
            let details = acl_entry(filter.permission_type, filter.operation, principal, host);
            log.change(&kind, filter.resource_name_filter.as_deref().unwrap_or(ANY), details, code);
        }
    }
}

impl Audited for AlterUserScramCredentialsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let results = Results::new(response.results.iter().map(|result| (&result.user, result.error_code)));

        let deletions = self.deletions.iter().map(|change| ("delete", &change.name, change.mechanism));
        let upsertions = self.upsertions.iter().map(|change| ("set", &change.name, change.mechanism));
        for (action, user, mechanism) in deletions.chain(upsertions) {
            let mechanism = match mechanism {
                1 => "SCRAM-SHA-256",
                2 => "SCRAM-SHA-512",
                _ => "UNKNOWN",
            };
            log.change("User", user, format_args!("{action} {mechanism}"), results.of(&user));
        }
    }
}

impl Audited for CreateDelegationTokenRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let details = match self.owner_principal_name.as_deref().filter(|name| !name.is_empty()) {
            Some(name) => {
                format!("owner={}:{name}", self.owner_principal_type.as_deref().unwrap_or_default())
            }
            None => format!("owner={}", log.context.principal),
        };
        log.change("DelegationToken", &response.token_id, details, Some(response.error_code));
    }
}

impl Audited for RenewDelegationTokenRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let id = token_id(log, &self.hmac).unwrap_or_default();
        let details = format!("period_ms={}", self.renew_period_ms);
        log.change("DelegationToken", id, details, Some(response.error_code));
    }
}

impl Audited for ExpireDelegationTokenRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let id = token_id(log, &self.hmac).unwrap_or_default();
        let details = format!("period_ms={}", self.expiry_time_period_ms);
        log.change("DelegationToken", id, details, Some(response.error_code));
    }
}

/// Requests identify a token by its HMAC, which is its password. The search tries every token, so it is only
/// done for clients that may send token requests.
fn token_id(log: &AuditWriter<'_>, hmac: &[u8]) -> Option<Str> {
    let tokens = log.node.access.tokens.as_ref().filter(|_| log.context.auth_method == AuthMethod::Direct)?;
    tokens.find(&log.image.security, hmac).map(|token| token.token_id.clone())
}

/// Formats the start of a resource pattern, such as `Topic:PREFIXED`.
fn pattern_kind(resource_type: i8, pattern_type: i8) -> String {
    let pattern = match pattern_type {
        2 => "MATCH",
        3 => "LITERAL",
        4 => "PREFIXED",
        other => any_or_unknown(other),
    };
    match ResourceType::from_code(resource_type) {
        Some(kind) => format!("{kind}:{pattern}"),
        None => format!("{}:{pattern}", any_or_unknown(resource_type)),
    }
}

fn acl_entry(permission: i8, operation: i8, principal: &str, host: &str) -> String {
    let permission = match permission {
        2 => "DENY",
        3 => "ALLOW",
        other => any_or_unknown(other),
    };
    let operation = Operation::from_code(operation)
        .map_or_else(|| any_or_unknown(operation).to_owned(), |known| known.to_string());
    format!("{permission} {operation} for {principal} from {host}")
}

fn any_or_unknown(code: i8) -> &'static str {
    if code == 1 { ANY } else { "UNKNOWN" }
}
