//! The client of an admin port. Each request has a connection of its own, since requests are rare.

use std::future::Future;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use serde::de::DeserializeOwned;
use tokio_rustls::TlsConnector;

use super::{
    ACCESS, ACTIVITY, ADDRESSES, AccessReport, Activity, Addresses, CAUGHT_UP, CaughtUp, Identity,
    IdentityError, LOAD, LoadReport, NodeState, NotActive, PERMIT, PROGRESS, Permit, PermitRequest, Progress,
    STATE, TIERING, TieringReport,
};
use crate::environment::{self, Stream};

/// The longest answer that is read, in bytes.
const LONGEST_ANSWER: usize = 1 << 20;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The network failed, or one side refuses the other's certificate.
    #[error("{address}: {source}")]
    Io {
        /// Whom we talked to.
        address: String,
        /// What happened.
        source: io::Error,
    },
    /// No answer in time.
    #[error("{0} did not respond")]
    Deadline(String),
    /// The node is not the active controller.
    #[error("the node is not the active controller")]
    NotActive(NotActive),
    /// The node answered with an error.
    #[error("the node responded with status {code}: {text}")]
    Refused {
        /// The HTTP status.
        code: u16,
        /// The text that came with it.
        text: String,
    },
    /// The answer cannot be read.
    #[error("invalid response: {0}")]
    Protocol(String),
    /// The name is not one that a certificate can have.
    #[error("{0} is not a valid host name")]
    Name(String),
    /// The identity cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Sends requests to the admin port of one node.
#[derive(Clone, Debug)]
pub struct AdminClient {
    address: String,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
    #[cfg(feature = "testing")]
    identity: Identity,
    deadline: Duration,
    shown: Arc<OnceLock<CertificateDer<'static>>>,
}

impl AdminClient {
    /// A client that shows the certificate of `identity`. It connects to `address`, a `host:port`, where the
    /// node must show a certificate for `name`. Each request with its answer may take as long as `deadline`.
    ///
    /// # Errors
    /// `name` is no host name, or the identity cannot be used.
    pub fn new(
        identity: &Identity,
        address: String,
        name: &str,
        deadline: Duration,
    ) -> Result<Self, AdminError> {
        let name = ServerName::try_from(name.to_owned()).map_err(|_| AdminError::Name(name.to_owned()))?;
        let config = Arc::new(identity.client()?);
        Ok(Self {
            address,
            name,
            config,
            #[cfg(feature = "testing")]
            identity: identity.clone(),
            deadline,
            shown: Arc::default(),
        })
    }

    /// The certificate that the node showed on the first connection; none before.
    pub fn shown(&self) -> Option<&[u8]> {
        self.shown.get().map(AsRef::as_ref)
    }

    /// Asks the active controller whether the node may stop now, where up to `at_a_time` nodes may be away at
    /// once.
    ///
    /// # Errors
    /// [`AdminError::NotActive`] from any other controller; and where there is no answer.
    pub async fn ask_permit(&self, node: i32, at_a_time: usize) -> Result<Permit, AdminError> {
        let body = serde_json::to_vec(&PermitRequest { node, at_a_time }).unwrap_or_default();
        self.ask(Method::POST, PERMIT, body).await
    }

    /// Tells the active controller that the node does not stop after all.
    ///
    /// # Errors
    /// As [`AdminClient::ask_permit`].
    pub async fn return_permit(&self, node: i32) -> Result<(), AdminError> {
        self.in_time(self.exchange(Method::DELETE, &format!("{PERMIT}/{node}"), Vec::new())).await.map(drop)
    }

    /// Asks whether the node has caught up.
    ///
    /// # Errors
    /// Where it does not answer.
    pub async fn caught_up(&self) -> Result<CaughtUp, AdminError> {
        self.ask(Method::GET, CAUGHT_UP, Vec::new()).await
    }

    /// Asks who the node is, and for its state.
    ///
    /// # Errors
    /// Where it does not answer.
    pub async fn state(&self) -> Result<NodeState, AdminError> {
        self.ask(Method::GET, STATE, Vec::new()).await
    }

    /// Asks which settings of security are in force, and whom a trial has let in.
    ///
    /// # Errors
    /// Where it does not answer. An earlier release refuses with 404.
    pub async fn access(&self) -> Result<AccessReport, AdminError> {
        self.ask(Method::GET, ACCESS, Vec::new()).await
    }

    /// Asks a broker for its traffic, and for the transactions that look late.
    ///
    /// # Errors
    /// Where it does not answer. An earlier release refuses with 404, as does a node that is no broker.
    pub async fn activity(&self) -> Result<Activity, AdminError> {
        self.ask(Method::GET, ACTIVITY, Vec::new()).await
    }

