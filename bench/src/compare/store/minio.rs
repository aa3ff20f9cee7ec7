//! Runs MinIO on loopback.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Child;

use anyhow::ensure;

use super::{BUCKET, SECRET, USER, wait_for};
use crate::compare::scratch::ScratchDir;
use crate::compare::{BrokerOptions, READY_TIMEOUT, child_command};
use crate::load::Priority;

/// The server is killed on drop.
pub(super) struct Minio {
    pub address: SocketAddr,
    process: Child,
}

impl Minio {
    pub fn start(
        broker_options: &BrokerOptions,
        home: &ScratchDir,
        priority: Priority,
    ) -> anyhow::Result<Self> {
        std::fs::create_dir_all(home.path().join("data").join(BUCKET))?;
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;

        let log = File::create(home.file("log"))?;
        let wrapper = match priority {
            Priority::Normal => ["nice", "-n", "0"],
            Priority::Low => ["nice", "-n", "19"],
            Priority::Idle => ["chrt", "--idle", "0"],
        };
        let process = child_command(&wrapper.map(str::to_owned), None)?
            .arg(broker_options.third_party_path("minio/bin/minio")?)
            .args(["server", &home.file("data"), "--address", &address.to_string()])
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", home.path())
            .envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", SECRET)])
            .envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")))
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;

        let mut minio = Self { address, process };
        wait_for("MinIO", || {
            let log = home.file("log");
            ensure!(minio.process.try_wait()?.is_none(), "it exited:\n{}", std::fs::read_to_string(log)?);
            Ok(is_healthy(address).unwrap_or(false))
        })?;
        Ok(minio)
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn is_healthy(address: SocketAddr) -> io::Result<bool> {
    let mut socket = TcpStream::connect(address)?;
    let mut status = [0; 12];
    socket.set_read_timeout(Some(READY_TIMEOUT))?;
    write!(socket, "GET /minio/health/cluster HTTP/1.1\r\nHost: {address}\r\n\r\n")?;
    socket.read_exact(&mut status)?;
    Ok(&status == b"HTTP/1.1 200")
}
