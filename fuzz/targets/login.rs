//! Fuzzes SASL exchanges, client certificates, keystores and truststores. No input may authenticate without
//! the password, and a store must either load or be rejected with an error message.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_client::pkix::{ClientVerifier, Truststore, subject};
use ottla_client::stores::{read_keystore, read_truststore};
use ottla_config::{MappingRules, Mechanism, jaas};
use ottla_fuzz::flags;
use ottla_security::oauth::KeySet;
use ottla_security::sasl::{Credentials, Exchange, SaslStep, ScramCredential};
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier as _;

/// The public key of RFC 8037, A.2.
const KEYS: &[u8] =
    br#"{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

/// Gives every user credentials that the fuzzer's inputs are not derived from.
struct SecretCredentials;

impl Credentials for SecretCredentials {
    fn password(&self, _: &str) -> Option<&str> {
        Some("1c0f7a9e-9d0c-4d0b-8c3c-2f6f1b8f5a11")
    }

    fn scram(&self, mechanism: Mechanism, _: &str) -> Option<ScramCredential> {
        Some(ScramCredential::from_salted_password(mechanism, &[7; 32], vec![1; 20], 4096))
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((flags, data)) = flags(data) else { return };
    let Some(mechanism) = Mechanism::ALL.get(usize::from(flags)) else {
        drop(KeySet::read(data));
        let verifier = ClientVerifier { truststore: Truststore::default(), is_required: true };
        assert!(verifier.verify_client_cert(&data.into(), &[data.into()], UnixTime::now()).is_err());

        let text = String::from_utf8_lossy(data);
        drop((
            subject::of_certificate(data),
            subject::convert_legacy_format(&text),
            read_truststore(data, None),
        ));
        drop((
            jaas::parse_sections(&text),
            MappingRules::parse(&text).map(|rules| rules.apply("CN=ada,O=Shop")),
        ));
        if let Err(reason) = read_keystore(data, Some("changeit"), None) {
            assert!(!reason.to_string().is_empty());
        }
        return;
    };

    let mut exchange = Exchange::new(*mechanism);
    for message in data.split(|byte| *byte == b'\n') {
        match exchange.evaluate(message, &SecretCredentials) {
            Ok(SaslStep::Challenge(_)) => {}
            Ok(SaslStep::Authenticated(user, _)) => panic!("{user:?} was authenticated"),
            Ok(SaslStep::ValidateToken(bearer)) => {
                assert!(KeySet::read(KEYS).unwrap().verify(&bearer.token.0).is_err())
            }
            Err(reason) => return assert!(!reason.to_string().is_empty()),
        }
    }
});
