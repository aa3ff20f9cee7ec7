//! Reads the memory limit of the process's cgroup, and the machine's memory.

use std::path::Path;

/// cgroup v1 reports the absence of a limit as a number above this.
const UNLIMITED: u64 = 1 << 60;

/// The memory limit of this process's cgroup, or the machine's memory if that is less.
pub fn usable_memory_bytes() -> Option<u64> {
    usable_memory(read_file)
}

/// The memory limit of this process's cgroup, if it has one.
pub fn cgroup_limit_bytes() -> Option<u64> {
    memory_limit(read_file)
}

fn read_file(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

fn usable_memory(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    memory_limit(&read).into_iter().chain(machine_memory(&read)).min()
}

/// The machine's physical memory, in bytes.
fn machine_memory(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest limit of this process's cgroup and its ancestors, in bytes.
fn memory_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };

        // The root is included: in a container, it is the container's own cgroup.
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        groups.filter_map(|group| read(&Path::new(root).join(group).join(file))?.trim().parse().ok()).min()
    };

    read(Path::new("/proc/self/cgroup"))?.lines().filter_map(limit).filter(|bytes| *bytes < UNLIMITED).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usable_mib(membership: &str, files: &[(&str, &str)]) -> u64 {
        let read = |path: &Path| match path.strip_prefix("/sys/fs/cgroup") {
            Ok(name) => {
                files.iter().find(|file| Path::new(file.0) == name).map(|file| format!("{}\n", file.1))
            }
            Err(_) if path.ends_with("meminfo") => Some("MemTotal:  3145728 kB\nMemFree:  1 kB\n".to_owned()),
            Err(_) => Some(membership.to_owned()),
        };
        usable_memory(read).unwrap() >> 20
    }

    #[test]
    fn the_lower_of_the_limit_and_the_machines_memory_is_usable() {
        for (limit, mib) in [("max", 3072), ("268435456", 256), ("68719476736", 3072), ("", 3072)] {
            assert_eq!(usable_mib("0::/\n", &[("memory.max", limit)]), mib, "{limit}");
        }
        assert_eq!(usable_memory(|_| None), None);
    }

    #[test]
    fn the_lowest_limit_of_all_ancestors_counts() {
        let files = [("a.slice/memory.max", "1073741824"), ("a.slice/b:c/memory.max", "2147483648")];
        assert_eq!(usable_mib("0::/a.slice/b:c\n", &files), 1024);
    }

    #[test]
    fn cgroup_v1_is_read_without_a_cgroup_namespace() {
        let membership = "5:cpu,cpuacct:/docker/1f\n4:memory:/docker/1f\n0::/\n";
        for (limit, mib) in [("1073741824", 1024), ("9223372036854771712", 3072)] {
            assert_eq!(usable_mib(membership, &[("memory/memory.limit_in_bytes", limit)]), mib);
        }
    }
}
