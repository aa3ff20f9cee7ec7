//! Limits on a node's memory, CPU and I/O, with cgroup v1 or v2.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};

const ROOT: &str = "/sys/fs/cgroup";

pub(crate) fn is_cgroup_v2() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// A node's cgroups, which are removed on drop. The node must have exited by then.
pub(crate) struct NodeLimits {
    name: String,
    is_v2: bool,
    groups: BTreeSet<PathBuf>,
    /// The cgroup v1 throttle files and their devices. They belong to shared cgroups and must be reset on
    /// drop.
    throttles: Vec<(PathBuf, String)>,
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

impl NodeLimits {
    pub fn new(node: u16) -> Self {
        let name = format!("ottla-bench-{}-{node}", std::process::id());
        Self { name, is_v2: is_cgroup_v2(), groups: BTreeSet::new(), throttles: Vec::new() }
    }

    /// The limit includes the page cache, as in a container.
    pub fn limit_memory(&mut self, bytes: u64) -> anyhow::Result<()> {
        let file = if self.is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
        write_kernel_setting(&self.group("memory")?.join(file), bytes)
    }

    pub fn limit_cpu(&mut self, millicores: u32) -> anyhow::Result<()> {
        // Microseconds in the default period of 100 ms.
        let file = if self.is_v2 { "cpu.max" } else { "cpu.cfs_quota_us" };
        write_kernel_setting(&self.group("cpu")?.join(file), u64::from(millicores) * 100)
    }

    /// Limits the operations and the bytes per second, for reads and writes separately.
    pub fn limit_disk(&mut self, device: &str, iops: u64, bps: u64) -> anyhow::Result<()> {
        if self.is_v2 {
            let limits = format!("{device} rbps={bps} wbps={bps} riops={iops} wiops={iops}");
            return write_kernel_setting(&self.group("io")?.join("io.max"), limits);
        }

        // cgroup v1 charges writeback to the root cgroup, so throttle both the root and this process's
        // cgroup, which the node inherits.
        let root = Path::new(ROOT).join("blkio");
        let memberships = std::fs::read_to_string("/proc/self/cgroup")?;
        let current_group =
            memberships.lines().find_map(|line| Some(root.join(line.split_once(":blkio:/")?.1)));
        for group in current_group.filter(|path| path.exists()).into_iter().chain([root]) {
            for (name, limit) in
                [("read_bps", bps), ("write_bps", bps), ("read_iops", iops), ("write_iops", iops)]
            {
                let file = group.join(format!("blkio.throttle.{name}_device"));
                write_kernel_setting(&file, format!("{device} {limit}"))?;
                self.throttles.push((file, device.to_owned()));
            }
        }
        Ok(())
    }

    /// Applies the limits to a running process.
    pub fn add(&self, pid: u32) -> anyhow::Result<()> {
        self.groups.iter().try_for_each(|group| write_kernel_setting(&group.join("cgroup.procs"), pid))
    }

    /// A command prefix that starts a process inside the cgroups.
    pub fn wrapper(&self) -> Vec<String> {
        let enter = |group: &PathBuf| format!("echo $$ >{}/cgroup.procs && ", group.display());
        let script = self.groups.iter().map(enter).collect::<String>() + "exec \"$@\"";
        ["sh", "-c", &script, "sh"].map(str::to_owned).into()
    }

    /// Fails unless the memory is limited.
    pub fn memory_usage(&self) -> anyhow::Result<CgroupUsage> {
        let [peak_file, kills_file, anonymous_key, cached_key] = if self.is_v2 {
            ["memory.peak", "memory.events", "anon", "file"]
        } else {
            ["memory.max_usage_in_bytes", "memory.oom_control", "total_rss", "total_cache"]
        };
        let read = |name: &str| {
            let path = self.hierarchy("memory").join(&self.name).join(name);
            std::fs::read_to_string(&path).with_context(|| path.display().to_string())
        };
        let number = |text: &str, key: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
            value.and_then(|value| value.trim().parse::<u64>().ok())
        };

        let stat = read("memory.stat")?;
        Ok(CgroupUsage {
            // Older kernels do not track the peak.
            peak: read(peak_file).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0),
            anonymous: number(&stat, anonymous_key).context("memory.stat")?,
            cached: number(&stat, cached_key).context("memory.stat")?,
            kills: number(&read(kills_file)?, "oom_kill").unwrap_or(0),
        })
    }

    fn hierarchy(&self, controller: &str) -> PathBuf {
        if self.is_v2 { PathBuf::from(ROOT) } else { Path::new(ROOT).join(controller) }
    }

    fn group(&mut self, controller: &str) -> anyhow::Result<PathBuf> {
        let root = self.hierarchy(controller);
        ensure!(root.join("cgroup.procs").exists(), "no control groups for {controller} in {ROOT}");
        if self.is_v2 {
            write_kernel_setting(&root.join("cgroup.subtree_control"), format!("+{controller}"))?;
        }

        let group = root.join(&self.name);
        std::fs::create_dir_all(&group).with_context(|| format!("cannot create {}", group.display()))?;
        self.groups.insert(group.clone());
        Ok(group)
    }
}

impl Drop for NodeLimits {
    fn drop(&mut self) {
        for (file, device) in &self.throttles {
            let _ = write_kernel_setting(file, format!("{device} 0"));
        }

        // Retry, because strace stays in the cgroup briefly after the node exits.
        for _ in 0..50 {
            self.groups.retain(|group| std::fs::remove_dir(group).is_err());
            if self.groups.is_empty() {
                break;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Writes a value to a sysfs or cgroup file.
pub(crate) fn write_kernel_setting(file: &Path, value: impl ToString) -> anyhow::Result<()> {
    let value = value.to_string();
    std::fs::write(file, &value).with_context(|| format!("cannot write {value:?} to {}", file.display()))
}
