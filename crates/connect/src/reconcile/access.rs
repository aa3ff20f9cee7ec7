//! Maintains the workers' `KafkaUser` and the `KafkaTopic`s of their storage topics.

use super::{
    Blocker, ConnectLoop,
    apply::name_taken,
    observe::{AdmittedCluster, Pass},
};
use crate::{
    acl::{self, AclSet, MAX_RULES},
    connector::decision::GrantedAcls,
    host::AclVerdict,
    json,
    kubernetes::Kind,
    resource::is_degraded,
    workers::{
        access::{self, Login},
        admission,
        spec::ExactlyOnce,
    },
};
use kube::api::ListParams;
use ottla_api::{
    KafkaConnect,
    conditions::Outcome,
    connect::{KafkaConnectSpec, names},
    reasons::connect::{CONFLICT, NAME_TAKEN, TOPIC_NOT_READY, USER_NOT_READY},
    user::AuthenticationType,
};
use serde_json::Value;

impl ConnectLoop {
    /// Returns the ACLs that connectors can rely on.
    pub(super) async fn provide_access(
        &mut self,
        pass: &Pass,
        needed: &AclSet,
        blockers: &mut Vec<Blocker>,
    ) -> GrantedAcls {
        let kafka = match &pass.kafka {
            Ok(kafka) if pass.specs().next().is_some() => kafka,
            _ => return GrantedAcls::NotAdmitted,
        };

        let generated = pass.specs().find_map(|spec| match self.login(pass, spec)? {
            Ok(Login::Generated(type_)) => Some((spec, type_)),
            _ => None,
        });
        let user = match generated {
            Some((spec, type_)) => self.apply_user(pass, kafka, spec, type_, needed).await,
            None => self.remove_unused_user(pass).await,
        };

        // Workers that cannot get their user should leave no topics behind.
        let is_name_taken = matches!(&user, Err(Blocker::Problem(outcome)) if outcome.reason == NAME_TAKEN);
        blockers.extend(user.err());
        if !is_name_taken {
            for (field, topic) in pass.connect.storage_topics().by_field() {
                blockers.extend(self.provide_topic(&pass.connect, kafka, field, topic).await.err());
            }
        }

        match generated {
            Some(_) => GrantedAcls::Managed(self.granted_acls.clone()),
            None => GrantedAcls::Unmanaged,
        }
    }

    /// The principal of the workers, for a tenant's checks.
    pub(super) fn username(&self, connect: &KafkaConnect) -> String {
        let name = connect.spec.user.clone().unwrap_or_else(|| names::workers(&self.key.name));
        let user = self.observed.get(Kind::User, &name);
        user.and_then(|user| json::parse(user, "/status/username")).unwrap_or_else(|| connect.group_id())
    }

    async fn apply_user(
        &mut self,
        pass: &Pass,
        kafka: &AdmittedCluster,
        spec: &KafkaConnectSpec,
        type_: AuthenticationType,
        needed: &AclSet,
    ) -> Result<(), Blocker> {
        let name = names::workers(&self.key.name);
        let existing = self.observed.owned(Kind::User, &name).filter(|user| !json::is_terminating(user));
        let current = existing.map(access::user_acls).unwrap_or_default();
        let readiness = existing.map(|user| access::check_ready(user, USER_NOT_READY));
        match readiness {
            Some(Ok(())) => self.granted_acls.clone_from(&current),
            _ => self.granted_acls.retain(|acl| current.contains(acl)),
        }

        if self.observed.get(Kind::User, &name).is_none() {
            self.check_new_user(pass, kafka).await?;
        }
        let acls = self.next_acls(pass, kafka, needed, &current).await?;
        self.granted_acls.retain(|acl| acls.contains(acl));
        let user = access::user(&pass.connect, spec, type_, &acls, self.observed.pods.values());
        self.apply(Kind::User, user).await?;

        // Every new connector changes the user, which should not show in the workers' status.
        match readiness {
            Some(Err(outcome)) if !is_degraded(&outcome) => Err(Blocker::Transient(outcome)),
            Some(result) => Ok(result?),
            None => Err(Outcome::progressing(USER_NOT_READY, format!("waiting for KafkaUser {name}")).into()),
        }
    }

