//! Turns Strimzi's users and the Bitnami chart's PLAIN users into KafkaUsers with the same credentials.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use ottla_api::user::{Authentication, AuthenticationType};
use ottla_api::{KafkaUser, KafkaUserSpec};
use serde_json::{Value, json};

use super::{TopicsAndUsers, list_strimzi_resources, name_conflict_message, report};
use crate::error::Result;
use crate::findings::Findings;
use crate::json::{self, merged};
use crate::kinds::{SECRETS, STRIMZI_KAFKAS, STRIMZI_USERS, USERS};
use crate::plan::AdoptionPlan;
use crate::platform::Platform;
use crate::resources;

/// Label on a user's Secret. Its value is the name of the KafkaCluster.
pub(crate) const USER_CLUSTER_LABEL: &str = "ottla.dev/user-of";

type SecretsByName = BTreeMap<String, Value>;

pub(super) fn read(
    platform: &dyn Platform,
    plan: &AdoptionPlan,
    findings: &mut Findings,
) -> Result<TopicsAndUsers> {
    let cluster = plan.name();
    let belongs_to_cluster = |user: &KafkaUser| user.spec.cluster == cluster && !user.belongs_to_tenant();
    let existing_users: Vec<KafkaUser> = resources::list(platform, USERS)?;
    let by_name: BTreeMap<_, _> =
        existing_users.iter().map(|user| (user.name_any(), belongs_to_cluster(user))).collect();

    let mut result = TopicsAndUsers::default();
    for (index, name) in plan.plain_users.keys().enumerate() {
        let user = bitnami_user(cluster, index, name);
        result.adopted_users.insert(user.name_any());
        if !by_name.contains_key(&user.name_any()) {
            result.new_users.push(user);
        }
    }
    for old in &strimzi_users(platform, plan)? {
        result.adopted_users.insert(resource_name(old).to_owned());
        if !by_name.contains_key(resource_name(old)) {
            result.new_users.extend(translate(cluster, old, findings));
        }
    }

    let conflicting_names = result.adopted_users.iter().filter(|name| by_name.get(*name) == Some(&false));
    findings.blockers.extend(conflicting_names.map(|name| name_conflict_message(USERS, name)));
    result.existing_users = existing_users.into_iter().filter(belongs_to_cluster).collect();

    if !result.new_users.is_empty() {
        let secrets =
            platform.list(SECRETS, "")?.into_iter().map(|secret| (json::name(&secret).to_owned(), secret));
        check_credentials(&mut result, plan, &secrets.collect(), findings);
    }
    Ok(result)
}

fn strimzi_users(platform: &dyn Platform, plan: &AdoptionPlan) -> Result<Vec<Value>> {
    let mut users = list_strimzi_resources(platform, plan, STRIMZI_USERS)?;
    users.retain(|user| !json::is_terminating(user));
    if users.is_empty() {
        return Ok(users);
    }

    let kafka = platform.get(STRIMZI_KAFKAS, &plan.source.name)?.unwrap_or_default();
    let prefix = json::text(&kafka, "/spec/entityOperator/userOperator/secretPrefix");
    Ok(users.into_iter().map(|user| with_secret_name(user, prefix)).collect())
}

/// The status of a new, paused or failed user does not name its Secret.
fn with_secret_name(user: Value, prefix: &str) -> Value {
    let has_secret = matches!(json::text(&user, "/spec/authentication/type"), "scram-sha-512" | "tls");
    if !has_secret || json::at(&user, "/status/secret").is_string() {
        return user;
    }
    merged(&user, &json!({"status": {"secret": format!("{prefix}{}", json::name(&user))}}))
}

pub(crate) fn is_user_secret_of_strimzi(secret: &Value) -> bool {
    json::label(secret, "strimzi.io/kind") == Some("KafkaUser")
        && json::label(secret, USER_CLUSTER_LABEL).is_none()
}

fn bitnami_user(cluster: &str, index: usize, user: &str) -> KafkaUser {
    let is_plain_name =
        user.len() <= 30 && user.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let name =
        if is_plain_name { format!("{cluster}-user-{user}") } else { format!("{cluster}-user-no-{index}") };

    let authentication = Authentication {
        type_: AuthenticationType::ScramSha512,
        password: None,
        validity_days: None,
        renewal_days: None,
    };
    let spec = KafkaUserSpec {
        cluster: cluster.to_owned(),
        user_name: Some(user.to_owned()),
        authentication: Some(authentication),
        ..KafkaUserSpec::default()
    };
    KafkaUser::new(&name, spec)
}

/// A KafkaUser is named after the old Secret, which can have a prefix.
fn resource_name(old: &Value) -> &str {
    json::at(old, "/status/secret").as_str().unwrap_or(json::name(old))
}

fn translate(cluster: &str, old: &Value, findings: &mut Findings) -> Option<KafkaUser> {
    let mut spec = report(ottla_convert::live::user(old, cluster), findings)?;
    spec.user_name = (resource_name(old) != json::name(old)).then(|| json::name(old).to_owned());

    if !json::is_condition_true(old, "Ready") || !json::is_generation_observed(old) {
        findings.warnings.insert(format!(
            "KafkaUser/{}: Strimzi has not applied its spec, and the commit grants the access in it",
            json::name(old)
        ));
    }
    Some(KafkaUser::new(resource_name(old), spec))
}

