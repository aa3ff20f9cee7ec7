//! Archives, plugins and a directory to install them in.

use std::fs;
use std::io::{Cursor, Write as _};
use std::path::Path;
use std::time::Duration;

use aws_lc_rs::digest;
use flate2::Compression;
use flate2::write::GzEncoder;
use ottla_api::connect::{Plugin, PluginFile};
use ottla_plugins::{Downloader, Limits, Network};
use tar::{EntryType, Header};
use tempfile::TempDir;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

pub const JAR: &[u8] = b"PK a jar";

pub struct Pod {
    pub root: TempDir,
    pub network: Network,
    pub limits: Limits,
}

impl Pod {
    pub fn new() -> Self {
        let limits = Limits { retry_delay: Duration::from_millis(1), ..Limits::default() };
        Self { root: TempDir::new().unwrap(), network: Network::default(), limits }
    }

    /// Installs the files as the plugin `db` in `plugins/`.
    pub fn install(&self, files: &[PluginFile]) -> Result<(), String> {
        self.install_all(&[plugin("db", files)])
    }

    pub fn install_all(&self, plugins: &[Plugin]) -> Result<(), String> {
        Downloader::new(&self.network, self.limits)
            .and_then(|downloader| downloader.install(&self.root.path().join("plugins"), plugins))
            .map_err(|error| error.to_string())
    }

    /// The paths of everything but directories, sorted.
    pub fn files(&self) -> Vec<String> {
        let mut files = Vec::new();
        list(self.root.path(), "", &mut files);
        files.sort();
        files
    }

    pub fn read(&self, path: &str) -> Vec<u8> {
        fs::read(self.root.path().join(path)).unwrap()
    }
}

fn list(directory: &Path, prefix: &str, files: &mut Vec<String>) {
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = format!("{prefix}{}", entry.file_name().display());
        if entry.file_type().unwrap().is_dir() {
            list(&entry.path(), &format!("{name}/"), files);
        } else {
            files.push(name);
        }
    }
}

pub fn plugin(name: &str, files: &[PluginFile]) -> Plugin {
    Plugin { name: name.to_owned(), files: files.to_vec(), ..Plugin::default() }
}

pub fn file(url: String, content: &[u8]) -> PluginFile {
    PluginFile { url, checksum: Some(sha256(content)), type_: None }
}

pub fn sha256(content: &[u8]) -> String {
    format!("sha256:{}", hex(&digest::SHA256, content))
}

pub fn hex(algorithm: &'static digest::Algorithm, content: &[u8]) -> String {
    digest::digest(algorithm, content).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Only the owner may read the entries.
pub fn zip(entries: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in entries {
        archive.start_file(*name, SimpleFileOptions::default().unix_permissions(0o600)).unwrap();
        archive.write_all(content).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

pub fn tgz(entries: &[(&str, &[u8])]) -> Vec<u8> {
    tgz_of_types(&Vec::from_iter(entries.iter().map(|(name, content)| (EntryType::Regular, *name, *content))))
}

/// Writes the names as they are, which the library's setter would refuse.
pub fn tgz_of_types(entries: &[(EntryType, &str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (entry_type, name, content) in entries {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(*entry_type);
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_cksum();
        archive.append(&header, *content).unwrap();
    }
    archive.into_inner().unwrap().finish().unwrap()
}

#[track_caller]
pub fn assert_fails(outcome: Result<(), String>, expected: &str) {
    let message = outcome.unwrap_err();
    assert!(message.contains(expected), "{message}");
    assert!(!message.contains(char::is_control) && !message.contains("secret"), "{message}");
}
