//! A cluster's initial SCRAM users, which let nodes authenticate to each other from the first start
//! (KIP-900): `--add-scram 'SCRAM-SHA-256=[name=ada,password=secret]'`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_client::scram_salt;
use ottla_quorum::VersionedRecord;
use ottla_quorum::metadata_version::MetadataVersion;
use ottla_security::sasl::{MAX_SCRAM_ITERATIONS, MIN_SCRAM_ITERATIONS, ScramCredential, scram_code};
use ottla_wire::Str;
use ottla_wire::records::metadata::UserScramCredentialRecord;

use crate::config::Mechanism;

/// A user name with its SCRAM credential.
#[derive(Debug, Clone)]
pub struct InitialScramUser {
    mechanism: Mechanism,
    name: String,
    credential: ScramCredential,
}

impl InitialScramUser {
    /// Reads `MECHANISM=[name=…,password=…,iterations=…,salt=…,saltedpassword=…]`. Values may be quoted.
    ///
    /// # Errors
    /// Describes the missing or invalid field. The message never contains the password.
    pub fn parse(text: &str) -> Result<Self, String> {
        const FORM: &str = "must be SCRAM-SHA-256=[name=ada,password=secret], or the same with SCRAM-SHA-512";
        let (mechanism, fields) = text.split_once('=').ok_or(FORM)?;
        let mechanism =
            Mechanism::from_name(mechanism.trim()).filter(|kind| *kind != Mechanism::Plain).ok_or(FORM)?;
        let fields = fields.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).ok_or(FORM)?;
        let mut fields = self::fields(fields).ok_or(FORM)?;

        let mut take = |name: &str| fields.remove(name);
        let name = take("name").filter(|name| !name.is_empty()).ok_or("name is missing")?;
        let password = take("password");
        let salted = take("saltedpassword");
        let iterations = take("iterations").map_or(Ok(MIN_SCRAM_ITERATIONS), |value| value.parse());
        let iterations =
            iterations.ok().filter(|count| (MIN_SCRAM_ITERATIONS..=MAX_SCRAM_ITERATIONS).contains(count));
        let iterations = iterations.ok_or_else(|| {
            format!("iterations must be from {MIN_SCRAM_ITERATIONS} to {MAX_SCRAM_ITERATIONS}")
        })?;
        let decode =
            |text: String| BASE64.decode(text).map_err(|_| "salt and saltedpassword must be base64-encoded");
        let salt = take("salt").map(decode).transpose()?;

        let credential = match (password, salted, salt) {
            (Some(_), Some(_), _) => {
                return Err("password and saltedpassword are mutually exclusive".to_owned());
            }
            (None, None, _) => return Err("password is missing".to_owned()),
            (None, Some(_), None) => {
                return Err("saltedpassword requires the salt that was used to compute it".to_owned());
            }
            (None, Some(salted), Some(salt)) => {
                ScramCredential::from_salted_password(mechanism, &decode(salted)?, salt, iterations)
            }
            (Some(password), None, salt) => {
                let salt = salt.map_or_else(random_salt, Ok)?;
                ScramCredential::from_password(mechanism, &password, salt, iterations)
            }
        };

        match fields.keys().next() {
            Some(unknown) => Err(format!("unknown field {unknown}")),
            None => Ok(Self { mechanism, name, credential }),
        }
    }

    /// The metadata record that creates the user.
    ///
    /// # Errors
    /// The metadata version does not support SCRAM.
    pub(super) fn record(&self, level: MetadataVersion) -> Result<VersionedRecord, String> {
        if !level.has_scram() {
            return Err(format!(
                "metadata.version {level} does not support SCRAM: --add-scram requires release 3.5 or later"
            ));
        }

        let ScramCredential { salt, stored_key, server_key, iterations } = self.credential.clone();
        let record = UserScramCredentialRecord {
            name: Str::from(self.name.as_str()),
            mechanism: scram_code(self.mechanism),
            salt: Bytes::from(salt),
            stored_key: Bytes::from(stored_key),
            server_key: Bytes::from(server_key),
            iterations,
            ..Default::default()
        };
        Ok(ottla_quorum::MetadataRecord::from(record).at(level))
    }
}

fn random_salt() -> Result<Vec<u8>, String> {
    let mut random = [0; 16];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| {
        "cannot create the SCRAM credential: failed to get random bytes from the operating system".to_owned()
    })?;
    Ok(scram_salt(random))
}

/// Parses fields of the form `a=b,c="d,e"`.
fn fields(text: &str) -> Option<BTreeMap<String, String>> {
    let mut fields = BTreeMap::new();
    let mut rest = text.trim().trim_end_matches(',');
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = match after.trim_start().strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_at(after.find(',').unwrap_or(after.len())),
        };

        let after = after.trim_start();
        let next = after.strip_prefix(',').unwrap_or(after);
        if next.len() == after.len() && !after.is_empty() {
            return None;
        }

        fields.insert(name.trim().to_owned(), value.trim().to_owned());
        rest = next.trim_start();
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_syntax_of_kafka_storage() {
        let salted = InitialScramUser::parse("SCRAM-SHA-256=[name=alice,salt=\"MWx2NHBkbnc0ZndxN25vdGN4bTB5Y3g0Mw==\",saltedpassword=\"mT0yyUUxnlJaC99HXgRTSYlbuqa4FSGtJCJfTMvjYCE=\",iterations=8192]").unwrap();
        let same = InitialScramUser::parse("SCRAM-SHA-256=[ name=alice, iterations=8192, password=alice-secret, salt=MWx2NHBkbnc0ZndxN25vdGN4bTB5Y3g0Mw== ]").unwrap();
        assert_eq!((&*salted.name, salted.credential.iterations), ("alice", 8192));
        assert_eq!((same.credential.stored_key.len(), same.credential.server_key.len()), (32, 32));

        let comma = InitialScramUser::parse("SCRAM-SHA-512=[name=\"a,b\",password=\"x=,y\"]").unwrap();
        assert_eq!((&*comma.name, comma.credential.iterations), ("a,b", 4096));
    }

    #[test]
    fn a_generated_salt_is_random_text() {
        let salt = || InitialScramUser::parse("SCRAM-SHA-512=[name=a,password=b]").unwrap().credential.salt;

        assert!(salt().iter().all(u8::is_ascii_alphanumeric));
        assert_ne!(salt(), salt());
    }

    #[test]
    fn errors_describe_the_problem_without_the_password() {
        for (text, expected) in [
            ("PLAIN=[name=a,password=secret]", "must be SCRAM-SHA-256=["),
            ("SCRAM-SHA-256=name=a,password=secret", "must be SCRAM-SHA-256=["),
            ("SCRAM-SHA-256=[name=\"a\"password=secret]", "must be SCRAM-SHA-256=["),
            ("SCRAM-SHA-256=[password=secret]", "name is missing"),
            ("SCRAM-SHA-256=[name=a]", "password is missing"),
            ("SCRAM-SHA-256=[name=a,saltedpassword=c2VjcmV0]", "requires the salt"),
            ("SCRAM-SHA-256=[name=a,password=secret,iterations=1]", "from 4096 to 16384"),
            ("SCRAM-SHA-256=[name=a,password=secret,color=red]", "unknown field color"),
        ] {
            let error = InitialScramUser::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("=secret]]"), "{text}: {error}");
        }
    }
}
