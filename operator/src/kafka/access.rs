//! Users, many in one request: access control entries, passwords, quotas and delegation tokens (KIP-140,
//! KIP-546, KIP-554, KIP-48). The cluster judges each change alone.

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

/// What an access control entry says, but for whose it is. Numbers are Kafka's.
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

/// A principal, as in `User:ada`, and an entry about it.
pub type Acl<'a> = (&'a str, &'a AclEntry);

/// What is stored of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Salted {
    /// What it was hashed with.
    pub salt: Vec<u8>,
    /// How often.
    pub iterations: i32,
    /// What came of it. As good as the password itself.
    pub password: Vec<u8>,
}

/// A delegation token. It cannot be printed, because it has the token's secret.
pub struct DelegationToken {
    /// The user that it stands for.
    pub owner: String,
    hmac: Bytes,
}

/// `ScramMechanism` of a user.
pub type Credential<'a> = (&'a str, i8);

/// A quota's key and its value; none takes it away.
pub type QuotaChange = (String, Option<f64>);

/// What became of each change, in their order.
pub type Outcomes = Vec<Result<(), KafkaError>>;

impl AclEntry {
    /// What a record says.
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
    /// Adds entries. One that is there already is no error.
    ///
    /// # Errors
    /// When there is no answer: some may be there.
    pub async fn create_acls(&self, acls: &[Acl<'_>]) -> Result<Outcomes, KafkaError> {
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
        let response = self.change(&CreateAclsRequest { creations, ..CreateAclsRequest::default() }).await?;
        let results = response.results.iter();
        all(acls.len(), results.map(|it| KafkaError::check(it.error_code, it.error_message.as_ref())))
    }

    /// Takes entries away, each just as it is given. One that is gone already is no error.
    ///
    /// # Errors
    /// When there is no answer: some may be gone.
    pub async fn delete_acls(&self, acls: &[Acl<'_>]) -> Result<Outcomes, KafkaError> {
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
        let response = self.change(&DeleteAclsRequest { filters, ..DeleteAclsRequest::default() }).await?;
        let results = response.filter_results.iter().map(|it| {
            KafkaError::check(it.error_code, it.error_message.as_ref())?;
            let mut deleted = it.matching_acls.iter();
            deleted.try_for_each(|acl| KafkaError::check(acl.error_code, acl.error_message.as_ref()))
        });
        all(acls.len(), results)
    }

    /// Gives users passwords. A user may be among them once.
    ///
    /// # Errors
    /// When there is no answer: some may have theirs.
    pub async fn set_passwords(&self, set: &[(Credential<'_>, &Salted)]) -> Result<Outcomes, KafkaError> {
        let upsertion = |((user, mechanism), salted): &(Credential<'_>, &Salted)| ScramCredentialUpsertion {
            name: (*user).into(),
            mechanism: *mechanism,
            iterations: salted.iterations,
            salt: Bytes::copy_from_slice(&salted.salt),
            salted_password: Bytes::copy_from_slice(&salted.password),
            ..ScramCredentialUpsertion::default()
        };
        let request = AlterUserScramCredentialsRequest {
            upsertions: set.iter().map(upsertion).collect(),
            ..AlterUserScramCredentialsRequest::default()
        };
        let results = by_user(self.change(&request).await?.results);
        set.iter().map(|((user, _), _)| outcome(&results, user)).collect()
    }

    /// Takes passwords away. One that is gone already is no error. A user may be among them once.
    ///
    /// # Errors
    /// When there is no answer: some may be gone.
    pub async fn remove_passwords(&self, removed: &[Credential<'_>]) -> Result<Outcomes, KafkaError> {
        let deletion = |(user, mechanism): &Credential<'_>| ScramCredentialDeletion {
            name: (*user).into(),
            mechanism: *mechanism,
            ..ScramCredentialDeletion::default()
        };
        let request = AlterUserScramCredentialsRequest {
            deletions: removed.iter().map(deletion).collect(),
            ..AlterUserScramCredentialsRequest::default()
        };
        let results = by_user(self.change(&request).await?.results);
        let is_gone = |error: &KafkaError| error.code() == Some(ErrorCode::ResourceNotFound);
        let outcome = |(user, _): &Credential<'_>| match outcome(&results, user)? {
            Err(error) if is_gone(&error) => Ok(Ok(())),
            result => Ok(result),
        };
        removed.iter().map(outcome).collect()
    }

    /// Changes what users may take of each broker. A user may be among them once.
    ///
    /// # Errors
    /// When there is no answer: some may be changed.
    pub async fn alter_quotas(&self, changes: &[(&str, &[QuotaChange])]) -> Result<Outcomes, KafkaError> {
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
        let response = self.change(&request).await?;
        let results = response.entries.iter();
        all(changes.len(), results.map(|it| KafkaError::check(it.error_code, it.error_message.as_ref())))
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
        let owned = response.tokens.into_iter().filter(|it| users.contains(&*it.principal_name));
        Ok(owned.map(|it| DelegationToken { owner: it.principal_name.to_string(), hmac: it.hmac }).collect())
    }

    /// Removes a delegation token. One that is gone already is no error.
    ///
    /// # Errors
    /// The broker does not respond, or its release lets only the owner and the renewers do this.
    pub async fn expire_token(&self, token: &DelegationToken) -> Result<(), KafkaError> {
        let request = ExpireDelegationTokenRequest {
            hmac: token.hmac.clone(),
            expiry_time_period_ms: -1,
            ..ExpireDelegationTokenRequest::default()
        };
        match KafkaError::check(self.change(&request).await?.error_code, None) {
            Err(error) if error.code() == Some(ErrorCode::DelegationTokenNotFound) => Ok(()),
            result => result,
        }
    }

    /// Whether the broker that answers lets these users in already.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn knows_passwords(&self, of: &[Credential<'_>]) -> Result<bool, KafkaError> {
        let name = |(user, _): &Credential<'_>| UserName { name: (*user).into(), ..UserName::default() };
        let request = DescribeUserScramCredentialsRequest {
            users: Some(of.iter().map(name).collect()),
            ..DescribeUserScramCredentialsRequest::default()
        };
        let response = self.send(&request).await?;
        KafkaError::check(response.error_code, response.error_message.as_ref())?;
        let known: BTreeMap<_, _> =
            response.results.iter().map(|it| (&*it.user, &it.credential_infos)).collect();
        let is_known = |(user, mechanism): &Credential<'_>| {
            known.get(user).is_some_and(|infos| infos.iter().any(|it| it.mechanism == *mechanism))
        };
        Ok(of.iter().all(is_known))
    }

    /// Whether the broker that answers decides by this entry already.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn knows_acl(&self, (principal, entry): Acl<'_>) -> Result<bool, KafkaError> {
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

/// As many results as there were changes.
fn all(count: usize, results: impl Iterator<Item = Result<(), KafkaError>>) -> Result<Outcomes, KafkaError> {
    let results: Outcomes = results.collect();
    match results.len() == count {
        true => Ok(results),
        false => {
            Err(CallError::Protocol("the number of results does not match the number of requested changes")
                .into())
        }
    }
}

fn by_user(results: Vec<AlterUserScramCredentialsResult>) -> BTreeMap<Str, AlterUserScramCredentialsResult> {
    results.into_iter().map(|it| (it.user.clone(), it)).collect()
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
