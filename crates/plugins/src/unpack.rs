//! Unpacks an archive into a new directory.
//!
//! Only regular files and directories are created, so no path can lead through a link. The limits count what
//! is read and written, not what the archive's headers claim. The archive's owners and modes are ignored.

use std::cell::Cell;
use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use tar::EntryType;
use zip::ZipArchive;

use crate::error::Problem;
use crate::limits::Limits;

/// The libraries keep a ZIP archive's index and a tar entry's headers in memory.
const MAX_HEADER_BYTES: u64 = 16 << 20;

pub(crate) fn unpack_zip(archive: File, directory: &Path, limits: Limits) -> Result<(), Problem> {
    let mut output = Output::create(directory, limits)?;
    let allowance = Cell::new(MAX_HEADER_BYTES);
    let reader = Metered { inner: BufReader::new(archive), allowance: &allowance };
    let mut archive = ZipArchive::new(reader).map_err(corrupt)?;

    allowance.set(u64::MAX);
    for index in 0..archive.len() {
        let mut entry = archive.by_index(index).map_err(corrupt)?;
        let name = entry.name().map_err(corrupt)?.into_owned();
        let kind = if entry.is_symlink() {
            Kind::Other
        } else if entry.is_dir() {
            Kind::Directory
        } else {
            Kind::File
        };
        output.add(&name, kind, &mut entry)?;
    }
    output.finish()
}

pub(crate) fn unpack_tgz(archive: File, directory: &Path, limits: Limits) -> Result<(), Problem> {
    let mut output = Output::create(directory, limits)?;
    let allowance = Cell::new(MAX_HEADER_BYTES);
    let mut archive =
        tar::Archive::new(Metered { inner: MultiGzDecoder::new(archive), allowance: &allowance });

    for entry in archive.entries().map_err(corrupt)? {
        let mut entry = entry.map_err(corrupt)?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let kind = match entry.header().entry_type() {
            EntryType::Directory => Kind::Directory,
            // Old versions of tar mark a directory only by its name.
            EntryType::Regular if name.ends_with('/') => Kind::Directory,
            EntryType::Regular => Kind::File,
            EntryType::XGlobalHeader => Kind::Metadata,
            _ => Kind::Other,
        };

        allowance.set(u64::MAX);
        output.add(&name, kind, &mut entry)?;
        allowance.set(MAX_HEADER_BYTES);
    }
    output.finish()
}

/// The worker can run as another user than the download, so the modes do not depend on the umask.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

pub(crate) fn make_readable(file: &Path) -> io::Result<()> {
    fs::set_permissions(file, Permissions::from_mode(0o644))
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    File,
    Directory,
    Metadata,
    Other,
}

struct Output<'a> {
    directory: &'a Path,
    limits: Limits,
    bytes: u64,
    entries: usize,
    has_jar: bool,
}

impl<'a> Output<'a> {
    fn create(directory: &'a Path, limits: Limits) -> io::Result<Self> {
        create_directory(directory)?;
        Ok(Self { directory, limits, bytes: 0, entries: 0, has_jar: false })
    }

    fn add(&mut self, name: &str, kind: Kind, content: &mut dyn Read) -> Result<(), Problem> {
        self.count_entry()?;
        match kind {
            Kind::Other => Err(Problem::NotRegular(name.to_owned())),
            Kind::Metadata => self.copy(content, None),
            Kind::Directory => {
                let path = self.create_parents(&components(name)?)?;
                if !path.is_dir() {
                    create_directory(&path)?;
                }
                self.copy(content, None)
            }
            Kind::File => self.add_file(&components(name)?, content),
        }
    }

    fn add_file(&mut self, components: &[&str], content: &mut dyn Read) -> Result<(), Problem> {
        // macOS stores the attributes of `x.jar` as `._x.jar`, which Kafka Connect would try to load.
        let name = components.last().copied().unwrap_or_default();
        if name.starts_with("._") {
            return self.copy(content, None);
        }

        let path = self.create_parents(components)?;
        self.copy(content, Some(File::create(&path)?))?;
        self.has_jar |= name.to_ascii_lowercase().ends_with(".jar");
        Ok(make_readable(&path)?)
    }

    /// Returns the entry's path. A directory without an entry of its own counts as one.
    fn create_parents(&mut self, components: &[&str]) -> Result<PathBuf, Problem> {
        let mut path = self.directory.to_owned();
        for component in components {
            if !path.is_dir() {
                self.count_entry()?;
                create_directory(&path)?;
            }
            path.push(component);
        }
        Ok(path)
    }

    fn copy(&mut self, content: &mut dyn Read, mut file: Option<File>) -> Result<(), Problem> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let length = content.read(&mut buffer).map_err(corrupt)?;
            if length == 0 {
                return Ok(());
            }

            self.bytes += length as u64;
            if self.bytes > self.limits.unpacked_bytes {
                return Err(Problem::ArchiveTooLarge(self.limits.unpacked_bytes));
            }
            if let Some(file) = &mut file {
                file.write_all(buffer.split_at(length).0)?;
            }
        }
    }

    fn count_entry(&mut self) -> Result<(), Problem> {
        self.entries += 1;
        if self.entries > self.limits.entries {
            Err(Problem::TooManyEntries(self.limits.entries))
        } else {
            Ok(())
        }
    }

    fn finish(self) -> Result<(), Problem> {
        self.has_jar.ok_or(Problem::NoJar)
    }
}

/// Some tools on Windows write backslashes as separators.
fn components(name: &str) -> Result<Vec<&str>, Problem> {
    let components = Vec::from_iter(name.split(['/', '\\']).filter(|part| !matches!(*part, "" | ".")));
    if name.starts_with(['/', '\\']) || components.contains(&"..") {
        return Err(Problem::LeavesDirectory(name.to_owned()));
    }
    Ok(components)
}

fn corrupt(error: impl ToString) -> Problem {
    Problem::Corrupt(error.to_string())
}

/// Fails once it has read more than the allowance.
struct Metered<'a, R> {
    inner: R,
    allowance: &'a Cell<u64>,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(buffer)?;
        let rest = self.allowance.get().checked_sub(length as u64);
        self.allowance.set(rest.ok_or_else(|| io::Error::other("its headers are too large"))?);
        Ok(length)
    }
}

impl<R: Seek> Seek for Metered<'_, R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.inner.seek(position)
    }
}
