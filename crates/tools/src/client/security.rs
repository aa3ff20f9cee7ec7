//! TLS and SASL as the properties of a Java client ask for them.

use std::path::Path;
use std::sync::Arc;

use ottla_client::stores::{self, AnyName, Contents};
use ottla_client::{Encryption, Login, Mechanism, Security};
use rustls::client::WebPkiServerVerifier;
use rustls::{ClientConfig, RootCertStore};

use crate::properties::{Properties, PropertyError, read};

type Result<T> = std::result::Result<T, PropertyError>;

/// How connections are protected.
pub(super) fn of(properties: &Properties) -> Result<Security> {
    let protocols = [
        ("PLAINTEXT", (false, false)),
        ("SSL", (true, false)),
        ("SASL_PLAINTEXT", (false, true)),
        ("SASL_SSL", (true, true)),
    ];
    let (has_tls, has_sasl) = properties.choice("security.protocol", &protocols)?;
    let tls = has_tls.then(|| tls(properties).map(Arc::new)).transpose()?;
    Ok(Security {
        encryption: tls.map(|settings| Encryption::new(move || Some(Arc::clone(&settings)), true)),
        login: has_sasl.then(|| login(properties).map(Arc::new)).transpose()?,
    })
}

fn login(properties: &Properties) -> Result<Login> {
    let mechanisms =
        [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512].map(|it| (it.name(), it));
    let named = properties.text("sasl.mechanism");
    named.ok_or_else(|| {
        PropertyError::value("sasl.mechanism", "is not set: the default, GSSAPI, is not served")
    })?;
    let mechanism = properties.choice("sasl.mechanism", &mechanisms)?;
    let wrong = |reason: String| PropertyError::value("sasl.jaas.config", reason);
    let entry = properties.raw("sasl.jaas.config").unwrap_or_default();
    let mut options = ottla_config::jaas::parse(entry).map_err(wrong)?.options;
    let is_token = options.get("tokenauth").is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let mut option = |name: &str| options.remove(name).ok_or_else(|| wrong(format!("lacks {name}=\"...\"")));
    Ok(Login { mechanism, user: option("username")?, password: option("password")?, is_token })
}

fn tls(properties: &Properties) -> Result<ClientConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots(properties)?), Arc::clone(&provider));
    let verifier =
        verifier.build().map_err(|_| PropertyError::value("ssl.truststore.location", "has no authority"))?;
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|error| PropertyError::value("ssl.enabled.protocols", error))?;
    let config = match properties.raw("ssl.endpoint.identification.algorithm").map(str::trim) {
        Some("") => config.dangerous().with_custom_certificate_verifier(Arc::new(AnyName(verifier))),
        _ => config.with_webpki_verifier(verifier),
    };
    match store(properties, "ssl.keystore", &["key", "certificate.chain"])? {
        None => Ok(config.with_no_client_auth()),
        Some(Contents { key: Some(key), chain, .. }) => {
            config.with_client_auth_cert(chain, key).map_err(|error| {
                PropertyError::value("ssl.keystore.location", format!("cannot be used: {error}"))
            })
        }
        Some(_) => Err(PropertyError::value("ssl.keystore.location", "has no key")),
    }
}

/// Without a truststore the public authorities count.
fn roots(properties: &Properties) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    match store(properties, "ssl.truststore", &["certificates"])? {
        Some(store) => drop(roots.add_parsable_certificates(store.trusted.into_iter().chain(store.chain))),
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
    }
    Ok(roots)
}

/// A store out of the file that `PREFIX.location` names, or out of the PEM in these keys.
fn store(properties: &Properties, prefix: &str, inline: &[&str]) -> Result<Option<Contents>> {
    let value = |name: &str| properties.text(&format!("{prefix}.{name}"));
    let bytes = match value("location") {
        Some(path) => read(Path::new(path))?,
        None => inline.iter().filter_map(|name| value(name)).collect::<String>().into_bytes(),
    };
    let contents = || stores::read(&bytes, value("password"), properties.text("ssl.key.password"));
    (!bytes.is_empty()).then(contents).transpose().map_err(|error| PropertyError::value(prefix, error))
}
