use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ottla_wire::messages::SaslHandshakeRequest;

use super::*;
use crate::config::Config;

#[test]
fn only_invalid_topic_names_are_shortened() {
    assert_eq!([249, 32_000].map(|length| topic_key(&"t".repeat(length)).len()), [249, 256]);
}

#[test]
fn a_failed_duplicate_does_not_hide_a_change() {
    let results = Results::new([("a", 0), ("a", 3), ("b", 3), ("b", 0), ("c", 3)].into_iter());

    assert_eq!(["a", "b", "c", "d"].map(|key| results.of(&key)), [Some(0), Some(0), Some(3), None]);
    assert_eq!(results.with_request_error(31).of(&"d"), Some(31));
}

static OTHER_TASK_RAN: AtomicBool = AtomicBool::new(false);

/// Stands for a slow log: it blocks until another task has run.
impl Audited for SaslHandshakeRequest {
    fn report(&self, _: &Self::Response, log: &mut AuditWriter<'_>) {
        assert!(log.is_canceled);

        let (sender, receiver) = mpsc::channel();
        tokio::spawn(async move { sender.send(()) });
        OTHER_TASK_RAN.store(receiver.recv_timeout(Duration::from_secs(30)).is_ok(), Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn logging_a_canceled_request_does_not_block_other_tasks() {
    let directory = tempfile::tempdir().unwrap();
    let settings = [
        ("log.dirs", directory.path().to_str().unwrap()),
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("advertised.listeners", "PLAINTEXT://127.0.0.1:0"),
        ("controller.listener.names", "CONTROLLER"),
        ("ottla.http.listener", ""),
    ];
    let node = crate::node::start(Config::from_overrides(&settings).unwrap()).await.unwrap();

    let context = Arc::clone(&node.broker().node);
    let handler = tokio::spawn(async move {
        drop(PendingAudit::begin(&context, &RequestContext::example(0), &SaslHandshakeRequest::default()));
    });
    handler.await.unwrap();
    node.stop().await;

    assert!(OTHER_TASK_RAN.load(Ordering::SeqCst));
}
