//! Sizes the memory for requests and the number of connections from the memory limit of the process's cgroup,
//! or else the machine's memory.

use std::path::Path;

/// The minimum request memory, in bytes. It fits the largest request of standard clients plus other requests,
/// and still suits a 256 MiB container.
const MIN_BUDGET: usize = 128 << 20;
const MAX_BUDGET: usize = 1 << 30;
/// The bytes of memory for each allowed connection. An idle one takes about 9 KB, so at the maximum they
/// fill more than half of the memory.
const PER_CONNECTION: u64 = 16 * 1024;
/// cgroup v1 reports the absence of a limit as a number above this.
const UNLIMITED: u64 = 1 << 60;

/// `queued.max.request.bytes` when it is not set.
pub fn default_request_budget() -> usize {
    request_budget(read_file)
}

/// The memory limit of this process's cgroup, or the machine's memory if that is less.
pub fn usable_memory_bytes() -> Option<u64> {
    usable_memory(read_file)
}

/// `max.connections` when it is unset.
pub(super) fn default_max_connections() -> usize {
    max_connections(read_file)
}

/// Whether the memory limit is too low for autotuned receive buffers. They count toward the limit, and each
/// can grow to megabytes while the broker does not read.
pub(super) fn is_memory_low() -> bool {
    memory_limit(read_file).is_some_and(|limit| limit < 2 << 30)
}

fn read_file(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

fn request_budget(read: impl Fn(&Path) -> Option<String>) -> usize {
    let quarter = |limit: u64| usize::try_from(limit / 4).unwrap_or(MAX_BUDGET).clamp(MIN_BUDGET, MAX_BUDGET);
    usable_memory(read).map_or(MIN_BUDGET, quarter)
}

fn max_connections(read: impl Fn(&Path) -> Option<String>) -> usize {
    usable_memory(read).and_then(|bytes| usize::try_from(bytes / PER_CONNECTION).ok()).unwrap_or(usize::MAX)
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

    fn budget_mib(membership: &str, files: &[(&str, &str)]) -> usize {
        let read = |path: &Path| match path.strip_prefix("/sys/fs/cgroup") {
            Ok(name) => {
                files.iter().find(|file| Path::new(file.0) == name).map(|file| format!("{}\n", file.1))
            }
            Err(_) if path.ends_with("meminfo") => Some("MemTotal:  3145728 kB\nMemFree:  1 kB\n".to_owned()),
            Err(_) => Some(membership.to_owned()),
        };
        request_budget(read) >> 20
    }

    #[test]
    fn the_budget_is_a_quarter_of_the_limit_or_the_machine_within_bounds() {
        for (limit, mib) in
            [("max", 768), ("268435456", 128), ("2147483648", 512), ("68719476736", 768), ("", 768)]
        {
            assert_eq!(budget_mib("0::/\n", &[("memory.max", limit)]), mib, "{limit}");
        }
        assert_eq!(request_budget(|_| None), MIN_BUDGET);
        assert_eq!(request_budget(|_| Some("MemTotal: 67108864 kB".to_owned())), MAX_BUDGET);
    }

    #[test]
    fn the_number_of_connections_follows_the_memory() {
        assert_eq!(max_connections(|_| Some("MemTotal: 262144 kB".to_owned())), 16_384);
        assert_eq!(max_connections(|_| None), usize::MAX);
    }

    #[test]
    fn the_lowest_limit_of_all_ancestors_counts() {
        let files = [("a.slice/memory.max", "1073741824"), ("a.slice/b:c/memory.max", "2147483648")];
        assert_eq!(budget_mib("0::/a.slice/b:c\n", &files), 256);
    }

    #[test]
    fn cgroup_v1_is_read_without_a_cgroup_namespace() {
        let membership = "5:cpu,cpuacct:/docker/1f\n4:memory:/docker/1f\n0::/\n";
        for (limit, mib) in [("1073741824", 256), ("9223372036854771712", 768)] {
            assert_eq!(budget_mib(membership, &[("memory/memory.limit_in_bytes", limit)]), mib);
        }
    }
}
