//! The real file system.

use super::{Disk, DiskFile, DiskSpace, DiskTree, OpenMode};
use rustix::fs::FallocateFlags;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// File systems for which syncfs(2) does nothing and reports success: FUSE, CIFS, SMB2 and 9p.
const NOOP_SYNCFS_TYPES: [rustix::fs::FsWord; 4] = [0x6573_5546, 0xFF53_4D42, 0xFE53_4D42, 0x0102_1997];

/// [`Disk`] over the operating system's files.
#[derive(Clone, Copy, Debug, Default)]
pub struct StdDisk;

impl Disk for StdDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenMode::Read => &mut options,
            OpenMode::Write => options.write(true),
            OpenMode::Create => options.write(true).create(true).truncate(false),
            OpenMode::Truncate => options.write(true).create(true).truncate(true),
        };
        Ok(Arc::new(StdFile { file: Arc::new(options.open(path)?) }))
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn len(&self, path: &Path) -> io::Result<Option<u64>> {
        match fs::metadata(path) {
            Ok(metadata) => Ok(Some(metadata.len())),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        ignore_not_found(fs::remove_file(path))
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        ignore_not_found(fs::remove_dir_all(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn open_tree(&self, dir: &Path) -> io::Result<Arc<dyn DiskTree>> {
        if !syncfs_reports_errors() || NOOP_SYNCFS_TYPES.contains(&rustix::fs::statfs(dir)?.f_type) {
            return Err(ErrorKind::Unsupported.into());
        }
        Ok(Arc::new(StdTree { dir: File::open(dir)? }))
    }

    fn space(&self, dir: &Path) -> io::Result<DiskSpace> {
        let stat = rustix::fs::statvfs(dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        let device = fs::metadata(dir)?.dev();
        Ok(DiskSpace { device, total: bytes(stat.f_blocks), available: bytes(stat.f_bavail) })
    }

    fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        let modified = fs::metadata(path)?.modified()?;
        let since = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    fn set_modified_ms(&self, path: &Path, modified: i64) -> io::Result<()> {
        let since = Duration::from_millis(u64::try_from(modified).unwrap_or_default());
        OpenOptions::new().write(true).open(path)?.set_modified(UNIX_EPOCH + since)
    }
}

/// Since Linux 5.8 syncfs(2) fails when a file could not be written back.
fn syncfs_reports_errors() -> bool {
    let name = rustix::system::uname();
    let release = name.release().to_string_lossy();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse().unwrap_or(0));
    let version: (u32, u32) = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    version >= (5, 8)
}

fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// The directory stays open because syncfs(2) reports the errors since its descriptor was opened.
#[derive(Debug)]
struct StdTree {
    dir: File,
}

impl DiskTree for StdTree {
    fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.dir)?)
    }
}

#[derive(Debug)]
struct StdFile {
    file: Arc<File>,
}

impl DiskFile for StdFile {
    #[cfg(target_os = "linux")]
    fn start_write_back(&self) {
        let _ = rustix::fs::fadvise(self.file(), 0, None, rustix::fs::Advice::DontNeed);
    }

    fn file(&self) -> &Arc<File> {
        &self.file
    }

    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        let mut written = loop {
            match rustix::io::pwritev(&self.file, parts, offset) {
                Ok(n) => break n,
                Err(rustix::io::Errno::INTR) => {}
                Err(e) => return Err(e.into()),
            }
        };

        // Finish a short write part by part.
        let mut skip = written;
        for part in parts {
            if written == total {
                break;
            }
            let rest = part.get(skip.min(part.len())..).unwrap_or_default();
            skip -= part.len() - rest.len();
            let at = offset + u64::try_from(written).map_err(io::Error::other)?;
            self.file.write_all_at(rest, at)?;
            written += rest.len();
        }
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
            let at = offset + u64::try_from(done).map_err(io::Error::other)?;
            match self.file.read_at(rest, at) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(done)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, len) {
            Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
            other => Ok(other?),
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectored_writes_keep_their_order_and_reads_stop_at_eof() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = StdDisk.open(&path, OpenMode::Create).unwrap();
        file.write_at(&[IoSlice::new(b"ab"), IoSlice::new(b""), IoSlice::new(b"cd")], 3).unwrap();

        let mut buffer = [9; 10];
        assert_eq!(file.read_at(&mut buffer, 0).unwrap(), 7);
        assert_eq!(&buffer[..7], b"\0\0\0abcd");

        file.reserve(1 << 16).unwrap();
        assert_eq!(StdDisk.len(&path).unwrap(), Some(7));

        StdDisk.remove_file(&path).unwrap();
        StdDisk.remove_file(&path).unwrap();
        assert_eq!(StdDisk.len(&path).unwrap(), None);
        assert_eq!(file.len().unwrap(), 7, "an unlinked file stays usable");
    }
}
