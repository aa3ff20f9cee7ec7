//! Batched admin requests for ACLs, SCRAM credentials, quotas and delegation tokens (KIP-140, KIP-546,
//! KIP-554, KIP-48). Each change in a batch succeeds or fails independently.

use super::{admin::Admin, error::KafkaError};
use bytes::Bytes;
use ottla_client::CallError;
use ottla_wire::{
    ErrorCode, Str,
    messages::{
        AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest,
        DescribeAclsRequest, DescribeDelegationTokenRequest, DescribeUserScramCredentialsRequest,
        ExpireDelegationTokenRequest,
        alter_client_quotas_request::{EntityData, EntryData, OpData},
        alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
        alter_user_scram_credentials_response::AlterUserScramCredentialsResult,
        create_acls_request::AclCreation,
        delete_acls_request::DeleteAclsFilter,
        describe_delegation_token_request::DescribeDelegationTokenOwner,
        describe_user_scram_credentials_request::UserName,
    },
    records::metadata::AccessControlEntryRecord,
};
use std::collections::{BTreeMap, BTreeSet};

/// An ACL without its principal. The numbers are Kafka's protocol codes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclEntry {
    /// `AclPermissionType`.
    pub permission: i8,
    /// `AclOperation`.
    pub operation: i8,
    /// `ResourceType`.
    pub resource_type: i8,
    /// `PatternType`.
    pub pattern_type: i8,
    /// Address of the client, or `*`.
    pub host: String,
    /// Name of the resource.
    pub name: String,
}

/// A principal, such as `User:ada`, and one of its ACLs.
pub type Acl<'a> = (&'a str, &'a AclEntry);

/// A salted SCRAM password.
#[derive(Clone, PartialEq, Eq)]
pub struct SaltedPassword {
    /// The salt.
    pub salt: Vec<u8>,
    /// The number of hash iterations.
    pub iterations: i32,
    /// The salted hash. It is as sensitive as the password itself.
    pub password: Vec<u8>,
}

/// A delegation token. It does not implement `Debug`, because it contains the token's secret.
pub struct DelegationToken {
    /// The user that the token authenticates as.
    pub owner: String,
    hmac: Bytes,
}

/// A user name and a `ScramMechanism` code.
pub type Credential<'a> = (&'a str, i8);

/// A quota's key and new value. `None` removes the quota.
pub type QuotaChange = (String, Option<f64>);

/// The result of each change, in request order.
pub type ChangeResults = Vec<Result<(), KafkaError>>;

impl AclEntry {
    /// Converts a metadata record.
    pub fn of(record: &AccessControlEntryRecord) -> Self {
        Self {
            permission: record.permission_type,
            operation: record.operation,
            resource_type: record.resource_type,
            pattern_type: record.pattern_type,
            host: record.host.to_string(),
            name: record.resource_name.to_string(),
        }
    }
}

impl Admin {
    /// Creates ACLs. Succeeds for ACLs that already exist.
    ///
    /// # Errors
    /// The request failed. Some ACLs may still have been created.
    pub async fn create_acls(&self, acls: &[Acl<'_>]) -> Result<ChangeResults, KafkaError> {
        let creation = |(principal, entry): &Acl<'_>| AclCreation {
            resource_type: entry.resource_type,
            resource_name: entry.name.as_str().into(),
            resource_pattern_type: entry.pattern_type,
            principal: (*principal).into(),
            host: entry.host.as_str().into(),
            operation: entry.operation,
            permission_type: entry.permission,
            ..AclCreation::default()
        };
        let creations = acls.iter().map(creation).collect();

        let response =
            self.send_mutation(&CreateAclsRequest { creations, ..CreateAclsRequest::default() }).await?;
        let results = response.results.iter();
        collect_results(
            acls.len(),
            results.map(|result| KafkaError::check(result.error_code, result.error_message.as_ref())),
        )
    }

