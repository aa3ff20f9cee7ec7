//! Reads the ACLs and quotas, and names the security settings that a client cannot copy.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use ottla_backup::BackupError;
use ottla_backup::import::SourceAccess;
use ottla_quorum::{MetadataRecord, MetadataVersion};
use ottla_wire::acl::{ALLOW, ANY};
use ottla_wire::messages::describe_acls_response::DescribeAclsResource;
use ottla_wire::messages::describe_client_quotas_response::EntryData;
use ottla_wire::messages::{
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
};
use ottla_wire::records::metadata::client_quota_record::EntityData;
use ottla_wire::records::metadata::{AccessControlEntryRecord, ClientQuotaRecord};
use ottla_wire::{ErrorCode, Request, Uuid};

use super::{KafkaSource, examples, request_error};
use crate::client::{ClientError, ServerError, check};

const QUOTA_ENTITIES: [&str; 3] = ["user", "client-id", "ip"];
const QUOTA_KEYS: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];
const BROKER_SETTINGS: &str = "the super users, the principal mapping rules and all other broker settings, \
    as well as group configs and delegation tokens: set them up on the new cluster";

impl KafkaSource {
    pub(super) async fn read_access(&self) -> Result<SourceAccess, BackupError> {
        let mut access = SourceAccess::default();
        access.left_out.extend(self.unselected_topics.borrow().clone());

        let acls = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        match self.describe(&acls, |response| response.error_code).await? {
            Ok(response) => add_acls(&response.resources, &mut access)?,
            Err(error) if error.code == ErrorCode::SecurityDisabled => access.has_no_authorizer = true,
            Err(error) => {
                access.lacks_acls = true;
                access.is_denied |= error.code == ErrorCode::ClusterAuthorizationFailed;
                access.left_out.push(format!(
                    "all ACLs, and any topic or group that this user may not describe ({}): allow Describe on the \
                     cluster, or copy the ACLs by hand, also those that deny access",
                    error.code.name()
                ));
            }
        }

        match self.describe(&DescribeClientQuotasRequest::default(), |response| response.error_code).await? {
            Ok(response) => add_quotas(&response.entries.unwrap_or_default(), &mut access)?,
            Err(error) => {
                access.lacks_quotas = true;
                access.is_denied |= error.code == ErrorCode::ClusterAuthorizationFailed;
                let code = error.code.name();
                access.left_out.push(format!("all quotas ({code}): allow DescribeConfigs on the cluster"));
            }
        }

        if self.fixed_findings.get().is_none() {
            drop(self.fixed_findings.set(self.find_uncopied().await?));
        }
        access.left_out.extend(self.fixed_findings.get().into_iter().flatten().cloned());
        Ok(access)
    }

