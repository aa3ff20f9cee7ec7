use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::admin::{ClusterView, PartitionView, placement};
use super::case::{ClusterEvent, DeliveryGuarantee, ParityCase};
use super::client::protocol::{ClientEvent, ClientJob};
use super::generate::generate;
use super::isr_watch::IsrHistory;
use super::machine::DelayedNetwork;
use super::outcome::{CaseResult, CaseVerdict, ErrorSummary, ParityAttempt, ParityMetric};
use super::results::ResultDirectory;
use super::selection::{parse, select};
use super::tally::{ClientStats, ExpectedGuarantees};
use crate::compare::scratch::ScratchDir;

/// Applies semicolon-separated events to the stats of a client with one producer, one partition and one
/// group.
fn stats_after(compacted: bool, events: &str) -> ClientStats {
    let job =
        ClientJob { partitions: 1, producers: 1, groups: 1, stride: 1, compacted, ..ClientJob::default() };
    let mut stats = ClientStats::new(job);

    for line in events.split("; ") {
        let event = ClientEvent::parse(line).unwrap();
        assert_eq!(event.to_string(), line);
        stats.apply(event, Instant::now());
    }
    stats
}

fn violations(events: &str, guarantees: ExpectedGuarantees) -> Vec<String> {
    stats_after(false, events).take_violations(guarantees).into_keys().collect()
}

fn attempt(metric: ParityMetric, apache: f64, ottla: f64) -> ParityAttempt {
    let mut attempt = ParityAttempt::default();
    attempt.apache.metrics.insert(metric, apache);
    attempt.ottla.metrics.insert(metric, ottla);
    attempt
}

fn result(peaks: &[f64]) -> CaseResult {
    let attempts = peaks.iter().map(|peak| attempt(ParityMetric::Peak, 100.0, *peak)).collect();
    CaseResult { name: "1".into(), case: generate(1), build: "a".into(), durations: (10, 5), attempts }
}

#[test]
fn generated_cases_round_trip_and_cover_the_value_ranges() {
    let cases: Vec<_> = (0..200).map(generate).collect();
    for case in &cases {
        let saved = format!("\u{feff}{}", serde_json::to_string_pretty(case).unwrap().replace('\n', "\r\n"));
        assert_eq!(&parse(&saved).unwrap(), case);
    }

    let range =
        |value: fn(&ParityCase) -> u32| cases.iter().map(value).min().zip(cases.iter().map(value).max());
    assert_eq!(range(|case| case.producers.record_bytes), Some((100, 5_000_000)));
    assert_eq!(range(|case| case.cluster.partitions), Some((1, 2000)));
    assert_eq!(range(|case| case.cluster.connections), Some((0, 5000)));
}

#[test]
fn arguments_select_cases_or_fail() {
    assert_eq!(select("3-4").unwrap(), [("3".to_owned(), generate(3)), ("4".to_owned(), generate(4))]);
    assert_eq!(select("paused-broker").unwrap()[0].1.event, ClusterEvent::BrokerPauses { seconds: 25 });

    for argument in ["", "4-3", "1-99999999999", "paused", "missing.json"] {
        assert!(select(argument).is_err(), "{argument}");
    }

    let mut case = generate(1);
    case.cluster.partitions = 0;
    assert_eq!(case.validate().unwrap_err().to_string(), "cluster.partitions is 0; set it to 1 to 5000");
}

#[test]
fn validation_errors_name_the_invalid_setting() {
    let check = |name: &str, edit: fn(&mut ParityCase)| {
        let mut case = generate(1);
        edit(&mut case);
        assert!(case.validate().unwrap_err().to_string().starts_with(name), "{name}");
    };

    check("cluster.replicas", |case| case.cluster.nodes = 1);
    check("cluster.segment_bytes", |case| case.cluster.segment_bytes = 10);
    check("cluster.quota_mb_per_s", |case| case.cluster.quota_mb_per_s = Some(0));
    check("machine.cpu_millicores", |case| case.machine.cpu_millicores = Some(0));
    check("machine.disk_speed.iops", |case| case.machine.disk_speed.as_mut().unwrap().iops = 0);
    check("consumers.group_protocol", |case| case.consumers.group_protocol = "share".to_owned());
}

