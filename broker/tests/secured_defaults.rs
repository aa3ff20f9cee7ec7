//! The ports that a secured node has by default.

use ottla_broker::config::Config;
use ottla_broker::node::{self, Node};
use tempfile::TempDir;

use crate::common::{Client, batch};
use crate::metrics::scrape_node;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const MESSAGES_IN: &str = "kafka_server_brokertopicmetrics_messagesin_total";
/// Stands for an address that other hosts use.
const PUBLIC_HOST: &str = "127.0.0.2";

/// A single node whose HTTP listener counts as the default, but has a free port on [`PUBLIC_HOST`].
fn config(dir: &TempDir, overrides: &[(&str, &str)]) -> Config {
    let data = dir.path().join("data");
    let settings = [
        ("log.dirs", data.to_str().unwrap()),
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("super.users", "User:ANONYMOUS"),
    ];
    let mut config = Config::from_overrides(&[&settings, overrides].concat()).unwrap();
    config.http = Some((PUBLIC_HOST.to_owned(), 0));
    config
}

async fn start_with_a_record(config: Config) -> Node {
    let node = node::start(config).await.unwrap();
    let mut client = Client::connect(node.address("PLAINTEXT").unwrap()).await;
    client.create_topic("salaries", 1, &[]).await;
    assert_eq!(client.produce("salaries", 0, batch(&["a"], None)).await.error_code, 0);
    node
}

/// The address of the HTTP port, and whether its metrics name the topic.
async fn exposure(node: &Node) -> (String, bool) {
    let metrics = scrape_node(node).await;
    assert!(metrics.contains_key(MESSAGES_IN), "totals are always served");
    let names_topic = metrics.keys().any(|series| series.contains("salaries"));
    (node.http_address().unwrap().ip().to_string(), names_topic)
}

#[tokio::test(flavor = "multi_thread")]
async fn with_an_authorizer_other_hosts_get_names_only_from_an_explicit_listener() {
    let authorizer = ("authorizer.class.name", AUTHORIZER);
    for (overrides, is_in_container, host, names_topic) in [
        (&[authorizer][..], false, "127.0.0.1", true),
        (&[authorizer], true, PUBLIC_HOST, false),
        (&[authorizer, ("ottla.http.listener", "127.0.0.2:0")], false, PUBLIC_HOST, true),
    ] {
        let dir = TempDir::new().unwrap();
        let node = start_with_a_record(Config { is_in_container, ..config(&dir, overrides) }).await;
        assert_eq!(exposure(&node).await, (host.to_owned(), names_topic), "{overrides:?}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authorizer_from_the_security_file_hides_the_names_at_once() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("security.properties");
    std::fs::write(&file, "# No authorizer yet.\n").unwrap();
    let config = config(&dir, &[("ottla.security.config.path", file.to_str().unwrap())]);
    let node = start_with_a_record(config.clone()).await;
    assert_eq!(exposure(&node).await, (PUBLIC_HOST.to_owned(), true));

    std::fs::write(&file, format!("authorizer.class.name={AUTHORIZER}\n")).unwrap();
    node.broker().access.reload();
    assert_eq!(exposure(&node).await, (PUBLIC_HOST.to_owned(), false));
    node.stop().await;

    let node = node::start(config).await.unwrap();
    assert_eq!(exposure(&node).await.0, "127.0.0.1");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_single_node_has_no_open_controller_port() {
    let dir = TempDir::new().unwrap();
    let secured = [
        ("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
    ];
    let node = start_with_a_record(config(&dir, &secured)).await;
    assert_eq!(node.address("CONTROLLER"), None);
    node.stop().await;

    node::start(config(&dir, &secured)).await.unwrap().stop().await;
}