    /// The inner error is a lasting one, such as a denial.
    async fn describe<R: Request>(
        &self,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Result<Result<R::Response, ServerError>, BackupError> {
        let response = match self.client.send(request).await {
            Err(error) if error.is_unsupported() => {
                return Ok(Err(ServerError::of(ErrorCode::UnsupportedVersion)));
            }
            response => response.map_err(request_error)?,
        };
        match check(code(&response), None) {
            Err(error) if error.code.is_retriable() => Err(request_error(ClientError::Server(error))),
            status => Ok(status.map(|()| response)),
        }
    }

    async fn find_uncopied(&self) -> Result<Vec<String>, BackupError> {
        let mut findings = vec![BROKER_SETTINGS.to_owned()];
        // An empty list means all users. So does null, but Kafka never responds if it denies that request.
        let users = DescribeUserScramCredentialsRequest { users: Some(Vec::new()), ..Default::default() };
        match self.describe(&users, |response| response.error_code).await? {
            Ok(response) if response.results.is_empty() => {}
            Ok(response) => findings.push(format!(
                "the SCRAM passwords of {}: create these users on the new cluster",
                examples(response.results.iter().map(|result| &result.user).collect::<BTreeSet<_>>())
            )),
            Err(_) => findings.push("any SCRAM passwords: create those users on the new cluster".to_owned()),
        }
        Ok(findings)
    }
}

fn add_acls(resources: &[DescribeAclsResource], access: &mut SourceAccess) -> Result<(), BackupError> {
    let mut unsupported = BTreeSet::new();
    let mut denied_hosts = BTreeSet::new();
    for resource in resources {
        for acl in &resource.acls {
            let mut record = AccessControlEntryRecord {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                pattern_type: resource.pattern_type,
                principal: acl.principal.clone(),
                host: acl.host.clone(),
                operation: acl.operation,
                permission_type: acl.permission_type,
                ..Default::default()
            };
            if !is_supported(&record) {
                access.lacks_denials |= record.permission_type != ALLOW;
                unsupported.insert(format!("{} on {}", record.principal, record.resource_name));
                continue;
            }

            if record.permission_type != ALLOW && &*record.host != "*" {
                denied_hosts.insert(&acl.host);
            }

            // The protocol has no ACL IDs, and an unchanged ACL must keep its record.
            let hash = digest(&SHA256, &encode(MetadataRecord::AccessControlEntry(record.clone()))?);
            record.id = Uuid::from_bytes(hash.as_ref().first_chunk().copied().unwrap_or_default());
            access.records.insert(encode(MetadataRecord::AccessControlEntry(record))?);
        }
    }

    if !unsupported.is_empty() {
        access.left_out.push(format!(
            "the ACLs of {}, whose principal type, resource type or operation Ottla does not support. \
             Replace any that deny access",
            examples(unsupported)
        ));
    }
    if !denied_hosts.is_empty() {
        access.left_out.push(format!(
            "any new addresses of the denied hosts {}. Their ACLs are copied, but a load balancer or a node \
             port can hide these addresses from the new cluster",
            examples(denied_hosts)
        ));
    }
    Ok(())
}

/// Whether it has only the codes of Apache Kafka, and names a user.
fn is_supported(acl: &AccessControlEntryRecord) -> bool {
    (2..=7).contains(&acl.resource_type)
        && (3..=4).contains(&acl.pattern_type)
        && (2..=15).contains(&acl.operation)
        && (2..=3).contains(&acl.permission_type)
        && acl.principal.starts_with("User:")
}

fn add_quotas(entries: &[EntryData], access: &mut SourceAccess) -> Result<(), BackupError> {
    let mut unsupported = BTreeSet::new();
    for entry in entries {
        let mut entity = Vec::new();
        for part in &entry.entity {
            let entity_type = part.entity_type.clone();
            entity.push(EntityData {
                entity_type,
                entity_name: part.entity_name.clone(),
                ..Default::default()
            });
        }
        entity.sort_by(|one, other| one.entity_type.cmp(&other.entity_type));
        let is_known =
            !entity.is_empty() && entity.iter().all(|part| QUOTA_ENTITIES.contains(&&*part.entity_type));

        for quota in &entry.values {
            if !(is_known
                && QUOTA_KEYS.contains(&&*quota.key)
                && quota.value.is_finite()
                && quota.value > 0.0)
            {
                unsupported.insert(&quota.key);
                continue;
            }
            let record = ClientQuotaRecord {
                entity: entity.clone(),
                key: quota.key.clone(),
                value: quota.value,
                ..Default::default()
            };
            access.records.insert(encode(MetadataRecord::ClientQuota(record))?);
        }
    }

    if !unsupported.is_empty() {
        access
            .left_out
            .push(format!("some quotas for {}, which Ottla does not support", examples(unsupported)));
    }
    Ok(())
}

fn encode(record: MetadataRecord) -> Result<Vec<u8>, BackupError> {
    record.encode(MetadataVersion::MINIMUM).map(Vec::from).map_err(BackupError::unavailable)
}

#[cfg(test)]
mod tests {
    use ottla_backup::restore::decode_record;
    use ottla_wire::acl::DENY;
    use ottla_wire::messages::describe_acls_response::AclDescription;

    use super::*;

    fn import_acls(principals: &[&str], permission_type: i8) -> SourceAccess {
        import_host_acls(principals, "*", permission_type)
    }

    fn import_host_acls(principals: &[&str], host: &str, permission_type: i8) -> SourceAccess {
        let acl = |principal: &&str| AclDescription {
            principal: (*principal).into(),
            host: host.into(),
            operation: 3,
            permission_type,
            ..Default::default()
        };
        let acls = principals.iter().map(acl).collect();
        let resource = DescribeAclsResource {
            resource_type: 2,
            resource_name: "t".into(),
            pattern_type: 3,
            acls,
            ..Default::default()
        };

        let mut access = SourceAccess::default();
        add_acls(&[resource], &mut access).unwrap();
        access
    }

    #[test]
    fn each_acl_has_its_own_stable_id_and_an_unsupported_one_is_named() {
        let access = import_acls(&["User:ada", "Group:admins", "User:bob"], ALLOW);
        let id = |record: &Vec<u8>| match decode_record(record) {
            Ok(MetadataRecord::AccessControlEntry(acl)) => acl.id,
            other => panic!("{other:?}"),
        };

        assert_eq!(access.records.iter().map(id).collect::<BTreeSet<_>>().len(), 2);
        assert_eq!(access.records, import_acls(&["User:bob", "User:ada"], ALLOW).records);
        assert!(access.left_out[0].starts_with("the ACLs of Group:admins on t,"), "{:?}", access.left_out);
    }

    #[test]
    fn only_an_unsupported_denial_can_widen_access() {
        assert!(import_acls(&["Group:interns"], DENY).lacks_denials);
        assert!(!import_acls(&["Group:admins"], ALLOW).lacks_denials);
        assert!(!import_acls(&["User:ada"], DENY).lacks_denials);
    }

    #[test]
    fn a_denial_that_depends_on_an_address_is_copied_and_named() {
        let access = import_host_acls(&["User:ada"], "10.0.0.7", DENY);
        assert_eq!(access.records.len(), 1);
        assert!(access.left_out[0].contains("the denied hosts 10.0.0.7."), "{:?}", access.left_out);

        assert!(import_host_acls(&["User:ada"], "10.0.0.7", ALLOW).left_out.is_empty());
        assert!(import_acls(&["User:ada"], DENY).left_out.is_empty());
    }
}
