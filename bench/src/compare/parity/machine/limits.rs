//! Limits on a node's memory, CPU and I/O, with cgroup v1 or v2.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use super::write_kernel_setting;
use crate::compare::parity::case::DiskSpeed;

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

impl NodeLimits {
    pub fn new(node: u16) -> Self {
        let name = format!("ottla-bench-{}-{node}", std::process::id());
        Self { name, is_v2: is_cgroup_v2(), groups: BTreeSet::new(), throttles: Vec::new() }
    }

    pub fn limit_memory(&mut self, bytes: u64) -> anyhow::Result<()> {
        let file = if self.is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
        write_kernel_setting(&self.group("memory")?.join(file), bytes)
    }

    pub fn limit_cpu(&mut self, millicores: u32) -> anyhow::Result<()> {
        // Microseconds in the default period of 100 ms.
        let file = if self.is_v2 { "cpu.max" } else { "cpu.cfs_quota_us" };
        write_kernel_setting(&self.group("cpu")?.join(file), u64::from(millicores) * 100)
    }

    pub fn limit_disk(&mut self, device: &str, speed: DiskSpeed) -> anyhow::Result<()> {
        let iops = u64::from(speed.iops);
        let bps = u64::from(speed.mb_per_s) * 1_000_000;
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

    fn group(&mut self, controller: &str) -> anyhow::Result<PathBuf> {
        let root = Path::new(ROOT);
        if self.is_v2 {
            write_kernel_setting(&root.join("cgroup.subtree_control"), format!("+{controller}"))?;
        }

        let group = if self.is_v2 { root.join(&self.name) } else { root.join(controller).join(&self.name) };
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
