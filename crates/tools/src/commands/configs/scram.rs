//! SCRAM credentials. The broker receives a salted hash, never the password.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use anyhow::{Context as _, anyhow};
use ottla_client::{ScramHash, scram_salt};
use ottla_wire::ErrorCode;
use ottla_wire::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_wire::messages::describe_user_scram_credentials_request::UserName;
use ottla_wire::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use serde_json::json;

use crate::client::{Client, ConfigChange, check};
use crate::output::{Output, joined};

const MECHANISMS: [(&str, i8, ScramHash); 2] =
    [("SCRAM-SHA-256", 1, ScramHash::Sha256), ("SCRAM-SHA-512", 2, ScramHash::Sha512)];
/// The range that brokers accept. The minimum is the default.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=16384;

/// Whether a config key is the name of a SCRAM mechanism.
pub fn is_mechanism(key: &str) -> bool {
    MECHANISMS.iter().any(|(name, ..)| *name == key)
}

/// Prints the SCRAM mechanisms and iteration counts of one user, or of all users.
pub async fn describe(client: &Client, user: Option<&str>, out: Output) -> anyhow::Result<()> {
    let users = user.map(|name| vec![UserName { name: name.into(), ..Default::default() }]);
    let mut response =
        client.send(&DescribeUserScramCredentialsRequest { users, ..Default::default() }).await?;
    check(response.error_code, response.error_message.as_ref())?;

    response.results.sort_by(|one, other| one.user.cmp(&other.user));
    for result in
        response.results.iter().filter(|result| result.error_code != ErrorCode::ResourceNotFound.code())
    {
        check(result.error_code, result.error_message.as_ref())?;
        let name = |code| {
            MECHANISMS.iter().find(|(_, known, _)| *known == code).map_or("UNKNOWN", |(name, ..)| name)
        };
        let iterations_by_mechanism: BTreeMap<_, _> = result
            .credential_infos
            .iter()
            .map(|credential| (name(credential.mechanism), credential.iterations))
            .collect();
        let summary = joined(
            iterations_by_mechanism
                .iter()
                .map(|(name, iterations)| format!("{name}=iterations={iterations}")),
            ", ",
        );
        let text = format!("SCRAM credential configs for user-principal '{}' are {summary}", result.user);
        out.result(&json!({"user": &*result.user, "iterations": iterations_by_mechanism}), text);
    }
    Ok(())
}

/// Sets and removes a user's SCRAM credentials.
pub async fn alter(client: &Client, user: &str, changes: &[ConfigChange]) -> anyhow::Result<()> {
    let mut request = AlterUserScramCredentialsRequest::default();
    for (key, mechanism, hash) in MECHANISMS {
        for (_, value) in changes.iter().filter(|(changed, _)| changed == key) {
            let Some(value) = value else {
                request.deletions.push(ScramCredentialDeletion {
                    name: user.into(),
                    mechanism,
                    ..Default::default()
                });
                continue;
            };

            let usage = || {
                format!(
                    "expected {key}=[password=SECRET], or [iterations=N,password=SECRET] with N from 4096 to 16384"
                )
            };
            let (iterations, password) = parse_credential(value).with_context(usage)?;

            let salt = random_salt()?;
            request.upsertions.push(ScramCredentialUpsertion {
                name: user.into(),
                mechanism,
                iterations: iterations.get().cast_signed(),
                salted_password: hash.salted_password(password, &salt, iterations).into(),
                salt: salt.into(),
                ..Default::default()
            });
        }
    }

    Ok(client
        .send(&request)
        .await?
        .results
        .iter()
        .try_for_each(|result| check(result.error_code, result.error_message.as_ref()))?)
}

fn random_salt() -> anyhow::Result<Vec<u8>> {
    let mut random = [0; 16];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| {
        anyhow!(
            "cannot create the SCRAM credential: the system's random number generator failed on the machine \
             that runs this tool"
        )
    })?;
    Ok(scram_salt(random))
}

fn parse_credential(text: &str) -> Option<(NonZeroU32, &str)> {
    let (count, rest) =
        text.strip_prefix("iterations=").map_or(Some(("-1", text)), |rest| rest.split_once(','))?;
    let count = if count == "-1" {
        *ITERATIONS.start()
    } else {
        count.parse().ok().filter(|count| ITERATIONS.contains(count))?
    };
    Some((NonZeroU32::new(count)?, rest.strip_prefix("password=")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_salt_is_random_text() {
        assert!(random_salt().unwrap().iter().all(u8::is_ascii_alphanumeric));
        assert_ne!(random_salt().unwrap(), random_salt().unwrap());
    }
}