#[test]
fn only_acks_0_or_1_with_a_fault_allows_data_loss() {
    let allows = |guarantee, event, nodes| {
        let mut case = ParityCase { event, ..generate(1) };
        (case.producers.guarantee, case.cluster.nodes) = (guarantee, nodes);
        case.allows_loss()
    };

    assert!(allows(DeliveryGuarantee::Acks1, ClusterEvent::Kill, 3));
    assert!(allows(DeliveryGuarantee::Acks0, ClusterEvent::Restart, 1));
    assert!(!allows(DeliveryGuarantee::Acks1, ClusterEvent::Kill, 1));
    assert!(!allows(DeliveryGuarantee::Acks1, ClusterEvent::DiskPause { seconds: 8 }, 3));
    assert!(!allows(DeliveryGuarantee::Acks0, ClusterEvent::None, 3));
    assert!(!allows(DeliveryGuarantee::AcksAll, ClusterEvent::Kill, 3));
}

#[test]
fn a_violation_counts_only_if_the_settings_forbid_it() {
    let none = ExpectedGuarantees { no_loss: false, idempotent: false, read_committed: false };
    let scenarios = [
        ("lost", "acked 0 0 0 0 1; flushed 0 1 Committed"),
        ("aborted but visible", "acked 0 0 0 0 1; flushed 0 1 Aborted; delivered 0 0 0 0 0 1; read 0 0 0 0"),
        (
            "reordered",
            "flushed 0 2 Committed; delivered 0 0 1 0 0 1; delivered 0 0 0 0 1 1; read 0 1 0 0; read 0 0 0 1",
        ),
        (
            "duplicated",
            "flushed 0 1 Committed; delivered 0 0 0 0 0 1; delivered 0 0 0 0 1 1; read 0 0 0 0; read 0 0 0 1",
        ),
    ];

    for (name, events) in scenarios {
        assert_eq!(violations(events, ExpectedGuarantees::ALL), [format!("records {name}")]);
        assert!(violations(events, none).is_empty(), "{name}");
    }
    assert_eq!(violations("flushed 0 1 Committed; read 0 0 0 0", none), ["records misdelivered"]);
    assert!(violations("acked 0 0 0 0 1; flushed 0 1 Unknown", ExpectedGuarantees::ALL).is_empty());
}

#[test]
fn compaction_may_remove_only_records_that_share_a_key() {
    let events = "acked 0 2 0 2 1; acked 0 3 0 3 1; flushed 0 4 Committed; delivered 0 0 2 0 2 1";
    let violations = stats_after(true, events).take_violations(ExpectedGuarantees::ALL);

    assert_eq!((violations.len(), violations["records lost"].count), (1, 1));
}

#[test]
fn groups_catch_up_with_the_last_acknowledged_record() {
    let events = "acked 0 0 0 -1 1; acked 0 1 0 -1 1; flushed 0 2 Committed; delivered 0 0 0 0 0 1";

    assert!(!stats_after(false, events).groups_caught_up());
    assert!(stats_after(false, &format!("{events}; delivered 0 0 1 0 1 1")).groups_caught_up());
}

#[test]
fn the_p99_ignores_the_slowest_percent() {
    let events: Vec<_> = (1..=200).map(|latency| format!("acked 0 0 0 0 {latency}")).collect();

    assert_eq!(stats_after(false, &events.join("; ")).window.acks.p99_ms(), Some(198.0));
}

#[test]
fn metrics_just_beyond_their_thresholds_are_regressions() {
    assert!(attempt(ParityMetric::Backlog, 100.0, 80.0).regressions().is_empty());
    assert_eq!(
        attempt(ParityMetric::Backlog, 100.0, 79.0).regressions(),
        ["backlog: 79.0 MB/s against 100.0"]
    );
    assert!(attempt(ParityMetric::ProduceP99, 100.0, 145.0).regressions().is_empty());
    assert_eq!(
        attempt(ParityMetric::ProduceP99, 100.0, 146.0).regressions(),
        ["produce p99: 146.0 ms against 100.0"]
    );
}

#[test]
fn errors_are_regressions_unless_apache_kafka_has_a_similar_count() {
    let problem = |kind: &str| (kind.to_owned(), ErrorSummary { count: 2, example: "timeout".into() });
    let mut attempt = ParityAttempt::default();
    attempt.apache.problems.extend([problem("commit errors")]);
    attempt.ottla.problems.extend([problem("commit errors"), problem("produce errors")]);

    assert_eq!(attempt.regressions(), ["2 produce errors: timeout"]);

    attempt.ottla.problems.get_mut("commit errors").unwrap().count = 21;
    assert_eq!(attempt.regressions().len(), 2);
}

