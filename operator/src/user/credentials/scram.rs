//! Creates and verifies SCRAM credentials (RFC 5802).
//!
//! To avoid rewriting an unchanged credential, the password is hashed with the stored salt and compared. With
//! a new salt, the hashes would always differ.

use crate::kafka::SaltedPassword;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use ottla_api::user::AuthenticationType;
use ottla_client::{ScramHash, memo, scram_salt};
use ottla_wire::records::metadata::UserScramCredentialRecord;
use std::num::NonZeroU32;

/// Kafka's minimum, and the default of its tools. It is enough for generated passwords, which cannot be
/// guessed.
const ITERATIONS: i32 = 4096;

/// A SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// `SCRAM-SHA-256`.
    Sha256,
    /// `SCRAM-SHA-512`.
    Sha512,
}

impl Mechanism {
    /// The mechanism of an authentication type. `None` for the types without a password.
    pub fn of(type_: AuthenticationType) -> Option<Self> {
        match type_ {
            AuthenticationType::ScramSha256 => Some(Self::Sha256),
            AuthenticationType::ScramSha512 => Some(Self::Sha512),
            AuthenticationType::Tls | AuthenticationType::TlsExternal => None,
        }
    }

    /// The protocol code, as in Kafka's `ScramMechanism`.
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// Hashes a password. `random` supplies the bytes for the salt.
    pub fn salted(self, password: &str, random: impl FnOnce(&mut [u8])) -> SaltedPassword {
        let mut bytes = [0; 16];
        random(&mut bytes);

        let salt = scram_salt(bytes);
        let hashed = self.hash(password, &salt, ITERATIONS);
        SaltedPassword { salt, iterations: ITERATIONS, password: hashed }
    }

    /// Whether the stored credential was derived from this password.
    pub fn matches(self, stored: &UserScramCredentialRecord, password: &str) -> bool {
        let hashed = self.hash(password, &stored.salt, stored.iterations);
        let stored_key = self.algorithm().stored_key(&self.algorithm().client_key(&hashed));
        verify_slices_are_equal(&stored_key, &stored.stored_key).is_ok()
    }

    fn algorithm(self) -> ScramHash {
        match self {
            Self::Sha256 => ScramHash::Sha256,
            Self::Sha512 => ScramHash::Sha512,
        }
    }

    fn hash(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let iterations = u32::try_from(iterations).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN);
        memo::of((self.code(), password, salt, iterations), || {
            self.algorithm().salted_password(password, salt, iterations)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn decoded(hexadecimal: &str) -> Bytes {
        let digits: Vec<_> = hexadecimal.chars().map(|digit| digit.to_digit(16).unwrap()).collect();
        digits.chunks(2).map(|pair| u8::try_from(pair[0] * 16 + pair[1]).unwrap()).collect()
    }

    #[test]
    fn verifies_the_rfc_7677_test_vector() {
        // RFC 7677, section 3.
        let stored = UserScramCredentialRecord {
            salt: decoded("5b6d99689d12358eeca04b141236fa81"),
            stored_key: decoded("586e5df283e6dceb5c3e791d8b8528ec191e664045ce971792e2e6b5bb13e2a6"),
            iterations: 4096,
            ..Default::default()
        };

        assert!(Mechanism::Sha256.matches(&stored, "pencil"));
        assert!(!Mechanism::Sha256.matches(&stored, "Pencil"));
        assert!(!Mechanism::Sha512.matches(&stored, "pencil"));
    }

    #[test]
    fn verifies_with_the_stored_salt_and_iteration_count() {
        // Computed with Python's hashlib.
        let stored_key = "8db1c47f1892c1b6e64fb69b38bbc078410bfa06e6ff170f86ac292d206378357a5ca6c059d88c21860a73f901da7238059027a3171b40d51f90879df766a7be";
        let stored = UserScramCredentialRecord {
            salt: (0..16).collect(),
            stored_key: decoded(stored_key),
            iterations: 8192,
            ..Default::default()
        };
        assert!(Mechanism::Sha512.matches(&stored, "pencil"));

        let invalid = UserScramCredentialRecord { iterations: -1, ..stored };
        assert!(!Mechanism::Sha512.matches(&invalid, "pencil"));
    }

    #[test]
    fn hashes_a_password_with_a_text_salt_from_the_supplied_bytes() {
        let salted = Mechanism::Sha512.salted("pencil", |salt| salt.fill(7));
        assert!(salted.salt.iter().all(u8::is_ascii_alphanumeric));
        assert_eq!((salted.salt, salted.iterations, salted.password.len()), (scram_salt([7; 16]), 4096, 64));
    }
}