fn check_credentials(
    result: &mut TopicsAndUsers,
    plan: &AdoptionPlan,
    secrets: &SecretsByName,
    findings: &mut Findings,
) {
    for user in &result.new_users {
        let name = user.name_any();
        findings
            .blockers
            .extend(secret_problem(user, secrets).map(|problem| format!("KafkaUser/{name}: {problem}")));

        if let Some(password) = plan.plain_users.get(&user.username()) {
            if !is_valid_password(password) {
                let user = user.username();
                findings
                    .blockers
                    .insert(format!("the password of {user} is not one line of text: change it"));
            }
        } else if lacks_password(user, secrets) {
            findings
                .warnings
                .insert(format!("KafkaUser/{name} has no password in a Secret, and gets a new one"));
            result.users_without_password.insert(user.username());
        }
    }
}

/// Why the operator could not give the user its credentials.
fn secret_problem(user: &KafkaUser, secrets: &SecretsByName) -> Option<String> {
    let authentication =
        user.spec.authentication.as_ref().filter(|auth| auth.type_ != AuthenticationType::TlsExternal)?;
    if let Some(secret) = secrets.get(&user.name_any())
        && !is_user_secret_of_strimzi(secret)
        && json::label(secret, USER_CLUSTER_LABEL) != Some(user.spec.cluster.as_str())
    {
        return Some(format!(
            "Secret {} exists and does not belong to this user: rename it",
            json::name(secret)
        ));
    }

    let source = &authentication.password.as_ref()?.value_from.secret_key_ref;
    let problem = match secrets.get(&source.name).and_then(|secret| json::secret_text(secret, &source.key)) {
        Some(password) if is_valid_password(&password) => return None,
        Some(_) => "is not one line of text: check for a trailing newline",
        None => "does not exist: create it, or delete the user",
    };
    Some(format!("its password, the key {} of Secret {}, {problem}", source.key, source.name))
}

fn lacks_password(user: &KafkaUser, secrets: &SecretsByName) -> bool {
    let is_generated =
        |auth: &Authentication| auth.type_ == AuthenticationType::ScramSha512 && auth.password.is_none();
    user.spec.authentication.as_ref().is_some_and(is_generated)
        && secrets.get(&user.name_any()).and_then(|secret| json::secret_text(secret, "password")).is_none()
}

fn is_valid_password(password: &str) -> bool {
    !password.is_empty() && !password.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use ottla_api::user::Operation;

    use super::*;
    use crate::json::secret;

    fn translated_user(spec: &Value) -> KafkaUser {
        let old = json!({"kind": "KafkaUser", "metadata": {"name": "ada"}, "spec": spec, "status": {"secret": "kafka-ada"}});
        translate("demo", &old, &mut Findings::default()).unwrap()
    }

    #[test]
    fn keeps_principal_secret_name_and_legacy_acls() {
        let acl = json!({"resource": {"type": "topic", "name": "t"}, "operation": "Read"});
        let user = translated_user(&json!({"authorization": {"type": "simple", "acls": [acl]}}));
        assert_eq!(user.name_any(), "kafka-ada");
        assert_eq!(user.username(), "ada");
        assert_eq!(user.spec.cluster, "demo");

        let acls = user.spec.authorization.unwrap().acls;
        assert_eq!(acls[0].resource.name(), "t");
        assert_eq!(acls[0].operations, [Operation::Read]);
    }

    #[test]
    fn a_user_without_a_status_keeps_its_prefixed_secret() {
        for (type_, expected) in
            [("scram-sha-512", "kafka-ada"), ("tls", "kafka-ada"), ("tls-external", "ada")]
        {
            let old = json!({"metadata": {"name": "ada"}, "spec": {"authentication": {"type": type_}}});
            assert_eq!(resource_name(&with_secret_name(old, "kafka-")), expected);
        }
    }

    #[test]
    fn a_name_on_the_cluster_resource_is_ignored_as_in_strimzi() {
        let acl = json!({"resource": {"type": "cluster", "name": "my-cluster"}, "operations": ["Describe"]});
        let user = translated_user(&json!({"authorization": {"type": "simple", "acls": [acl]}}));
        assert_eq!(user.spec.authorization.unwrap().acls[0].resource.name, None);
    }

    #[test]
    fn reports_unusable_secrets() {
        let password = json!({"valueFrom": {"secretKeyRef": {"name": "vault", "key": "ada"}}});
        let user =
            translated_user(&json!({"authentication": {"type": "scram-sha-512", "password": password}}));
        let problem = |name: &str, key: &str, value: &str| {
            let secrets = SecretsByName::from([(name.to_owned(), secret(name, &json!({}), &[(key, value)]))]);
            secret_problem(&user, &secrets)
        };

        assert_eq!(problem("vault", "ada", "secret"), None);
        assert!(problem("other", "ada", "secret").unwrap().contains("does not exist"));
        assert!(problem("vault", "bob", "secret").unwrap().contains("does not exist"));
        assert!(problem("vault", "ada", "secret\n").unwrap().contains("trailing newline"));
        assert!(problem("kafka-ada", "ada", "secret").unwrap().contains("does not belong"));
    }
}
