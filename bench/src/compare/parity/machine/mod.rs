//! Emulates a node's host: its disks and network.

mod disk;
mod network;

use std::process::Command;

use anyhow::{Context as _, ensure};

pub(super) use self::disk::LoopDisk;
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
