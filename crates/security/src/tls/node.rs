//! The node certificate that the operator issues (`docs/decisions/0019`). The node presents it on the admin
//! port and on connections to and from other nodes.

use std::path::Path;
use std::sync::Arc;

use ottla_client::admin::{Identity, IdentityError, Purpose};
use ottla_config::AdminPort;
use rustls::pki_types::UnixTime;
use rustls::{ClientConfig, ServerConfig};

use crate::reload::Files;

/// Why the files have no effect.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// One cannot be read.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: String,
        /// The system's reason.
        source: std::io::Error,
    },
    /// What is in them is of no use.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// The contents of the three files.
#[derive(Debug, PartialEq, Eq)]
pub struct Contents {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authorities: Vec<u8>,
}

/// What the certificate comes to, where it is shown.
#[derive(Debug)]
pub struct NodeTls {
    /// The admin port lets in the operator alone.
    pub admin: Arc<ServerConfig>,
    /// Listeners for nodes let in whoever has a certificate of the same authority.
    pub listener: Arc<ServerConfig>,
    /// To call other nodes.
    pub client: Arc<ClientConfig>,
}

impl Files for AdminPort {
    type Contents = Contents;
    type Settings = NodeTls;
    type Error = FileError;

    fn title(&self) -> String {
        "certificates of this node (ottla.admin.tls.*.path)".to_owned()
    }

    fn read(&self) -> Result<Contents, FileError> {
        let read = |path: &Path| {
            std::fs::read(path).map_err(|source| FileError::Io { path: path.display().to_string(), source })
        };
        Ok(Contents {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            authorities: read(&self.authorities)?,
        })
    }

    fn settings(
        &self,
        contents: &Contents,
        _: Option<&NodeTls>,
        now: UnixTime,
    ) -> Result<NodeTls, FileError> {
        let identity = Identity::read(&contents.certificate, &contents.key, &contents.authorities)?;
        identity.check(Purpose::Server, now)?;
        Ok(NodeTls {
            admin: Arc::new(identity.server(now)?),
            listener: Arc::new(identity.listener()?),
            client: Arc::new(identity.client()?),
        })
    }
}
