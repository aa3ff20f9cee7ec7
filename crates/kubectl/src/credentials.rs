//! The client certificate for a cluster's inter-broker port.
//!
//! The plugin generates a key and puts the public half into an annotation of the `KafkaCluster`. The operator
//! responds in a ConfigMap with a certificate that is valid for one hour.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use ottla_api::names;

use super::cluster::Cluster;
use super::kubectl::Kubectl;

/// Followed by the ID of a request.
const ANNOTATION_PREFIX: &str = ottla_api::names::CERTIFICATE_REQUEST_PREFIX;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs kubectl and returns its output.
type Run<'a> = &'a dyn Fn(&[&str]) -> anyhow::Result<String>;

/// All in PEM.
struct Credentials {
    key: String,
    certificate: String,
    ca: String,
}

/// The client's TLS properties. Brokers without inter-broker TLS need none.
pub fn properties(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<Vec<(&'static str, String)>> {
    if !cluster.has_inter_broker_tls() {
        return Ok(Vec::new());
    }

    let Credentials { key, certificate, ca } =
        obtain(&|arguments| kubectl.run(arguments), cluster, kubectl.use_operator_key, RESPONSE_TIMEOUT)?;

    // Host name verification is off, because no certificate covers 127.0.0.1. The brokers' certificates must
    // still be signed by the cluster CA.
    Ok(vec![
        ("security.protocol", "SSL".to_owned()),
        ("ssl.endpoint.identification.algorithm", String::new()),
        ("ssl.keystore.key", key),
        ("ssl.keystore.certificate.chain", certificate),
        ("ssl.truststore.certificates", ca),
    ])
}

/// Requests a short-lived certificate. The operator's own key is valid for months and cannot be revoked, so
/// it is used only with `--use-operator-key`.
fn obtain(
    run: Run<'_>,
    cluster: &Cluster,
    use_operator_key: bool,
    timeout: Duration,
) -> anyhow::Result<Credentials> {
    let secret = format!("secret/{}", names::operator_secret(&cluster.metadata.name));
    if use_operator_key {
        return read_secret(run, &secret);
    }

    request(run, cluster, timeout).map_err(|error| {
        anyhow!(
            "no short-lived certificate was issued for this command: {error:#}. To use the long-lived key in \
             {secret} instead, add --use-operator-key"
        )
    })
}

fn request(run: Run<'_>, cluster: &Cluster, timeout: Duration) -> anyhow::Result<Credentials> {
    let pair =
        ottla_pki::generate_key().context("failed to generate a key for the plugin's client certificate")?;
    let public_key = pair.public_key_pem();
    let mut random = [0; 8];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| anyhow!("failed to generate random bytes"))?;
    let id = format!("{:016x}", u64::from_be_bytes(random));

    let reference = cluster.reference();
    let now = jiff::Timestamp::now();
    run(&["annotate", &reference, &format!("{ANNOTATION_PREFIX}{id}={now}\n{public_key}")])?;
    let response = await_response(run, cluster, &id, timeout);
    // A leftover annotation is harmless: the certificate expires an hour after the annotation's timestamp.
    let _ = run(&["annotate", &reference, &format!("{ANNOTATION_PREFIX}{id}-")]);
    response.map(|(certificate, ca)| Credentials { key: pair.serialize_pem(), certificate, ca })
}

