//! The client side of SCRAM (RFC 5802, RFC 7677), in which client and server authenticate each other.

use std::num::NonZeroU32;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::credentials::{Mechanism, SaslCredentials};
use super::hash::ScramHash;

const NONCE_BYTES: usize = 24;
/// Challenges with a higher iteration count are rejected. Kafka uses at most 16,384.
const MAX_ITERATIONS: u32 = 1 << 20;

/// The state of one SCRAM exchange.
#[derive(Debug)]
pub(crate) struct ScramClient<'a> {
    login: &'a SaslCredentials,
    /// The `client-first-message-bare`: the first message without its GS2 header.
    bare: String,
    nonce: String,
}

impl<'a> ScramClient<'a> {
    /// Starts an exchange with a random nonce. Returns `None` if the random number generator fails.
    pub(crate) fn begin(login: &'a SaslCredentials) -> Option<Self> {
        let mut random = [0; NONCE_BYTES];
        rand::fill(&mut random).ok()?;
        Some(Self::with_nonce(login, BASE64.encode(random)))
    }

    fn with_nonce(login: &'a SaslCredentials, nonce: String) -> Self {
        let user = login.user.replace('=', "=3D").replace(',', "=2C");
        let extension = if login.is_token { ",tokenauth=true" } else { "" };
        Self { login, bare: format!("n={user},r={nonce}{extension}"), nonce }
    }

    /// The `client-first-message`.
    pub(crate) fn client_first(&self) -> Vec<u8> {
        format!("n,,{}", self.bare).into_bytes()
    }

    /// Returns the `client-final-message` and the expected `server-final-message`, or `None` if the challenge
    /// is invalid.
    pub(crate) fn client_final(&self, challenge: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let challenge = std::str::from_utf8(challenge).ok()?;
        let mut fields = challenge.split(',');
        let nonce = fields.next()?.strip_prefix("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = BASE64.decode(fields.next()?.strip_prefix("s=")?).ok()?;
        let iterations: NonZeroU32 = fields.next()?.strip_prefix("i=")?.parse().ok()?;
        if iterations.get() > MAX_ITERATIONS {
            return None;
        }

        let hash = self.hash();
        let salted = hash.salted_password(&self.login.password, &salt, iterations);
        let client_key = hash.client_key(&salted);
        let without_proof = format!("c=biws,r={nonce}");
        let auth_message = format!("{},{challenge},{without_proof}", self.bare);
        let signature = hash.sign(&hash.stored_key(&client_key), auth_message.as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, sign)| key ^ sign).collect();

        let server_signature = hash.sign(&hash.server_key(&salted), auth_message.as_bytes());
        let expected = format!("v={}", BASE64.encode(server_signature));
        Some((format!("{without_proof},p={}", BASE64.encode(proof)).into_bytes(), expected.into_bytes()))
    }

    fn hash(&self) -> ScramHash {
        match self.login.mechanism {
            Mechanism::ScramSha512 => ScramHash::Sha512,
            _ => ScramHash::Sha256,
        }
    }
}

/// Compares the server's final message with the expected one in constant time.
pub(crate) fn is_valid_server_final(received: &[u8], expected: &[u8]) -> bool {
    verify_slices_are_equal(received, expected).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_the_rfc_7677_example() {
        let user = "user".to_owned();
        let password = "pencil".to_owned();
        let login = SaslCredentials { mechanism: Mechanism::ScramSha256, user, password, is_token: false };
        let scram = ScramClient::with_nonce(&login, "rOprNGfwEbeRWgbNEkqO".to_owned());
        assert_eq!(scram.client_first(), b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");

        let challenge =
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (proof, expected) = scram.client_final(challenge.as_bytes()).unwrap();
        let signed = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let expected_proof = format!("{signed},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        assert_eq!(proof, expected_proof.as_bytes());
        assert!(is_valid_server_final(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=", &expected));
    }

    #[test]
    fn rejects_invalid_challenges() {
        let user = "a=b,c".to_owned();
        let password = "x".to_owned();
        let login = SaslCredentials { mechanism: Mechanism::ScramSha512, user, password, is_token: false };
        let scram = ScramClient::with_nonce(&login, "mine".to_owned());
        assert_eq!(scram.client_first(), b"n,,n=a=3Db=2Cc,r=mine");
        assert!(scram.client_final(b"r=mine+its,s=AAAA,i=4096").is_some());

        for invalid in [
            "",
            "r=its,s=AAAA,i=4096",
            "r=mine,s=?,i=4096",
            "r=mine,s=AAAA,i=0",
            "r=mine,s=AAAA,i=4294967295",
        ] {
            assert!(scram.client_final(invalid.as_bytes()).is_none(), "{invalid}");
        }
    }
}
