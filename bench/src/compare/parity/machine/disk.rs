//! An ext4 file system on a loop device.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{Advice, fadvise, major, minor, syncfs};

use super::execute;
use crate::cgroup::write_kernel_setting;

/// The image is sparse.
const SIZE: u64 = 32 << 30;
const DIRTY_BYTES: u64 = 64 << 20;

/// Unmounted on drop.
pub(crate) struct LoopDisk {
    pub path: PathBuf,
    /// `major:minor`
    pub device: String,
}

impl LoopDisk {
    pub fn mount(path: PathBuf) -> anyhow::Result<Self> {
        let image = path.with_extension("img");
        File::create(&image)?.set_len(SIZE)?;
        execute(
            Command::new("mkfs.ext4").args(["-q", "-E", "lazy_itable_init,lazy_journal_init"]).arg(&image),
        )?;
        std::fs::create_dir(&path)?;

        // Without direct I/O, a cold read would come from the image's page cache.
        let name = execute(Command::new("losetup").args(["--find", "--show", "--direct-io=on"]).arg(&image))?;
        let mounted = execute(Command::new("mount").args(["-o", "noinit_itable", &name]).arg(&path));
        // The kernel postpones this until the unmount.
        execute(Command::new("losetup").args(["--detach", &name]))?;
        mounted?;

        let number = path.metadata()?.dev();
        Ok(Self { path, device: format!("{}:{}", major(number), minor(number)) })
    }

    pub fn log_directory(&self) -> PathBuf {
        self.path.join("data")
    }

    /// Keeps the page cache from absorbing all writes of a short run, so that disk speed limits writers as it
    /// would in a long run.
    pub fn limit_dirty_pages(&self) -> anyhow::Result<()> {
        write_kernel_setting(&self.writeback_setting("max_bytes"), DIRTY_BYTES)?;
        write_kernel_setting(&self.writeback_setting("strict_limit"), 1)
    }

    /// Freezes the file system for `seconds`, and returns once it is unfrozen.
    pub fn pause(&self, seconds: u8) -> anyhow::Result<()> {
        // In its own process group, the shell unfreezes the disk even if this process is interrupted.
        let script = format!("fsfreeze --freeze \"$0\" && sleep {seconds} && fsfreeze --unfreeze \"$0\"");
        execute(Command::new("sh").args(["-c", &script]).arg(&self.path).process_group(0)).map(drop)
    }

    pub fn sync(&self) -> anyhow::Result<()> {
        Ok(syncfs(File::open(&self.path)?)?)
    }

    /// Drops a topic's files from the page cache.
    pub fn evict(&self, topic: &str) -> anyhow::Result<()> {
        self.sync()?;

        // The broker can delete files meanwhile.
        let entries = self.log_directory().read_dir()?.flatten();
        let partitions = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(topic));
        for entry in partitions.flat_map(|partition| partition.path().read_dir()).flatten().flatten() {
            if let Ok(file) = File::open(entry.path()) {
                fadvise(&file, 0, None, Advice::DontNeed)?;
            }
        }
        Ok(())
    }

    fn writeback_setting(&self, name: &str) -> PathBuf {
        Path::new("/sys/class/bdi").join(&self.device).join(name)
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // Reset these settings, which would otherwise persist for the loop device's next user.
        let _ = write_kernel_setting(&self.writeback_setting("max_ratio"), 100);
        let _ = write_kernel_setting(&self.writeback_setting("strict_limit"), 0);

        // Delete the logs first, so that the unmount does not have to flush them.
        let _ = std::fs::remove_dir_all(self.log_directory());
        if let Err(error) = execute(Command::new("umount").arg("--lazy").arg(&self.path)) {
            eprintln!("{error:#}");
        }
    }
}
