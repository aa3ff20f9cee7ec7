//! The temporary files of a measurement: a directory, and a TLS identity in it.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use crate::client::Target;

/// The process ID and a name follow.
const PREFIX: &str = "ottla-bench-";

/// A directory that is deleted on drop, or else by the next run.
pub(crate) struct ScratchDir(PathBuf);

/// The PEM files of one self-signed certificate that nodes and clients share.
pub(crate) struct TlsIdentity {
    pub keystore: String,
    pub truststore: String,
}

impl ScratchDir {
    pub fn create(parent: &Path, name: &str) -> anyhow::Result<Self> {
        remove_leftovers(parent);

        let path = std::path::absolute(parent)?.join(format!("{PREFIX}{}-{name}", std::process::id()));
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

/// Deletes the directories of interrupted runs, which can hold many GB.
fn remove_leftovers(parent: &Path) {
    let Ok(entries) = std::fs::read_dir(parent) else { return };
    for entry in entries.flatten() {
        let Some(owner) = entry.file_name().to_str().and_then(owner_pid) else { continue };
        if test_kill_process(owner) == Err(Errno::SRCH) {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

fn owner_pid(directory_name: &str) -> Option<Pid> {
    let (pid, _) = directory_name.strip_prefix(PREFIX)?.split_once('-')?;
    Pid::from_raw(pid.parse().ok()?)
}

impl TlsIdentity {
    pub fn create(directory: &ScratchDir) -> anyhow::Result<Self> {
        let keystore = directory.file("keystore.pem");
        let truststore = directory.file("truststore.pem");
        let identity = crate::tls::loopback_certificate()?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_only_the_directories_of_runs_that_have_ended() {
        let mut ended = std::process::Command::new("true").spawn().unwrap();
        ended.wait().unwrap();

        let parent = ScratchDir::create(&std::env::temp_dir(), "leftovers").unwrap();
        let names = [
            format!("ottla-bench-{}-Ottla", ended.id()),
            format!("ottla-bench-{}-Ottla", std::process::id()),
            "ottla-bench-old-results".to_owned(),
        ];
        for name in &names {
            std::fs::create_dir(parent.path().join(name)).unwrap();
        }

        ScratchDir::create(parent.path(), "next").unwrap();
        assert_eq!(names.map(|name| parent.path().join(name).exists()), [false, true, true]);
    }
}
