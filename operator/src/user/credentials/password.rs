//! Selects a user's password. In order of precedence, it comes from the user-provided Secret, from the user's
//! own Secret, or is generated. A generated password never replaces an existing one.

use super::secret::{PASSWORD, USER_OF, is_ours, text};
use crate::ids;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt};
use ottla_api::{KafkaUser, conditions::Outcome, names};

/// Length of a generated password, in characters.
const LENGTH: usize = 32;
const KINDS: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

/// The current Secrets of a user.
#[derive(Default)]
pub struct Secrets {
    /// The Secret with the resource's name. The operator may not be its owner.
    pub own: Option<Secret>,
    /// The Secret that `spec.authentication.password` refers to.
    pub given: Option<Secret>,
}

impl Secrets {
    /// Reads them consistently. A stale copy from the API server's cache would bring back an old password.
    ///
    /// # Errors
    /// Fails if a request to the API server fails.
    pub async fn read(user: &KafkaUser, client: &Client) -> Result<Self, kube::Error> {
        let api: Api<Secret> = Api::namespaced(client.clone(), &user.namespace().unwrap_or_default());
        let given = match source(user) {
            Some((name, _)) => api.get_opt(name).await?,
            None => None,
        };
        Ok(Self { own: api.get_opt(&user.name_any()).await?, given })
    }

    /// The `resourceVersion` of each Secret.
    pub fn versions(&self) -> [Option<String>; 2] {
        [&self.own, &self.given].map(|it| it.as_ref().and_then(Secret::resource_version))
    }
}

/// Checks that the operator may write the Secret with the resource's name.
///
/// # Errors
/// Returns the outcome to report if the Secret exists and is not managed by the operator.
pub fn refuse_foreign(user: &KafkaUser, secrets: &Secrets) -> Result<(), Outcome> {
    if secrets.own.as_ref().is_none_or(|it| is_ours(it, &user.spec.cluster)) {
        return Ok(());
    }

    let name = user.name_any();
    let message = format!(
        "Secret {name} already exists and does not belong to this KafkaUser: rename or delete the Secret, \
         or give the KafkaUser another name"
    );
    Err(Outcome::degraded("NameTaken", message, false))
}

/// The Secret name and key in `spec.authentication.password`.
pub fn source(user: &KafkaUser) -> Option<(&str, &str)> {
    let source = &user.spec.authentication.as_ref()?.password.as_ref()?.value_from.secret_key_ref;
    Some((&source.name, &source.key))
}

/// Returns the password, or `None` if one must be generated. `is_foreign` means that the user has a password
/// in Kafka that this resource did not create.
///
/// # Errors
/// Returns the outcome to report if there is no usable password and none may be generated.
pub fn find<'a>(
    user: &KafkaUser,
    secrets: &'a Secrets,
    is_foreign: bool,
) -> Result<Option<&'a str>, Outcome> {
    let wrong = |reason, message| Err(Outcome::degraded(reason, message, false));
    if let Some((name, key)) = source(user) {
        let field = "spec.authentication.password";
        let Some(secret) = &secrets.given else {
            return wrong("SecretNotFound", format!("{field}: Secret {name} does not exist"));
        };
        if is_reserved(secret, key, &user.spec.cluster) {
            let why = "belongs to the operator. Put the password into a Secret of your own";
            return wrong("InvalidPassword", format!("{field}: Secret {name} {why}"));
        }
        if !secret.data.iter().any(|it| it.contains_key(key)) {
            return wrong("SecretNotFound", format!("{field}: Secret {name} has no key {key}"));
        }

        return match text(secret, key).filter(|it| is_usable(it)) {
            Some(password) => Ok(Some(password)),
            None => {
                let why = "must be a single line of text; check for a trailing newline, which `echo` \
                    without `-n` adds";
                wrong("InvalidPassword", format!("{field}: key {key} of Secret {name} {why}"))
            }
        };
    }

    if let Some(password) = secrets.own.as_ref().and_then(|it| text(it, PASSWORD)).filter(|it| is_usable(it))
    {
        return Ok(Some(password));
    }

    if is_foreign {
        let name = user.username();
        let message = format!(
            "user {name} already has a password that this KafkaUser did not create: provide it in \
             spec.authentication.password, or delete it with kafka-configs.sh --delete-config"
        );
        return wrong("PasswordExists", message);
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
    let shared = [
        names::authority_secret,
        names::clients_authority_secret,
        names::trust_secret,
        names::operator_secret,
    ];
    labels.get("app.kubernetes.io/managed-by").is_some_and(|it| it == names::FIELD_MANAGER)
        || shared.iter().any(|name| name(cluster) == secret.name_any())
}

