//! The Kafka requests about ACLs, SCRAM credentials and delegation tokens.
//! ACL filters match exactly, as the operator's do.

use super::{
    Kafka,
    requests::{code, message},
};
use crate::ids;
use aws_lc_rs::{digest, hmac};
use bytes::Bytes;
use ottla_wire::{
    ErrorCode, Uuid,
    messages::*,
    records::metadata::{
        AccessControlEntryRecord, RemoveAccessControlEntryRecord, RemoveDelegationTokenRecord,
        RemoveUserScramCredentialRecord, UserScramCredentialRecord,
    },
};

/// The ACL that a filter names, without an ID.
macro_rules! filtered {
    ($filter:expr) => {
        AccessControlEntryRecord {
            resource_type: $filter.resource_type_filter,
            resource_name: $filter.resource_name_filter.clone().unwrap(),
            pattern_type: $filter.pattern_type_filter,
            principal: $filter.principal_filter.clone().unwrap(),
            host: $filter.host_filter.clone().unwrap(),
            operation: $filter.operation,
            permission_type: $filter.permission_type,
            ..Default::default()
        }
    };
}

impl Kafka {
    fn find_acl(&self, target: &AccessControlEntryRecord) -> Option<Uuid> {
        let mut acls = self.image.security.acls.values().filter(|acl| acl.principal == target.principal);
        acls.find(|acl| AccessControlEntryRecord { id: target.id, ..(*acl).clone() } == *target)
            .map(|acl| acl.id)
    }

    pub(super) fn create_acls(&mut self, request: CreateAclsRequest) -> CreateAclsResponse {
        let results = vec![Default::default(); request.creations.len()];
        for creation in request.creations {
            let acl = AccessControlEntryRecord {
                id: ids::random(),
                resource_type: creation.resource_type,
                resource_name: creation.resource_name,
                pattern_type: creation.resource_pattern_type,
                principal: creation.principal,
                host: creation.host,
                operation: creation.operation,
                permission_type: creation.permission_type,
                ..Default::default()
            };
            if self.find_acl(&acl).is_none() {
                self.append(acl);
            }
        }
        message!(CreateAclsResponse { results })
    }

    pub(super) fn delete_acls(&mut self, request: &DeleteAclsRequest) -> DeleteAclsResponse {
        for filter in &request.filters {
            if let Some(id) = self.find_acl(&filtered!(filter)) {
                self.append(message!(RemoveAccessControlEntryRecord { id }));
            }
        }
        message!(DeleteAclsResponse { filter_results: vec![Default::default(); request.filters.len()] })
    }

    pub(super) fn describe_acls(&self, request: &DescribeAclsRequest) -> DescribeAclsResponse {
        let acl_id = self.find_acl(&filtered!(request));
        message!(DescribeAclsResponse { resources: acl_id.iter().map(|_| Default::default()).collect() })
    }

    pub(super) fn alter_credentials(
        &mut self,
        request: AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let mut results = Vec::new();
        let mut add_result = |user, result| {
            results.push(message!(alter_user_scram_credentials_response::AlterUserScramCredentialsResult {
                user,
                error_code: code(result)
            }));
        };

        for change in request.deletions {
            let credential =
                self.image.security.scram.get(&(change.mechanism, change.name.clone())).map(drop);
            if credential.is_some() {
                self.append(message!(RemoveUserScramCredentialRecord {
                    name: change.name.clone(),
                    mechanism: change.mechanism
                }));
            }
            add_result(change.name, credential.ok_or(ErrorCode::ResourceNotFound));
        }

        for change in request.upsertions {
            let algorithm = if change.mechanism == 1 { hmac::HMAC_SHA256 } else { hmac::HMAC_SHA512 };
            let sign = |text: &[u8]| hmac::sign(&hmac::Key::new(algorithm, &change.salted_password), text);
            let stored = digest::digest(algorithm.digest_algorithm(), sign(b"Client Key").as_ref());
            self.append(UserScramCredentialRecord {
                name: change.name.clone(),
                mechanism: change.mechanism,
                salt: change.salt.clone(),
                stored_key: Bytes::copy_from_slice(stored.as_ref()),
                server_key: Bytes::copy_from_slice(sign(b"Server Key").as_ref()),
                iterations: change.iterations,
                ..Default::default()
            });
            add_result(change.name, Ok(()));
        }

        message!(AlterUserScramCredentialsResponse { results })
    }

    /// A token's secret is its ID. As in Kafka, the filter also matches renewers.
    pub(super) fn describe_tokens(
        &self,
        request: &DescribeDelegationTokenRequest,
    ) -> DescribeDelegationTokenResponse {
        let requested: Vec<_> =
            request.owners.iter().flatten().map(|owner| format!("User:{}", owner.principal_name)).collect();
        let matching_tokens = self.image.security.tokens.values().filter(|token| {
            token
                .renewers
                .iter()
                .chain([&token.owner])
                .any(|principal| requested.contains(&principal.to_string()))
        });
        let tokens = matching_tokens.map(|token| {
            message!(describe_delegation_token_response::DescribedDelegationToken {
                principal_name: token.owner.trim_start_matches("User:").into(),
                hmac: Bytes::from(token.token_id.to_string())
            })
        });
        message!(DescribeDelegationTokenResponse { tokens: tokens.collect() })
    }

    pub(super) fn expire_token(
        &mut self,
        request: &ExpireDelegationTokenRequest,
    ) -> ExpireDelegationTokenResponse {
        assert!(request.expiry_time_period_ms < 0);
        let id = std::str::from_utf8(&request.hmac).unwrap();
        let result = self.image.security.tokens.get(id).map(drop).ok_or(ErrorCode::DelegationTokenNotFound);
        if result.is_ok() {
            self.append(message!(RemoveDelegationTokenRecord { token_id: id.into() }));
        }
        message!(ExpireDelegationTokenResponse { error_code: code(result) })
    }

    pub(super) fn describe_credentials(
        &self,
        request: DescribeUserScramCredentialsRequest,
    ) -> DescribeUserScramCredentialsResponse {
        let results = request.users.unwrap().into_iter().map(|user| {
            let mechanisms = [1, 2]
                .into_iter()
                .filter(|mechanism| self.image.security.scram.contains_key(&(*mechanism, user.name.clone())));
            let infos = mechanisms.map(|mechanism| {
                message!(describe_user_scram_credentials_response::CredentialInfo { mechanism })
            });
            message!(describe_user_scram_credentials_response::DescribeUserScramCredentialsResult {
                credential_infos: infos.collect(),
                user: user.name
            })
        });
        message!(DescribeUserScramCredentialsResponse { results: results.collect() })
    }
}
