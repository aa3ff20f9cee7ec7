//! The temporary files of a measurement: a directory, and a TLS identity in it.

use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::client::Target;

/// A directory that is deleted on drop.
pub(crate) struct ScratchDir(PathBuf);

/// The PEM files of one self-signed certificate that nodes and clients share.
pub(crate) struct TlsIdentity {
    pub keystore: String,
    pub truststore: String,
}

impl ScratchDir {
    pub fn create(parent: &Path, name: &str) -> anyhow::Result<Self> {
        let path = std::path::absolute(parent)?.join(format!("ottla-bench-{}-{name}", std::process::id()));
        // A killed run with the same process ID may have left it behind.
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).with_context(|| path.display().to_string())?;
        Ok(Self(path))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The space that is available on the directory's file system.
    pub fn free_bytes(&self) -> anyhow::Result<u64> {
        let stats = rustix::fs::statvfs(self.path())?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
    }

    pub fn file(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

impl TlsIdentity {
    pub fn create(directory: &ScratchDir) -> anyhow::Result<Self> {
        let keystore = directory.file("keystore.pem");
        let truststore = directory.file("truststore.pem");
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        std::fs::write(&keystore, identity.signing_key.serialize_pem() + &identity.cert.pem())?;
        std::fs::write(&truststore, identity.cert.pem())?;
        Ok(Self { keystore, truststore })
    }

    /// The keystore and truststore properties for a broker or a command line tool.
    pub fn keystore_properties(&self) -> [(&str, &str); 4] {
        [
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &self.keystore),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &self.truststore),
        ]
    }

    /// The text of a command line tool's `--command-config`.
    pub fn client_properties(&self) -> String {
        let lines = self.keystore_properties().map(|(key, value)| format!("{key}={value}\n")).concat();
        format!("security.protocol=SSL\n{lines}")
    }

    /// The properties of a broker that requires mTLS on all listeners.
    pub fn broker_properties(&self) -> Vec<(&str, &str)> {
        let listeners = [
            ("inter.broker.listener.name", "SSL"),
            ("listener.security.protocol.map", "SSL:SSL,CONTROLLER:SSL"),
            ("ssl.client.auth", "required"),
        ];
        [&listeners[..], &self.keystore_properties()].concat()
    }

    pub fn target(&self, bootstrap: String) -> Target {
        let settings = [
            ("security.protocol", "SSL"),
            ("ssl.ca.location", &self.truststore),
            ("ssl.certificate.location", &self.truststore),
            ("ssl.key.location", &self.keystore),
        ];
        Target { bootstrap, settings: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into() }
    }
}
