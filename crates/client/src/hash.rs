//! SCRAM key derivation (RFC 5802, RFC 7677), for clients, servers and code that stores credentials.

use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};

/// The digits that 128 bits need in base 36.
const SALT_LEN: usize = 25;

/// Turns random bytes into a salt of digits and lowercase letters, like Kafka's. Some clients, such as
/// kafka-ts, decode the salt as text, and cannot authenticate with other bytes.
pub fn scram_salt(random: [u8; 16]) -> Vec<u8> {
    let mut number = u128::from_be_bytes(random);
    let mut salt = Vec::with_capacity(SALT_LEN);
    for _ in 0..SALT_LEN {
        let digit = u8::try_from(number % 36).expect("below 36");
        salt.push(if digit < 10 { b'0' + digit } else { b'a' + digit - 10 });
        number /= 36;
    }
    salt
}

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScramHash {
    /// `SCRAM-SHA-256`.
    Sha256,
    /// `SCRAM-SHA-512`.
    Sha512,
}

impl ScramHash {
    /// Derives `SaltedPassword` with PBKDF2.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let (algorithm, length) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };

        let mut salted = vec![0; length];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    /// Derives `ClientKey`, which the client proves that it has.
    pub fn client_key(self, salted: &[u8]) -> Vec<u8> {
        self.sign(salted, b"Client Key")
    }

    /// Derives `ServerKey`, with which the server proves that it has the user's credential.
    pub fn server_key(self, salted: &[u8]) -> Vec<u8> {
        self.sign(salted, b"Server Key")
    }

    /// Derives `StoredKey`, the hash of the client key that the server stores.
    pub fn stored_key(self, client_key: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, client_key).as_ref().to_vec()
    }

    /// Computes the HMAC of `message`.
    pub fn sign(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_salt_is_text_that_keeps_all_random_bits() {
        for number in [0, 1, 1 << 127, u128::MAX] {
            let salt = String::from_utf8(scram_salt(number.to_be_bytes())).unwrap();
            let digits: String = salt.chars().rev().collect();
            assert_eq!((salt.len(), u128::from_str_radix(&digits, 36)), (SALT_LEN, Ok(number)));
        }
    }
}
