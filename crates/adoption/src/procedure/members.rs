//! Transfers the old cluster's topics and users to the operator, with their credentials unchanged.

use std::collections::BTreeSet;

use kube::ResourceExt as _;
use ottla_api::conditions::{self, ConditionType};
use ottla_api::{KafkaUser, names};
use serde_json::json;

use super::{Procedure, WaitReason};
use crate::error::{Result, fail_precondition};
use crate::findings::Findings;
use crate::json;
use crate::kinds::{SECRETS, STRIMZI_TOPICS, STRIMZI_USERS, USERS};
use crate::members::{
    MANAGED_ANNOTATION, TopicsAndUsers, USER_CLUSTER_LABEL, is_user_secret_of_strimzi, list_strimzi_resources,
};
use crate::plan::{ALLOW_EVERYONE, MANAGED_BY, SourceKind};
use crate::platform::{CascadePolicy, NodeEndpoint};
use crate::resources;
use crate::revocation::Revocation;

impl Procedure<'_> {
    /// Repeats the checks of preflight, because topics and users may have changed since.
    pub(super) fn check_topics_and_users(&self) -> Result<()> {
        let mut findings = Findings::default();
        let topics_and_users =
            TopicsAndUsers::read(self.platform, self.plan, &self.any_broker()?, &mut findings)?;
        topics_and_users.dry_run(self.platform, &mut findings);
        require_no_blockers(findings.blockers)
    }

    pub(super) fn create_topics_and_users(&self) -> Result<()> {
        let broker = self.any_broker()?;
        let mut findings = Findings::default();
        let topics_and_users = TopicsAndUsers::read(self.platform, self.plan, &broker, &mut findings)?;
        require_no_blockers(findings.blockers)?;
        findings.warnings.iter().for_each(|note| self.platform.print_progress(&format!("note: {note}")));

        // Revoke first, so that the operator can then replace a revoked password.
        if self.plan.source.kind == SourceKind::Strimzi {
            self.revoke_stale_access(&topics_and_users, &broker)?;
        }

        for user in
            topics_and_users.users().filter(|user| topics_and_users.adopted_users.contains(&user.name_any()))
        {
            self.transfer_secret(user)?;
        }
        for (kind, manifests) in topics_and_users.manifests() {
            for manifest in manifests {
                self.platform.print_progress(&format!("creating {kind}/{}", json::name(&manifest)));
                self.platform.create(kind, &manifest)?;
            }
        }
        self.wait_until("all KafkaUsers are Ready", || self.unready_user(&topics_and_users.adopted_users))
    }

    fn revoke_stale_access(&self, topics_and_users: &TopicsAndUsers, broker: &NodeEndpoint) -> Result<()> {
        let mut strimzi_users = self.plan.strimzi_users.clone();
        strimzi_users.add(&list_strimzi_resources(self.platform, self.plan, STRIMZI_USERS)?);
        let credentials = self.platform.scram_credentials(broker)?.into_iter();
        let passwords =
            credentials.filter(|(_, mechanism)| mechanism == "SCRAM-SHA-512").map(|(user, _)| user);
        let revocation = Revocation::new(
            &strimzi_users,
            topics_and_users,
            self.platform.acls(broker)?,
            passwords.collect(),
        );

        for user in &revocation.scram_users {
            self.platform.print_progress(&format!("deleting the withdrawn password of User:{user}"));
            self.platform.delete_scram_sha_512(broker, user)?;
        }
        for acl in &revocation.acls {
            self.platform.print_progress(&format!(
                "deleting a withdrawn ACL of {} on {}",
                acl.principal, acl.resource_name
            ));
            self.platform.delete_acl(broker, acl)?;
        }

        let allow_everyone =
            self.plan.cluster.spec.config.0.get(ALLOW_EVERYONE).and_then(|value| value.as_str());
        if !revocation.acls.is_empty()
            && allow_everyone.is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            self.platform.print_progress(&format!(
                "warning: {ALLOW_EVERYONE} is true, so a resource that has no ACL left is open to all clients"
            ));
        }
        for principal in &revocation.retained_principals {
            self.platform.print_progress(&format!(
                "warning: {principal} keeps a password or ACLs that no KafkaUser declares; check them with \
                 kafka-configs.sh and kafka-acls.sh"
            ));
        }
        Ok(())
    }

    /// Transfers a user's Secret to the operator, which keeps using the password or certificate in it.
    fn transfer_secret(&self, user: &KafkaUser) -> Result<()> {
        let name = user.name_any();
        let labels = json!({USER_CLUSTER_LABEL: self.plan.name(), MANAGED_BY: names::FIELD_MANAGER});
        if let Some(password) = self.plan.plain_users.get(&user.username()) {
            return self.create_if_missing(SECRETS, &json::secret(&name, &labels, &[("password", password)]));
        }

        if self.platform.get(SECRETS, &name)?.is_some_and(|secret| is_user_secret_of_strimzi(&secret)) {
            let patch = json!({"metadata": {"labels": labels, "ownerReferences": null}});
            self.platform.patch(SECRETS, &name, &patch)?;
        }
        Ok(())
    }

    /// A Strimzi user keeps its credentials if its KafkaUser fails, so that only causes a warning. A PLAIN
    /// user of the Bitnami chart would be locked out.
    fn unready_user(&self, adopted: &BTreeSet<String>) -> WaitReason {
        let mut failures = Vec::new();
        for user in resources::list::<KafkaUser>(self.platform, USERS)? {
            let name = user.name_any();
            let user_conditions = user.status.unwrap_or_default().conditions;
            if !adopted.contains(&name) || conditions::is_ready(&user_conditions) {
                continue;
            }

            let message = conditions::find(ConditionType::Ready, &user_conditions)
                .map_or("", |condition| condition.message.as_str());
            let problem = format!("{USERS}/{name}: {message}");
            if self.plan.source.kind == SourceKind::Bitnami
                || !conditions::is_true(ConditionType::Degraded, &user_conditions)
            {
                return Ok(Some(problem));
            }
            failures.push(problem);
        }
        for failure in failures.iter() {
            self.platform.print_progress(&format!("warning: {failure}"));
        }
        Ok(None)
    }

    /// Only `strimzi.io/managed=false` keeps a topic operator from deleting the topic too.
    pub(super) fn delete_strimzi_topics_and_users(&self) -> Result<()> {
        for topic in list_strimzi_resources(self.platform, self.plan, STRIMZI_TOPICS)? {
            let others = json::items(&topic, "/metadata/finalizers")
                .iter()
                .filter(|finalizer| *finalizer != "strimzi.io/topic-operator");
            let metadata =
                json!({"annotations": {MANAGED_ANNOTATION: "false"}, "finalizers": Vec::from_iter(others)});
            self.platform.patch(STRIMZI_TOPICS, json::name(&topic), &json!({"metadata": metadata}))?;
            self.platform.delete(STRIMZI_TOPICS, json::name(&topic), CascadePolicy::Orphan)?;
        }

        let users = list_strimzi_resources(self.platform, self.plan, STRIMZI_USERS)?;
        users
            .iter()
            .try_for_each(|user| self.platform.delete(STRIMZI_USERS, json::name(user), CascadePolicy::Orphan))
    }
}

fn require_no_blockers(blockers: BTreeSet<String>) -> Result<()> {
    if blockers.is_empty() { Ok(()) } else { fail_precondition(Vec::from_iter(blockers).join("\n")) }
}