#[test]
fn a_lost_record_fails_the_case_without_a_retry() {
    let mut result = result(&[100.0]);
    result.attempts[0]
        .ottla
        .violations
        .insert("records lost".into(), ErrorSummary { count: 1, example: String::new() });

    assert_eq!(result.verdict(), CaseVerdict::Worse);
}

#[test]
fn a_retry_is_inconclusive_if_apache_kafka_fails() {
    let mut result = result(&[50.0, 100.0]);
    result.attempts[1].apache.failure = Some(String::new());

    assert_eq!(result.verdict(), CaseVerdict::Inconclusive);
}

#[test]
fn regressions_in_three_attempts_fail_the_case() {
    assert_eq!(result(&[50.0, 50.0]).verdict(), CaseVerdict::Unfinished);
    assert_eq!(result(&[50.0, 50.0, 50.0]).verdict(), CaseVerdict::Worse);

    let passed = result(&[50.0, 60.0, 200.0]);
    assert_eq!((passed.verdict(), passed.ratio(ParityMetric::Peak)), (CaseVerdict::Passed, Some(0.6)));
}

#[test]
fn a_run_that_ends_early_does_not_pass() {
    let verdict = |apache: bool, ottla: bool| {
        let mut result = result(&[100.0]);
        result.attempts[0].apache.failure = apache.then(String::new);
        result.attempts[0].ottla.failure = ottla.then(String::new);
        result.verdict()
    };

    assert_eq!(verdict(false, true), CaseVerdict::Unfinished);
    assert_eq!(verdict(true, false), CaseVerdict::PartlyCompared);
    assert_eq!(verdict(true, true), CaseVerdict::Inconclusive);
}

#[test]
fn a_run_resumes_only_with_the_same_build_and_case() {
    let directory = ScratchDir::create(&std::env::temp_dir(), "parity-results").unwrap();
    let results = ResultDirectory::open(directory.path()).unwrap();
    results.save(&result(&[50.0, 150.0])).unwrap();

    assert_eq!(results.resume(result(&[])).unwrap().attempts.len(), 2);
    assert!(results.resume(CaseResult { build: "b".into(), ..result(&[]) }).unwrap().attempts.is_empty());
    assert!(results.resume(CaseResult { case: generate(2), ..result(&[]) }).unwrap().attempts.is_empty());
    assert!(ResultDirectory::open(directory.path()).is_err());

    let report = std::fs::read_to_string(results.write_report().unwrap()).unwrap();
    assert!(report.contains("| 1 | passed | 1.00 |") && report.contains("attempt 1: peak: 50.0"), "{report}");
}

#[test]
fn an_isr_shrink_counts_unless_the_node_failed_or_was_reassigned() {
    let mut history = IsrHistory::default();
    history.faulty_nodes.push(1);

    for (replicas, isr) in [(vec![1, 2, 3, 4], vec![1, 2, 3, 4]), (vec![1, 3, 4], vec![4])] {
        let partitions = [(("t".to_owned(), 0), PartitionView { leader: 4, replicas, isr })].into();
        history.observe(ClusterView { brokers: 4, partitions });
    }

    assert_eq!(
        history.shrinks,
        Some(ErrorSummary { count: 1, example: "node 3 left the ISR of t-0".into() })
    );
}

#[test]
fn a_shifted_replica_assignment_changes_every_leader() {
    assert_eq!(placement(3, 2, 3, 0), [[1, 2], [2, 3], [3, 1]]);
    assert_eq!(placement(3, 2, 3, 1), [[2, 3], [3, 1], [1, 2]]);
}

#[test]
fn the_network_delays_both_directions() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let network = DelayedNetwork::new(Duration::from_millis(30)).unwrap();
    let mut client = TcpStream::connect(network.route_to(listener.local_addr().unwrap()).unwrap()).unwrap();
    let (mut server, _) = listener.accept().unwrap();

    let start = Instant::now();
    client.write_all(b"ping").unwrap();
    server.read_exact(&mut [0; 4]).unwrap();
    server.write_all(b"pong").unwrap();
    drop(server);

    assert_eq!(std::io::read_to_string(client).unwrap(), "pong");
    assert!(start.elapsed() >= Duration::from_millis(60));
}
