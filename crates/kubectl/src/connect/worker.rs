//! Calls the REST API of a worker through a port forward, with the client certificate of its `KafkaConnect`.

use std::time::Duration;

use anyhow::{Context as _, bail};
use ottla_api::connect::names::{self, REST_PORT};
use ottla_api::json::{secret_text, text};
use ottla_api::names::{CA_FILE, CERTIFICATE_FILE, KEY_FILE};
use ottla_client::admin::{AdminClient, Identity};
use serde_json::Value;

use crate::connect_resources::CONNECTS;
use crate::kubectl::Kubectl;
use crate::tunnel::{Tunnel, local_address};

/// A worker gives up on a request after 90 s.
const TIMEOUT: Duration = Duration::from_secs(95);
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// A rebalance usually ends within seconds.
const REBALANCE_RETRIES: usize = 30;

pub struct Worker {
    client: AdminClient,
    _tunnel: Tunnel,
}

impl Worker {
    /// Connects to a healthy worker of the `KafkaConnect` with this name.
    pub fn open(kubectl: &Kubectl, connect: &str) -> anyhow::Result<Self> {
        let resource = kubectl
            .get(&format!("{CONNECTS}/{connect}"))?
            .with_context(|| format!("KafkaConnect {connect} does not exist"))?;
        let pod = text(&resource, "/status/healthyWorkers/0");
        if pod.is_empty() {
            bail!(
                "KafkaConnect {connect} has no healthy worker; see `kubectl describe {CONNECTS}/{connect}`"
            );
        }
        let identity = identity(kubectl, connect)?;

        let tunnel = Tunnel::empty()?;
        let arguments =
            ["port-forward", "--address=127.0.0.1", &format!("pod/{pod}"), &format!(":{REST_PORT}")];
        let address = local_address(tunnel.spawn(&mut kubectl.command(&arguments))?)
            .with_context(|| format!("failed to port-forward to pod {pod}"))?;

        // The worker rejects a host name that is not in its certificate.
        let host = names::pod_host(pod, connect, text(&resource, "/metadata/namespace"));
        Ok(Self { client: AdminClient::new(&identity, address, &host, TIMEOUT)?, _tunnel: tunnel })
    }

    /// Sends a request, and returns the response's body.
    pub fn call(&self, method: &str, path: &str, body: &[u8]) -> anyhow::Result<Vec<u8>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        for _ in 0..REBALANCE_RETRIES {
            let (status, response) =
                runtime.block_on(self.client.send(method, path, body.to_vec(), MAX_RESPONSE_BYTES))?;
            match status {
                200..300 => return Ok(response.into()),
                409 => std::thread::sleep(Duration::from_secs(1)),
                _ => bail!("Kafka Connect responded with status {status}: {}", error_message(&response)),
            }
        }
        bail!("the workers are still rebalancing; try again later")
    }
}

/// The message must not control the terminal.
fn error_message(response: &[u8]) -> String {
    let response: Value = serde_json::from_slice(response).unwrap_or_default();
    text(&response, "/message").replace(char::is_control, " ")
}

fn identity(kubectl: &Kubectl, connect: &str) -> anyhow::Result<Identity> {
    let name = names::client_secret(connect);
    let secret =
        kubectl.get(&format!("secret/{name}"))?.with_context(|| format!("Secret {name} does not exist"))?;

    let [certificate, key, ca] =
        [CERTIFICATE_FILE, KEY_FILE, CA_FILE].map(|key| secret_text(&secret, key).unwrap_or_default());
    Identity::read(certificate.as_bytes(), key.as_bytes(), ca.as_bytes())
        .with_context(|| format!("Secret {name} is not usable"))
}
