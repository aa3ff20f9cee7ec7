//! The floor: the simplest server that moves the same bytes as a broker, as a baseline for a broker's cost.
//!
//! A node decrypts a Produce request, checks each batch's CRC and appends it to the partition's file. The
//! leader also forwards the request to all other nodes, waits for them, acknowledges, and pushes it to a
//! reader. There are no offsets, indexes, record validation, producer state, groups or recovery.

mod canned;
mod link;
mod session;
mod store;
#[cfg(test)]
mod tests;

use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use clap::value_parser;

use self::link::Tls;
use self::store::Store;

/// One node's configuration.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Port to listen on, on 127.0.0.1
    #[arg(long)]
    port: u16,
    /// PEM file with the private key and the self-signed certificate that nodes and clients share
    #[arg(long, value_name = "FILE")]
    keystore: PathBuf,
    /// Directory for the segments. Without it, the node is a reader that checks and discards batches
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Ports of the other nodes, which each store a copy
    #[arg(long, value_name = "PORT", value_delimiter = ',')]
    copies: Vec<u16>,
    /// Port of a reader that receives every acknowledged batch
    #[arg(long, value_name = "PORT")]
    reader: Option<u16>,
    /// Number of partitions. All topic names refer to the same partitions
    #[arg(long, default_value_t = 1, value_parser = value_parser!(i32).range(1..=1_000_000))]
    partitions: i32,
    /// Size at which a partition starts a new file
    #[arg(long, default_value_t = 1 << 30)]
    segment_bytes: u64,
    /// Bytes to keep per partition (default: all)
    #[arg(long)]
    retention_bytes: Option<u64>,
}

/// The state that a node's connections share.
struct Node {
    options: Options,
    /// The ports of all nodes, sorted so that all agree on the leaders. A port is also the node's ID.
    ports: Vec<u16>,
    tls: Tls,
    store: Option<Store>,
}

/// Serves until the process is killed.
///
/// # Errors
///
/// The port, the keystore or the directory is not usable.
pub fn run(options: Options) -> anyhow::Result<()> {
    let port = options.port;
    let node = Arc::new(Node::new(options)?);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(|| format!("port {port}"))?;
    if let Some(bytes) = node.options.retention_bytes {
        let node = Arc::clone(&node);
        std::thread::spawn(move || node.store.iter().for_each(|store| store.enforce_retention(bytes)));
    }
    node.serve(&listener)
}

impl Node {
    fn new(options: Options) -> anyhow::Result<Self> {
        let tls = Tls::load(&options.keystore).with_context(|| options.keystore.display().to_string())?;
        let create = |directory| Store::create(directory, options.partitions, options.segment_bytes);
        let store = options.directory.as_deref().map(create).transpose()?;
        let mut ports = [&options.copies[..], &[options.port]].concat();
        ports.sort_unstable();
        Ok(Self { options, ports, tls, store })
    }

    fn serve(self: Arc<Self>, listener: &TcpListener) -> anyhow::Result<()> {
        loop {
            let socket = listener.accept()?.0;
            let node = Arc::clone(&self);
            std::thread::spawn(move || {
                if let Err(error) = session::serve(&node, socket) {
                    eprintln!("floor on port {}: {error:#}", node.options.port);
                }
            });
        }
    }

    fn leader(&self, partition: i32) -> Option<u16> {
        self.ports.get(usize::try_from(partition).ok()? % self.ports.len()).copied()
    }
}
