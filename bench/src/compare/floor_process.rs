//! Runs a node of the [floor](crate::floor), the minimal baseline server, in a child process.

use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use ottla_wire::messages::ApiVersionsRequest;

use super::scratch::TlsIdentity;
use super::{READY_TIMEOUT, child_command};
use crate::connection::Connection;

/// The process is killed on drop.
pub(super) struct FloorProcess(Child);

impl FloorProcess {
    /// Starts `ottla-bench floor` with `extra_arguments`, and waits until it responds.
    pub fn start(
        port: u16,
        identity: &TlsIdentity,
        extra_arguments: &[String],
        cpu: Option<usize>,
    ) -> anyhow::Result<Self> {
        let command = [
            std::env::current_exe()?.display().to_string(),
            "floor".to_owned(),
            format!("--port={port}"),
            format!("--keystore={}", identity.keystore),
        ];
        let mut process = Self(child_command(&command, cpu)?.args(extra_arguments).spawn()?);

        let target = identity.target(format!("127.0.0.1:{port}"));
        let deadline = Instant::now() + READY_TIMEOUT;
        let probe =
            || Connection::to(&target, Duration::from_secs(5))?.call(&ApiVersionsRequest::default(), 0);
        while let Err(error) = probe() {
            process.pid()?;
            ensure!(Instant::now() < deadline, "the floor is not ready after {READY_TIMEOUT:?}: {error:#}");
            std::thread::sleep(Duration::from_millis(10));
        }

        Ok(process)
    }

    /// Fails if the process has exited.
    pub fn pid(&mut self) -> anyhow::Result<u32> {
        match self.0.try_wait()? {
            None => Ok(self.0.id()),
            Some(status) => bail!("the floor exited, {status}"),
        }
    }
}

impl Drop for FloorProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
