//! Selects a user's password. In order of precedence, it comes from the user-provided Secret, from the user's
//! own Secret, or is generated. A generated password never replaces an existing one.

use super::secret::{PASSWORD, USER_OF, is_managed_secret, text};
use crate::{cluster::observe::ignore_invalid_name, ids};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt};
use ottla_api::{
    KafkaUser,
    conditions::Outcome,
    names,
    reasons::user::{INVALID_PASSWORD, NAME_TAKEN, PASSWORD_EXISTS, SECRET_NOT_FOUND},
};

/// Length of a generated password, in characters.
const LENGTH: usize = 32;
const ALPHABET: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

/// The current Secrets of a user.
#[derive(Default)]
pub struct Secrets {
    /// The Secret with the resource's name. The operator may not be its owner.
    pub user_secret: Option<Secret>,
    /// The Secret that `spec.authentication.password` refers to.
    pub provided: Option<Secret>,
}

impl Secrets {
    /// Reads both Secrets, bypassing the API server's cache. A stale copy would bring back an old password.
    ///
    /// # Errors
    /// Fails if a request to the API server fails.
    pub async fn read(user: &KafkaUser, client: &Client) -> Result<Self, kube::Error> {
        let api: Api<Secret> = Api::namespaced(client.clone(), &user.namespace().unwrap_or_default());
        let provided = match source(user) {
            Some((name, _)) => ignore_invalid_name(api.get_opt(name).await)?,
            None => None,
        };
        Ok(Self { user_secret: api.get_opt(&user.name_any()).await?, provided })
    }

    /// The `resourceVersion` of each Secret.
    pub fn versions(&self) -> [Option<String>; 2] {
        [&self.user_secret, &self.provided].map(|secret| secret.as_ref().and_then(Secret::resource_version))
    }
}

/// Checks that the operator may write the Secret with the resource's name.
///
/// # Errors
/// Returns the outcome to report if the Secret exists and is not managed by the operator.
pub fn check_secret_ownership(user: &KafkaUser, secrets: &Secrets) -> Result<(), Outcome> {
    if secrets.user_secret.as_ref().is_none_or(|secret| is_managed_secret(secret, &user.spec.cluster)) {
        return Ok(());
    }

    let name = user.name_any();
    let message = format!(
        "Secret {name} already exists and does not belong to this KafkaUser: rename or delete the Secret, \
         or give the KafkaUser another name"
    );
    Err(Outcome::degraded(NAME_TAKEN, message, false))
}

/// The Secret name and key in `spec.authentication.password`.
pub fn source(user: &KafkaUser) -> Option<(&str, &str)> {
    let source = &user.spec.authentication.as_ref()?.password.as_ref()?.value_from.secret_key_ref;
    Some((&source.name, &source.key))
}

/// Returns the password, or `None` if one must be generated. `has_unmanaged_password` means that the user has
/// a password in Kafka that this resource did not create.
///
/// # Errors
/// Returns the outcome to report if there is no usable password and none may be generated.
pub fn find<'a>(
    user: &KafkaUser,
    secrets: &'a Secrets,
    has_unmanaged_password: bool,
) -> Result<Option<&'a str>, Outcome> {
    let reject = |reason, message| Err(Outcome::degraded(reason, message, false));
    if let Some((name, key)) = source(user) {
        let field = "spec.authentication.password";
        let Some(secret) = &secrets.provided else {
            return reject(SECRET_NOT_FOUND, format!("{field}: Secret {name} does not exist"));
        };
        if is_reserved(secret, key, &user.spec.cluster) {
            let problem = "belongs to the operator. Put the password into a Secret of your own";
            return reject(INVALID_PASSWORD, format!("{field}: Secret {name} {problem}"));
        }
        if !secret.data.iter().any(|data| data.contains_key(key)) {
            return reject(SECRET_NOT_FOUND, format!("{field}: Secret {name} has no key {key}"));
        }

        return match text(secret, key).filter(|password| is_usable(password)) {
            Some(password) => Ok(Some(password)),
            None => {
                let problem = "must be a single line of text; check for a trailing newline, which `echo` \
                    without `-n` adds";
                reject(INVALID_PASSWORD, format!("{field}: key {key} of Secret {name} {problem}"))
            }
        };
    }

    if let Some(password) = secrets
        .user_secret
        .as_ref()
        .and_then(|secret| text(secret, PASSWORD))
        .filter(|password| is_usable(password))
    {
        return Ok(Some(password));
    }

    if has_unmanaged_password {
        let name = user.username();
        let message = format!(
            "user {name} already has a password that this KafkaUser did not create: provide it in \
             spec.authentication.password, or delete it with kafka-configs.sh --delete-config"
        );
        return reject(PASSWORD_EXISTS, message);
    }

    Ok(None)
}

/// Whether this is a key of one of the operator's Secrets, other than the password of a user.
fn is_reserved(secret: &Secret, key: &str, cluster: &str) -> bool {
    let labels = secret.labels();
    if labels.contains_key(USER_OF) {
        return key != PASSWORD;
    }

    // A restore can lose labels.
    let shared =
        [names::cluster_ca_secret, names::clients_ca_secret, names::trust_secret, names::operator_secret];
    labels.get("app.kubernetes.io/managed-by").is_some_and(|manager| manager == names::FIELD_MANAGER)
        || shared.iter().any(|name| name(cluster) == secret.name_any())
}

fn is_usable(password: &str) -> bool {
    !password.is_empty() && !password.contains(char::is_control)
}