    /// Deletes the ACLs that match exactly. Succeeds for ACLs that do not exist.
    ///
    /// # Errors
    /// The request failed. Some ACLs may still have been deleted.
    pub async fn delete_acls(&self, acls: &[Acl<'_>]) -> Result<ChangeResults, KafkaError> {
        let filter = |(principal, entry): &Acl<'_>| DeleteAclsFilter {
            resource_type_filter: entry.resource_type,
            resource_name_filter: Some(entry.name.as_str().into()),
            pattern_type_filter: entry.pattern_type,
            principal_filter: Some((*principal).into()),
            host_filter: Some(entry.host.as_str().into()),
            operation: entry.operation,
            permission_type: entry.permission,
            ..DeleteAclsFilter::default()
        };
        let filters = acls.iter().map(filter).collect();

        let response =
            self.send_mutation(&DeleteAclsRequest { filters, ..DeleteAclsRequest::default() }).await?;
        let results = response.filter_results.iter().map(|result| {
            KafkaError::check(result.error_code, result.error_message.as_ref())?;
            let mut deleted = result.matching_acls.iter();
            deleted.try_for_each(|acl| KafkaError::check(acl.error_code, acl.error_message.as_ref()))
        });
        collect_results(acls.len(), results)
    }

    /// Sets SCRAM credentials. Each user may appear only once.
    ///
    /// # Errors
    /// The request failed. Some credentials may still have been set.
    pub async fn set_passwords(
        &self,
        credentials: &[(Credential<'_>, &SaltedPassword)],
    ) -> Result<ChangeResults, KafkaError> {
        let upsertion =
            |((user, mechanism), salted): &(Credential<'_>, &SaltedPassword)| ScramCredentialUpsertion {
                name: (*user).into(),
                mechanism: *mechanism,
                iterations: salted.iterations,
                salt: Bytes::copy_from_slice(&salted.salt),
                salted_password: Bytes::copy_from_slice(&salted.password),
                ..ScramCredentialUpsertion::default()
            };
        let request = AlterUserScramCredentialsRequest {
            upsertions: credentials.iter().map(upsertion).collect(),
            ..AlterUserScramCredentialsRequest::default()
        };

        let results = by_user(self.send_mutation(&request).await?.results);
        credentials.iter().map(|((user, _), _)| outcome(&results, user)).collect()
    }

    /// Deletes SCRAM credentials, ignoring missing ones. Each user may appear only once.
    ///
    /// # Errors
    /// The request failed. Some credentials may still have been deleted.
    pub async fn remove_passwords(&self, removed: &[Credential<'_>]) -> Result<ChangeResults, KafkaError> {
        let deletion = |(user, mechanism): &Credential<'_>| ScramCredentialDeletion {
            name: (*user).into(),
            mechanism: *mechanism,
            ..ScramCredentialDeletion::default()
        };
        let request = AlterUserScramCredentialsRequest {
            deletions: removed.iter().map(deletion).collect(),
            ..AlterUserScramCredentialsRequest::default()
        };

        let results = by_user(self.send_mutation(&request).await?.results);
        let is_gone = |error: &KafkaError| error.code() == Some(ErrorCode::ResourceNotFound);
        let outcome = |(user, _): &Credential<'_>| match outcome(&results, user)? {
            Err(error) if is_gone(&error) => Ok(Ok(())),
            result => Ok(result),
        };
        removed.iter().map(outcome).collect()
    }

    /// Changes the users' per-broker quotas. Each user may appear only once.
    ///
    /// # Errors
    /// The request failed. Some quotas may still have been changed.
    pub async fn alter_quotas(
        &self,
        changes: &[(&str, &[QuotaChange])],
    ) -> Result<ChangeResults, KafkaError> {
        let entry = |(user, changes): &(&str, &[QuotaChange])| {
            let user = EntityData {
                entity_type: Str::from_static("user"),
                entity_name: Some((*user).into()),
                ..EntityData::default()
            };
            let change = |(key, value): &QuotaChange| OpData {
                key: key.as_str().into(),
                value: value.unwrap_or_default(),
                remove: value.is_none(),
                ..OpData::default()
            };
            EntryData {
                entity: vec![user],
                ops: changes.iter().map(change).collect(),
                ..EntryData::default()
            }
        };
        let entries = changes.iter().map(entry).collect();
        let request = AlterClientQuotasRequest { entries, ..AlterClientQuotasRequest::default() };

        let response = self.send_mutation(&request).await?;
        let results = response.entries.iter();
        collect_results(
            changes.len(),
            results.map(|result| KafkaError::check(result.error_code, result.error_message.as_ref())),
        )
    }

    /// The delegation tokens that these users own.
    ///
    /// # Errors
    /// The broker does not respond, or has no delegation tokens enabled.
    pub async fn delegation_tokens(
        &self,
        users: &BTreeSet<String>,
    ) -> Result<Vec<DelegationToken>, KafkaError> {
        let owner = |user: &String| DescribeDelegationTokenOwner {
            principal_type: Str::from_static("User"),
            principal_name: user.as_str().into(),
            ..DescribeDelegationTokenOwner::default()
        };
        let request = DescribeDelegationTokenRequest {
            owners: Some(users.iter().map(owner).collect()),
            ..DescribeDelegationTokenRequest::default()
        };

        let response = self.send(&request).await?;
        KafkaError::check(response.error_code, None)?;

        // The response also has the tokens that these users have requested or may renew.
        let owned = response.tokens.into_iter().filter(|token| users.contains(&*token.principal_name));
        Ok(owned
            .map(|token| DelegationToken { owner: token.principal_name.to_string(), hmac: token.hmac })
            .collect())
    }

    /// Expires a delegation token. Succeeds if the token does not exist.
    ///
    /// # Errors
    /// The broker does not respond, or rejects the request.
    pub async fn expire_token(&self, token: &DelegationToken) -> Result<(), KafkaError> {
        let request = ExpireDelegationTokenRequest {
            hmac: token.hmac.clone(),
            expiry_time_period_ms: -1,
            ..ExpireDelegationTokenRequest::default()
        };
        match KafkaError::check(self.send_mutation(&request).await?.error_code, None) {
            Err(error) if error.code() == Some(ErrorCode::DelegationTokenNotFound) => Ok(()),
            result => result,
        }
    }

    /// Whether all of these credentials have propagated to the connected broker.
    ///
    /// # Errors
    /// The request failed.
    pub async fn has_credentials(&self, credentials: &[Credential<'_>]) -> Result<bool, KafkaError> {
        let name = |(user, _): &Credential<'_>| UserName { name: (*user).into(), ..UserName::default() };
        let request = DescribeUserScramCredentialsRequest {
            users: Some(credentials.iter().map(name).collect()),
            ..DescribeUserScramCredentialsRequest::default()
        };

        let response = self.send(&request).await?;
        KafkaError::check(response.error_code, response.error_message.as_ref())?;

        let known: BTreeMap<_, _> =
            response.results.iter().map(|result| (&*result.user, &result.credential_infos)).collect();
        let is_known = |(user, mechanism): &Credential<'_>| {
            known.get(user).is_some_and(|infos| infos.iter().any(|info| info.mechanism == *mechanism))
        };
        Ok(credentials.iter().all(is_known))
    }

    /// Whether this ACL has propagated to the connected broker.
    ///
    /// # Errors
    /// The request failed.
    pub async fn has_acl(&self, (principal, entry): Acl<'_>) -> Result<bool, KafkaError> {
        let request = DescribeAclsRequest {
            resource_type_filter: entry.resource_type,
            resource_name_filter: Some(entry.name.as_str().into()),
            pattern_type_filter: entry.pattern_type,
            principal_filter: Some(principal.into()),
            host_filter: Some(entry.host.as_str().into()),
            operation: entry.operation,
            permission_type: entry.permission,
            ..DescribeAclsRequest::default()
        };

        let response = self.send(&request).await?;
        KafkaError::check(response.error_code, response.error_message.as_ref())?;
        Ok(!response.resources.is_empty())
    }
}

/// Collects the results, and checks that there is one per change.
fn collect_results(
    count: usize,
    results: impl Iterator<Item = Result<(), KafkaError>>,
) -> Result<ChangeResults, KafkaError> {
    let results: ChangeResults = results.collect();
    if results.len() == count {
        Ok(results)
    } else {
        Err(CallError::Protocol("the number of results does not match the number of requested changes")
            .into())
    }
}

fn by_user(results: Vec<AlterUserScramCredentialsResult>) -> BTreeMap<Str, AlterUserScramCredentialsResult> {
    results.into_iter().map(|result| (result.user.clone(), result)).collect()
}

fn outcome(
    results: &BTreeMap<Str, AlterUserScramCredentialsResult>,
    user: &str,
) -> Result<Result<(), KafkaError>, KafkaError> {
    let result = results
        .get(user)
        .ok_or(CallError::Protocol("the AlterUserScramCredentials response has no result for a user"))?;
    Ok(KafkaError::check(result.error_code, result.error_message.as_ref()))
}
