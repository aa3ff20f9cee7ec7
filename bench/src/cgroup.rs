//! Limits a process's memory, including its page cache, with a cgroup (v2 or v1), as a container runtime
//! does.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The mount point, file names and `memory.stat` keys of a cgroup version.
struct Version {
    root: &'static str,
    /// The file that shows whether memory can be limited below `root`.
    probe: &'static str,
    limit: &'static str,
    peak: &'static str,
    kills: &'static str,
    anonymous: &'static str,
    cached: &'static str,
}

const VERSIONS: [Version; 2] = [
    Version {
        root: "/sys/fs/cgroup",
        probe: "cgroup.subtree_control",
        limit: "memory.max",
        peak: "memory.peak",
        kills: "memory.events",
        anonymous: "anon",
        cached: "file",
    },
    Version {
        root: "/sys/fs/cgroup/memory",
        probe: "memory.limit_in_bytes",
        limit: "memory.limit_in_bytes",
        peak: "memory.max_usage_in_bytes",
        kills: "memory.oom_control",
        anonymous: "total_rss",
        cached: "total_cache",
    },
];

/// A cgroup that is removed on drop. Its processes must have exited by then.
pub struct MemoryLimit {
    directory: PathBuf,
    version: &'static Version,
}

/// A cgroup's memory usage, in bytes.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct CgroupUsage {
    /// Peak usage, including the page cache.
    pub peak: u64,
    /// Current anonymous memory.
    pub anonymous: u64,
    /// Current page cache size.
    pub cached: u64,
    /// The number of OOM kills.
    pub kills: u64,
}

impl MemoryLimit {
    /// Creates a cgroup limited to `bytes`. Requires permission to create cgroups, which root has.
    ///
    /// # Errors
    ///
    /// Fails if the host has no memory controller, or if the cgroup cannot be created.
    pub fn new(bytes: u64) -> anyhow::Result<Self> {
        let usable = |version: &&Version| {
            let probe = fs::read_to_string(Path::new(version.root).join(version.probe));
            probe.is_ok_and(|text| version.probe != "cgroup.subtree_control" || text.contains("memory"))
        };
        let version =
            VERSIONS.iter().find(usable).context("no control groups for memory in /sys/fs/cgroup")?;

        let directory = Path::new(version.root).join(format!("ottla-bench-{}", std::process::id()));
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let group = Self { directory, version };

        let limit = group.directory.join(version.limit);
        fs::write(&limit, bytes.to_string()).with_context(|| limit.display().to_string())?;
        Ok(group)
    }

    /// Wraps `command` in a shell that joins the cgroup and then execs it.
    #[must_use]
    pub fn wrap_command(&self, command: &[String]) -> Vec<String> {
        let enter = format!("echo $$ >{}/cgroup.procs && exec \"$@\"", self.directory.display());
        let shell = ["sh", "-c", &enter, "sh"].map(str::to_owned);
        shell.into_iter().chain(command.iter().cloned()).collect()
    }

    /// Reads the cgroup's memory usage.
    ///
    /// # Errors
    ///
    /// Fails if the cgroup's files are missing or malformed.
    pub fn usage(&self) -> anyhow::Result<CgroupUsage> {
        let read = |name: &str| {
            let path = self.directory.join(name);
            fs::read_to_string(&path).with_context(|| path.display().to_string())
        };
        let stat = read("memory.stat")?;
        let number = |text: &str, key: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
            value.and_then(|value| value.trim().parse::<u64>().ok())
        };

        Ok(CgroupUsage {
            // Older kernels do not track the peak.
            peak: read(self.version.peak).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0),
            anonymous: number(&stat, self.version.anonymous).context("memory.stat")?,
            cached: number(&stat, self.version.cached).context("memory.stat")?,
            kills: number(&read(self.version.kills)?, "oom_kill").unwrap_or(0),
        })
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        for _ in 0..50 {
            if fs::remove_dir(&self.directory).is_ok() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
}