/// Generates a password from the bytes that `random` supplies.
pub fn generate_with(mut random: impl FnMut(&mut [u8])) -> String {
    let mut password = String::new();
    while password.len() < LENGTH {
        let mut byte = [0];
        random(&mut byte);
        // Discard the highest values to avoid modulo bias.
        let unbiased = byte.first().filter(|value| usize::from(**value) < 4 * ALPHABET.len());
        let character = unbiased.and_then(|value| ALPHABET.get(usize::from(*value) % ALPHABET.len()));
        password.extend(character.map(|ascii| char::from(*ascii)));
    }
    password
}

/// Generates a random password.
pub fn generate() -> String {
    generate_with(ids::fill)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fixtures::user, user::credentials::secret};
    use k8s_openapi::ByteString;
    use serde_json::json;

    fn user_with_provided_password() -> KafkaUser {
        let reference = json!({"valueFrom": {"secretKeyRef": {"name": "chosen", "key": "word"}}});
        user("ada", 0, &json!({"authentication": {"type": "scram-sha-512", "password": reference}}))
    }

    fn secret_with(key: &str, value: &str) -> Option<Secret> {
        let data = secret::Data::from([(key.to_owned(), ByteString(value.as_bytes().to_vec()))]);
        let mut secret = secret::secret(&user_with_provided_password(), data);
        secret.metadata.labels.take_if(|_| key != PASSWORD);
        Some(secret)
    }

    fn reason(user: &KafkaUser, secrets: &Secrets, has_unmanaged_password: bool) -> &'static str {
        find(user, secrets, has_unmanaged_password).unwrap_err().reason.as_str()
    }

    #[test]
    fn a_provided_password_takes_precedence_and_is_validated() {
        let user_secret = || secret_with("password", "old");
        let secrets = Secrets { user_secret: user_secret(), provided: secret_with("word", "chosen") };
        assert_eq!(find(&user_with_provided_password(), &secrets, true), Ok(Some("chosen")));
        assert_eq!(
            reason(
                &user_with_provided_password(),
                &Secrets { user_secret: user_secret(), provided: None },
                false
            ),
            "SecretNotFound"
        );

        for (key, value, expected) in [
            ("another", "chosen", "SecretNotFound"),
            ("word", "chosen\n", "InvalidPassword"),
            ("word", "", "InvalidPassword"),
        ] {
            let secrets = Secrets { user_secret: user_secret(), provided: secret_with(key, value) };
            let outcome = find(&user_with_provided_password(), &secrets, false).unwrap_err();
            assert_eq!(outcome.reason, expected);
            assert!(!outcome.message.contains("chosen\n"), "no password in a message");
        }
    }

    #[test]
    fn rejects_the_operators_secrets_as_a_password_source() {
        let user_labels = secret_with(PASSWORD, "").unwrap().metadata.labels;
        for (name, labels) in [
            ("other-cluster-ca-cert", Some(names::labels("other"))),
            ("demo-admin-ca", None),
            ("bob", user_labels),
        ] {
            let mut secret = secret_with("word", "private").unwrap();
            (secret.metadata.name, secret.metadata.labels) = (Some(name.to_owned()), labels);
            assert_eq!(
                reason(
                    &user_with_provided_password(),
                    &Secrets { user_secret: None, provided: Some(secret) },
                    false
                ),
                "InvalidPassword"
            );
        }

        assert!(!is_reserved(&secret_with(PASSWORD, "shared").unwrap(), PASSWORD, "demo"));
    }

    #[test]
    fn never_replaces_an_existing_password_with_a_generated_one() {
        let user = user("ada", 0, &json!({"authentication": {"type": "scram-sha-512"}}));
        let existing = Secrets { user_secret: secret_with("password", "old"), provided: None };
        assert_eq!(find(&user, &existing, true), Ok(Some("old")));
        assert_eq!(find(&user, &Secrets::default(), false), Ok(None), "a new user gets a generated password");
        assert_eq!(reason(&user, &Secrets::default(), true), "PasswordExists");

        let emptied = Secrets { user_secret: secret_with("password", ""), provided: None };
        assert_eq!(find(&user, &emptied, false), Ok(None));
    }

    #[tokio::test]
    async fn a_secret_name_with_a_namespace_counts_as_missing() {
        let reference = json!({"valueFrom": {"secretKeyRef": {"name": "shop/chosen", "key": "word"}}});
        let user =
            user("ada", 0, &json!({"authentication": {"type": "scram-sha-512", "password": reference}}));
        let context = crate::fixtures::SecretStore::default().context(Vec::new());

        let secrets = Secrets::read(&user, context.writer.client()).await.unwrap();

        assert_eq!(secrets.provided, None);
    }

    #[test]
    fn does_not_overwrite_an_unmanaged_secret() {
        let mut unmanaged = secret_with("password", "theirs");
        unmanaged.as_mut().unwrap().metadata.labels = None;
        let secrets = Secrets { user_secret: unmanaged, provided: None };

        assert_eq!(
            check_secret_ownership(&user_with_provided_password(), &secrets).unwrap_err().reason,
            "NameTaken"
        );
        assert_eq!(check_secret_ownership(&user_with_provided_password(), &Secrets::default()), Ok(()));
    }

    #[test]
    fn generated_passwords_are_long_and_alphanumeric() {
        let mut next = 0_u8;
        let password = generate_with(|bytes| {
            next = next.wrapping_add(97);
            bytes.fill(next);
        });

        assert_eq!(password.len(), LENGTH);
        assert!(password.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{password}");
        assert_ne!(generate(), generate());
    }
}
