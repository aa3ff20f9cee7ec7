//! Starts the object store of a measurement, and configures its clients.

use std::sync::Arc;

use ottla_store::{Store, StoreConfig};

use super::endpoint::Endpoint;
use super::minio::Minio;
use super::{BUCKET, SECRET, USER, discard};
use crate::compare::BrokerOptions;
use crate::compare::scratch::{ScratchDir, TlsIdentity};
use crate::load::Priority;

pub(crate) const KEY_PREFIX: &str = "bench/";

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum StoreKind {
    /// MinIO over HTTP
    Minio,
    /// A store that discards uploaded records, over HTTP
    Discard,
    /// A store that discards uploaded records, over HTTPS
    DiscardTls,
}

/// The server stops and its objects are deleted on drop.
pub(crate) struct StoreServer {
    pub endpoint: Endpoint,
    identity: Option<TlsIdentity>,
    _minio: Option<Minio>,
    _home: ScratchDir,
}

impl StoreKind {
    /// Each store has its own result files.
    pub fn report_name(self, benchmark: &str) -> String {
        match self {
            Self::Minio => benchmark.to_owned(),
            Self::Discard => format!("{benchmark}-discard"),
            Self::DiscardTls => format!("{benchmark}-discard-tls"),
        }
    }
}

impl StoreServer {
    pub fn start(
        kind: StoreKind,
        broker_options: &BrokerOptions,
        home: ScratchDir,
        priority: Priority,
    ) -> anyhow::Result<Self> {
        let identity = (kind == StoreKind::DiscardTls).then(|| TlsIdentity::create(&home)).transpose()?;
        let minio =
            (kind == StoreKind::Minio).then(|| Minio::start(broker_options, &home, priority)).transpose()?;

        let endpoint = match &minio {
            Some(minio) => Endpoint::proxy(minio.address, priority)?,
            None => discard::start(identity.as_ref(), priority)?,
        };
        Ok(Self { endpoint, identity, _minio: minio, _home: home })
    }

    pub fn client(&self) -> anyhow::Result<Arc<dyn Store>> {
        Ok(ottla_store::open(&StoreConfig::parse(&self.properties("").into_iter().collect())?)?)
    }

    /// The object store properties, with `prefix` prepended to each key.
    pub fn properties(&self, prefix: &str) -> Vec<(String, String)> {
        let scheme = if self.identity.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", self.endpoint.address);
        let mut properties = vec![
            ("key.prefix", KEY_PREFIX),
            ("storage.backend.class", "s3"),
            ("storage.s3.bucket.name", BUCKET),
            ("storage.s3.endpoint.url", url.as_str()),
            ("storage.aws.access.key.id", USER),
            ("storage.aws.secret.access.key", SECRET),
        ];
        properties
            .extend(self.identity.as_ref().map(|identity| ("storage.ca.file", identity.truststore.as_str())));

        properties.into_iter().map(|(key, value)| (format!("{prefix}{key}"), value.to_owned())).collect()
    }
}