    /// Asks a broker where its partitions end, and what its groups have committed.
    ///
    /// # Errors
    /// As [`AdminClient::activity`].
    pub async fn progress(&self) -> Result<Progress, AdminError> {
        self.ask(Method::GET, PROGRESS, Vec::new()).await
    }

    /// Asks a broker for the size and traffic of its replicas.
    ///
    /// # Errors
    /// As [`AdminClient::activity`].
    pub async fn load(&self) -> Result<LoadReport, AdminError> {
        self.ask(Method::GET, LOAD, Vec::new()).await
    }

    /// Asks for the state of tiered storage.
    ///
    /// # Errors
    /// As [`AdminClient::activity`].
    pub async fn tiering(&self) -> Result<TieringReport, AdminError> {
        self.ask(Method::GET, TIERING, Vec::new()).await
    }

    /// Asks for the addresses that the broker advertises.
    ///
    /// # Errors
    /// Where it does not answer, or the node is no broker.
    pub async fn addresses(&self) -> Result<Addresses, AdminError> {
        self.ask(Method::GET, ADDRESSES, Vec::new()).await
    }

    /// Sets the addresses that the broker advertises. It accepts them at once, and then registers them with
    /// the controller.
    ///
    /// # Errors
    /// [`AdminError::Refused`] with 400 where they are not valid; and where the node does not answer or is no
    /// broker.
    pub async fn set_addresses(&self, addresses: &Addresses) -> Result<(), AdminError> {
        let body = serde_json::to_vec(addresses).unwrap_or_default();
        self.in_time(self.exchange(Method::PUT, ADDRESSES, body)).await.map(drop)
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<T, AdminError> {
        let answer = self.in_time(self.exchange(method, path, body)).await?;
        serde_json::from_slice(&answer).map_err(|error| AdminError::Protocol(error.to_string()))
    }

    async fn in_time<T>(
        &self,
        exchange: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        let late = |_| AdminError::Deadline(self.address.clone());
        tokio::time::timeout(self.deadline, exchange).await.map_err(late)?
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        #[cfg(feature = "testing")]
        if let Some(simulation) = environment::simulated::current() {
            let connecting =
                simulation.connect_admin(&self.address, self.name.clone(), self.identity.clone());
            let (stream, certificate) = connecting.await?;
            let Some(certificate) = certificate else { return self.start_tls(stream).await };
            self.shown.get_or_init(|| certificate);
            return Ok(stream);
        }
        self.start_tls(environment::connect(&self.address).await?).await
    }

    async fn start_tls(&self, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        let stream = TlsConnector::from(Arc::clone(&self.config)).connect(self.name.clone(), stream).await?;
        if let Some([certificate, ..]) = stream.get_ref().1.peer_certificates() {
            self.shown.get_or_init(|| certificate.clone().into_owned());
        }
        Ok(Box::new(stream))
    }

    async fn exchange(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Bytes, AdminError> {
        let told = |error: hyper::Error| self.io(io::Error::other(error));
        let stream = self.connect().await.map_err(|error| self.io(error))?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(told)?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.name.to_str().as_ref())
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| AdminError::Protocol(error.to_string()))?;
        let answer = async {
            let response = sender.send_request(request).await.map_err(told)?;
            let status = response.status();
            let body = Limited::new(response.into_body(), LONGEST_ANSWER).collect().await;
            let body = body.map_err(|error| AdminError::Protocol(error.to_string()))?.to_bytes();
            // Dropped here, so that the connection comes to its end.
            drop(sender);
            judge(status, body)
        };
        let (answer, ended) = tokio::join!(answer, connection);
        match (answer, ended) {
            // Why the connection ended says more than that it did.
            (Err(AdminError::Io { .. }), Err(error)) => Err(told(error)),
            (answer, _) => answer,
        }
    }

    fn io(&self, source: io::Error) -> AdminError {
        // hyper's message says only that the connection failed. The cause is further down in the chain.
        let mut cause: &dyn std::error::Error = &source;
        while let Some(below) = cause.source() {
            cause = below;
        }
        let source = io::Error::new(source.kind(), cause.to_string());
        AdminError::Io { address: self.address.clone(), source }
    }
}

fn judge(status: StatusCode, body: Bytes) -> Result<Bytes, AdminError> {
    if status.is_success() {
        return Ok(body);
    }
    if status == StatusCode::MISDIRECTED_REQUEST
        && let Ok(elsewhere) = serde_json::from_slice(&body)
    {
        return Err(AdminError::NotActive(elsewhere));
    }
    let text = String::from_utf8_lossy(&body).chars().take(300).collect();
    Err(AdminError::Refused { code: status.as_u16(), text })
}
