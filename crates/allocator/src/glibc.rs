//! The calls to glibc's allocator. They do nothing with another C library.
//!
//! `rustix` and `nix` do not wrap them, so this module has the workspace's only unsafe code.
#![allow(unsafe_code, reason = "calls to C")]

/// Returns the free pages between allocations to the kernel. It locks one arena at a time.
pub(crate) fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: The call takes no pointers, is thread-safe, and releases only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// A parameter of `mallopt(3)`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MallocParameter {
    /// The maximum number of arenas.
    ArenaMax,
    /// The size in bytes from which an allocation that fits no free space gets its own mapping.
    MmapThreshold,
    /// The number of free bytes at the end of an arena from which they return to the kernel.
    TrimThreshold,
}

impl MallocParameter {
    /// Sets the parameter, unless the user has set it in the environment.
    pub(crate) fn set_default(self, value: usize) {
        if !self.is_set_in(|name| std::env::var(name).ok()) {
            self.set(i32::try_from(value).unwrap_or(i32::MAX));
        }
    }

    fn is_set_in(self, environment: impl Fn(&str) -> Option<String>) -> bool {
        let (variable, tunable) = match self {
            Self::ArenaMax => ("MALLOC_ARENA_MAX", "glibc.malloc.arena_max="),
            Self::MmapThreshold => ("MALLOC_MMAP_THRESHOLD_", "glibc.malloc.mmap_threshold="),
            Self::TrimThreshold => ("MALLOC_TRIM_THRESHOLD_", "glibc.malloc.trim_threshold="),
        };

        let tunables = environment("GLIBC_TUNABLES").unwrap_or_default();
        environment(variable).is_some_and(|value| !value.is_empty())
            || tunables.split(':').any(|entry| entry.starts_with(tunable))
    }

    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    fn set(self, value: i32) {
        let parameter = match self {
            Self::ArenaMax => libc::M_ARENA_MAX,
            Self::MmapThreshold => libc::M_MMAP_THRESHOLD,
            Self::TrimThreshold => libc::M_TRIM_THRESHOLD,
        };

        // SAFETY: The call takes no pointers, and these parameters do not affect existing allocations.
        // Other threads would read them without a lock, but none has started yet.
        unsafe { libc::mallopt(parameter, value) };
    }

    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    fn set(self, _value: i32) {}
}

#[cfg(test)]
mod tests {
    use super::MallocParameter::{ArenaMax, MmapThreshold, TrimThreshold};

    #[test]
    fn the_environment_overrides_only_the_parameters_that_it_names() {
        for (variable, value, expected) in [
            ("MALLOC_ARENA_MAX", "2", [true, false, false]),
            ("MALLOC_ARENA_MAX", "", [false, false, false]),
            ("MALLOC_MMAP_THRESHOLD_", "65536", [false, true, false]),
            ("MALLOC_TRIM_THRESHOLD_", "0", [false, false, true]),
            ("GLIBC_TUNABLES", "glibc.malloc.arena_max=2:glibc.malloc.trim_threshold=0", [true, false, true]),
            ("GLIBC_TUNABLES", "glibc.malloc.hugetlb=1:glibc.malloc.mmap_threshold=1", [false, true, false]),
        ] {
            let environment = |name: &str| (name == variable).then(|| value.to_owned());
            let overridden = [ArenaMax, MmapThreshold, TrimThreshold].map(|it| it.is_set_in(environment));
            assert_eq!(overridden, expected, "{variable}={value}");
        }
    }
}
