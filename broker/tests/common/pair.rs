//! An in-process cluster of two nodes.

use std::net::TcpListener;
use std::path::Path;

use ottla_broker::config::Config;
use ottla_broker::node::{self, Node};
use ottla_broker::storage::format::{self, FormatOptions, InitialQuorum};
use ottla_common::clock;
use ottla_log::disk::StdDisk;

use super::Client;

const CLUSTER: &str = "4L6g3nShT-eMCtK--X86sw";

/// Two brokers. The first is also the only controller.
pub struct NodePair {
    pub controller: Node,
    pub broker: Node,
    pub dir: tempfile::TempDir,
    /// Kept for restarting the nodes.
    pub configs: Box<[Config; 2]>,
}

impl NodePair {
    pub async fn start() -> Self {
        Self::start_with(&[], &[]).await
    }

    /// Starts the nodes with config overrides for each.
    pub async fn start_with(controller: &[(&str, &str)], broker: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let free = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = free.local_addr().unwrap().port();
        drop(free);

        let quorum = format!("127.0.0.1:{port}");
        let controller_listener = format!("CONTROLLER://127.0.0.1:{port}");
        let listeners = format!("PLAINTEXT://127.0.0.1:0,{controller_listener}");
        let first = [
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("listeners", &listeners),
            ("controller.quorum.bootstrap.servers", &quorum),
        ];
        let second = [
            ("process.roles", "broker"),
            ("node.id", "2"),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("controller.quorum.bootstrap.servers", &quorum),
        ];
        let first = [&first, controller].concat();
        let second = [&second, broker].concat();

        let configs = [
            format_with_defaults(&dir.path().join("1"), &first, InitialQuorum::Standalone),
            format_with_defaults(&dir.path().join("2"), &second, InitialQuorum::Existing),
        ];

        let controller = node::start(configs[0].clone()).await.unwrap();
        let broker = node::start(configs[1].clone()).await.unwrap();
        assert!(controller.broker().controller.is_active() && !broker.broker().controller.is_active());
        Self { controller, broker, dir, configs: Box::new(configs) }
    }

    /// Connects to the broker-only node.
    pub async fn client(&self) -> Client {
        Client::connect(self.broker.address("PLAINTEXT").unwrap()).await
    }

    pub async fn stop(self) {
        self.broker.stop().await;
        self.controller.stop().await;
    }
}

fn format_with_defaults(dir: &Path, overrides: &[(&str, &str)], controllers: InitialQuorum) -> Config {
    let mut settings = vec![
        ("log.dirs", dir.to_str().unwrap()),
        ("advertised.listeners", "PLAINTEXT://127.0.0.1:0"),
        ("controller.listener.names", "CONTROLLER"),
        ("ottla.http.listener", ""),
        ("offsets.topic.num.partitions", "3"),
        ("offsets.topic.replication.factor", "1"),
    ];
    settings.extend_from_slice(overrides);
    format_node(&settings, CLUSTER, controllers)
}

/// Formats the log directories of a node with these settings.
pub fn format_node(settings: &[(&str, &str)], cluster_id: &str, controllers: InitialQuorum) -> Config {
    let config = Config::from_overrides(settings).unwrap();
    let options = FormatOptions {
        config: &config,
        cluster_id: cluster_id.to_owned(),
        controllers,
        release: None,
        features: Vec::new(),
        users: Vec::new(),
        ignore_formatted: false,
    };
    format::run(&options, &StdDisk, clock::now()).unwrap();
    config
}