    /// Checks that a new `KafkaUser` would take over no user and no Secret.
    async fn check_new_user(&self, pass: &Pass, kafka: &AdmittedCluster) -> Result<(), Blocker> {
        let name = names::workers(&self.key.name);
        let secret = self.secrets.summaries.get(&name);
        if secret.is_some_and(|secret| secret.generated_for.is_none()) {
            return Err(name_taken(&format!("Secret {name}")).into());
        }

        let connect = &pass.connect;
        let user_name = connect.group_id();
        if let Some(cluster) = &pass.cluster {
            // The Secret of an earlier KafkaConnect with this name proves nothing about another user name.
            let was_generated =
                secret.is_some_and(|secret| secret.generated_for.as_ref() == Some(&user_name));

            // A restore brings the user back without its Secret, unless the export had that.
            let rules = acl::to_rules(&access::worker_acls(connect, ExactlyOnce::Disabled));
            let is_restored = [user_name.clone(), format!("CN={user_name}")]
                .iter()
                .any(|form| kafka.view.has_restored_user(form, &rules));
            admission::check_user_name(&user_name, cluster, &*kafka.view, was_generated || is_restored)?;
        }

        // Kafka has no record of a user with only a certificate.
        let mut owner = None;
        let mut visit = |user: &Value| {
            let claimed = json::parse(user, "/spec/userName").unwrap_or_else(|| json::name(user).to_owned());
            if claimed == user_name && is_of_cluster(user, connect) && json::name(user) != name {
                owner = Some(json::name(user).to_owned());
            }
        };
        self.kube.list(Kind::User, ListParams::default(), &mut visit).await?;
        owner.map_or(Ok(()), |owner| {
            Err(admission::user_name_taken(&user_name, &format!("belongs to KafkaUser {owner}")).into())
        })
    }

    /// The needed ACLs, and those of `current` that cannot be revoked yet.
    async fn next_acls(
        &mut self,
        pass: &Pass,
        kafka: &AdmittedCluster,
        needed: &AclSet,
        current: &AclSet,
    ) -> Result<AclSet, Blocker> {
        let lingering = self.lingering_acls(pass, needed, current).await?;
        let mut acls = needed.clone();
        for more in [self.undeclared_writes.acls(), lingering] {
            if acl::rule_count(acls.iter().chain(&more)) <= MAX_RULES {
                acls.extend(more);
            }
        }

        let username = self.username(&pass.connect);
        acls.retain(|acl| match kafka.admission.verdict(&username, acl) {
            AclVerdict::Permitted => true,
            AclVerdict::Unknown => current.contains(acl),
            AclVerdict::Forbidden(_) => false,
        });
        Ok(acls)
    }

    /// Deletes the generated user once all workers have restarted with another login.
    async fn remove_unused_user(&mut self, pass: &Pass) -> Result<(), Blocker> {
        let name = names::workers(&self.key.name);
        let is_in_use = |secret: &Option<String>| secret.as_ref() == Some(&name);
        let is_replaced = pass.applied.as_ref().is_some_and(|applied| !is_in_use(&applied.user_secret));

        if is_replaced && !is_in_use(&pass.connect.spec.user) && self.is_rolled_out() {
            self.delete(Kind::User, &name).await?;
        }
        Ok(())
    }

    /// Creates a missing topic. One that exists is only checked, so that its owner keeps it.
    async fn provide_topic(
        &mut self,
        connect: &KafkaConnect,
        kafka: &AdmittedCluster,
        field: &str,
        topic: &str,
    ) -> Result<(), Blocker> {
        let name = names::storage_topic(&self.key.name, field);
        let resource = self.observed.owned(Kind::Topic, &name);
        let has_resource = resource.is_some();
        let has_lost_conflict = resource.is_some_and(|resource| {
            json::items(resource, "/status/conditions").iter().any(|it| json::text(it, "/reason") == CONFLICT)
        });

        let facts = kafka.view.topic(topic);
        if facts.is_some() && has_lost_conflict {
            self.delete(Kind::Topic, &name).await?;
        } else if facts.is_none() || has_resource {
            self.apply(Kind::Topic, access::storage_topic(connect, field, topic)).await?;
        }

        if let Some(facts) = facts {
            return Ok(access::check_storage_topic(field, topic, &facts)?);
        }
        self.observed
            .owned(Kind::Topic, &name)
            .map_or(Ok(()), |resource| access::check_ready(resource, TOPIC_NOT_READY))?;
        Err(Outcome::progressing(TOPIC_NOT_READY, format!("waiting for topic {topic}")).into())
    }
}

/// Whether a `KafkaUser` in the namespace of `connect` belongs to the same cluster.
pub(super) fn is_of_cluster(user: &Value, connect: &KafkaConnect) -> bool {
    let namespace = match json::text(user, "/spec/clusterNamespace") {
        "" => json::text(user, "/metadata/namespace"),
        namespace => namespace,
    };
    json::text(user, "/spec/cluster") == connect.spec.cluster && namespace == connect.cluster_namespace()
}