fn is_usable(password: &str) -> bool {
    !password.is_empty() && !password.contains(char::is_control)
}

/// Generates a password from the bytes that `random` supplies.
pub fn made_up(mut random: impl FnMut(&mut [u8])) -> String {
    let mut password = String::new();
    while password.len() < LENGTH {
        let mut byte = [0];
        random(&mut byte);
        // Discard the highest values to avoid modulo bias.
        let kind = byte.first().filter(|it| usize::from(**it) < 4 * KINDS.len());
        let character = kind.and_then(|it| KINDS.get(usize::from(*it) % KINDS.len()));
        password.extend(character.map(|it| char::from(*it)));
    }
    password
}

/// Generates a random password.
pub fn fresh() -> String {
    made_up(ids::fill)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fixtures::user, user::credentials::secret};
    use k8s_openapi::ByteString;
    use serde_json::json;

    fn given() -> KafkaUser {
        let reference = json!({"valueFrom": {"secretKeyRef": {"name": "chosen", "key": "word"}}});
        user("ada", 0, &json!({"authentication": {"type": "scram-sha-512", "password": reference}}))
    }

    fn holding(key: &str, value: &str) -> Option<Secret> {
        let data = secret::Data::from([(key.to_owned(), ByteString(value.as_bytes().to_vec()))]);
        let mut secret = secret::secret(&given(), data);
        secret.metadata.labels.take_if(|_| key != PASSWORD);
        Some(secret)
    }

    fn reason(user: &KafkaUser, secrets: &Secrets, is_foreign: bool) -> &'static str {
        find(user, secrets, is_foreign).unwrap_err().reason
    }

    #[test]
    fn the_one_that_is_named_counts_and_what_is_wrong_with_it_is_told() {
        let own = || holding("password", "old");
        let secrets = Secrets { own: own(), given: holding("word", "chosen") };
        assert_eq!(find(&given(), &secrets, true), Ok(Some("chosen")));
        assert_eq!(reason(&given(), &Secrets { own: own(), given: None }, false), "SecretNotFound");

        for (key, value, expected) in [
            ("another", "chosen", "SecretNotFound"),
            ("word", "chosen\n", "InvalidPassword"),
            ("word", "", "InvalidPassword"),
        ] {
            let secrets = Secrets { own: own(), given: holding(key, value) };
            let told = find(&given(), &secrets, false).unwrap_err();
            assert_eq!(told.reason, expected);
            assert!(!told.message.contains("chosen\n"), "no password in a message");
        }
    }

    #[test]
    fn the_operators_secrets_are_no_source_of_passwords() {
        let of_user = holding(PASSWORD, "").unwrap().metadata.labels;
        for (name, labels) in [
            ("other-cluster-ca-cert", Some(names::labels("other"))),
            ("demo-admin-ca", None),
            ("bob", of_user),
        ] {
            let mut secret = holding("word", "private").unwrap();
            (secret.metadata.name, secret.metadata.labels) = (Some(name.to_owned()), labels);
            assert_eq!(
                reason(&given(), &Secrets { own: None, given: Some(secret) }, false),
                "InvalidPassword"
            );
        }

        assert!(!is_reserved(&holding(PASSWORD, "shared").unwrap(), PASSWORD, "demo"));
    }

    #[test]
    fn one_that_there_is_stays_and_a_new_one_replaces_none() {
        let user = user("ada", 0, &json!({"authentication": {"type": "scram-sha-512"}}));
        let there = Secrets { own: holding("password", "old"), given: None };
        assert_eq!(find(&user, &there, true), Ok(Some("old")));
        assert_eq!(find(&user, &Secrets::default(), false), Ok(None), "the first one");
        assert_eq!(reason(&user, &Secrets::default(), true), "PasswordExists");

        let emptied = Secrets { own: holding("password", ""), given: None };
        assert_eq!(find(&user, &emptied, false), Ok(None));
    }

    #[test]
    fn a_secret_of_somebody_else_is_left_alone() {
        let mut foreign = holding("password", "theirs");
        foreign.as_mut().unwrap().metadata.labels = None;
        let secrets = Secrets { own: foreign, given: None };

        assert_eq!(refuse_foreign(&given(), &secrets).unwrap_err().reason, "NameTaken");
        assert_eq!(refuse_foreign(&given(), &Secrets::default()), Ok(()));
    }

    #[test]
    fn passwords_are_long_and_of_letters_and_digits() {
        let mut next = 0_u8;
        let password = made_up(|bytes| {
            next = next.wrapping_add(97);
            bytes.fill(next);
        });

        assert_eq!(password.len(), LENGTH);
        assert!(password.bytes().all(|it| it.is_ascii_alphanumeric()), "{password}");
        assert_ne!(fresh(), fresh());
    }
}
