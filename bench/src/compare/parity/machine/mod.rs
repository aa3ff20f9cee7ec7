//! Emulates a node's host: its disks, resource limits and network.

mod disk;
mod limits;
mod network;

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

pub(super) use self::disk::LoopDisk;
pub(super) use self::limits::{NodeLimits, is_cgroup_v2};
pub(super) use self::network::DelayedNetwork;

/// Runs a command to completion and returns its stdout.
pub(super) fn execute(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {program}; install it"))?;

    ensure!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Writes a value to a sysfs or cgroup file.
fn write_kernel_setting(file: &Path, value: impl ToString) -> anyhow::Result<()> {
    let value = value.to_string();
    std::fs::write(file, &value).with_context(|| format!("cannot write {value:?} to {}", file.display()))
}