/// The certificate and the CA bundle.
fn await_response(
    run: Run<'_>,
    cluster: &Cluster,
    id: &str,
    timeout: Duration,
) -> anyhow::Result<(String, String)> {
    let name = format!("configmap/{}.kubectl", cluster.metadata.name);
    let start = Instant::now();
    loop {
        let data = run(&["get", &name, "--ignore-not-found", "--output=jsonpath={.data}"])?;
        let mut data: BTreeMap<String, String> = serde_json::from_str(&data).unwrap_or_default();
        if let Some(response) = data.remove(id).zip(data.remove("ca.crt")) {
            return Ok(response);
        }

        if start.elapsed() >= timeout {
            bail!(
                "the operator did not respond (it is down or older than this plugin, or this machine's \
                 clock is wrong)"
            );
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn read_secret(run: Run<'_>, secret: &str) -> anyhow::Result<Credentials> {
    let data: BTreeMap<String, String> =
        serde_json::from_str(&run(&["get", secret, "--output=jsonpath={.data}"])?)?;
    let file = |name: &str| -> anyhow::Result<String> {
        let encoded = data.get(name).with_context(|| format!("{secret} lacks {name}"))?;
        Ok(String::from_utf8(BASE64_STANDARD.decode(encoded)?)?)
    };
    Ok(Credentials { key: file("tls.key")?, certificate: file("tls.crt")?, ca: file("ca.crt")? })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair as _};
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer};
    use serde_json::json;

    use super::*;

    /// Returns the credentials and each kubectl command without its verb. The fake operator echoes the
    /// request as the certificate.
    fn obtain_with_fake_kubectl(
        operator_responds: bool,
        use_operator_key: bool,
    ) -> (anyhow::Result<Credentials>, Vec<String>) {
        let commands = RefCell::new(Vec::new());
        let response = RefCell::new(String::new());
        let run = |arguments: &[&str]| {
            commands.borrow_mut().push(arguments[1..].join(" "));
            let request = arguments[2]
                .strip_prefix(ANNOTATION_PREFIX)
                .and_then(|annotation| annotation.split_once('='));
            if let Some((id, value)) = request.filter(|_| operator_responds) {
                response.replace(json!({id: value, "ca.crt": "the CA"}).to_string());
            }

            let stored = BASE64_STANDARD.encode("stored");
            Ok(match arguments[1] {
                "secret/demo-admin-operator" => {
                    json!({"tls.key": stored, "tls.crt": stored, "ca.crt": stored}).to_string()
                }
                "configmap/demo.kubectl" => response.borrow().clone(),
                _ => String::new(),
            })
        };

        let cluster = serde_json::from_value(json!({"metadata": {"name": "demo"}})).unwrap();
        (obtain(&run, &cluster, use_operator_key, Duration::ZERO), commands.take())
    }

    #[test]
    fn only_the_public_key_leaves_this_machine_and_no_secret_is_read() {
        let (credentials, commands) = obtain_with_fake_kubectl(true, false);
        let credentials = credentials.unwrap();
        assert!(
            commands.iter().all(|command| !command.contains("secret/") && !command.contains("PRIVATE")),
            "{commands:?}"
        );
        assert!(commands.last().unwrap().ends_with('-'), "the annotation is removed: {commands:?}");

        let (time, public_key) = credentials.certificate.split_once('\n').unwrap();
        time.parse::<jiff::Timestamp>().unwrap();
        let sent = SubjectPublicKeyInfoDer::from_pem_slice(public_key.as_bytes()).unwrap();
        let key = PrivatePkcs8KeyDer::from_pem_slice(credentials.key.as_bytes()).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, key.secret_pkcs8_der()).unwrap();
        assert!(sent.ends_with(pair.public_key().as_ref()));
        assert_eq!(credentials.ca, "the CA");
    }

    #[test]
    fn the_operators_key_is_read_only_on_request() {
        let (credentials, commands) = obtain_with_fake_kubectl(false, true);
        assert_eq!(credentials.unwrap().key, "stored");
        assert_eq!(commands.len(), 1, "no certificate is requested: {commands:?}");

        let (credentials, commands) = obtain_with_fake_kubectl(false, false);
        assert!(credentials.is_err_and(|error| error.to_string().contains("--use-operator-key")));
        assert!(commands.iter().all(|command| !command.contains("secret/")), "{commands:?}");
        assert!(
            commands.iter().any(|command| command.ends_with('-')),
            "the annotation is removed: {commands:?}"
        );
    }
}
