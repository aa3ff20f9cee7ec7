//! Downloads, the user, logging, sidecars, metrics and revisions.

use super::{assert_is_valid, connect, full_spec, settings, stateful_set, with_input};
use crate::{
    OperatorImage,
    fixtures::released,
    json,
    workers::{
        budget, download_check,
        downloads::Progress,
        logging,
        objects::{self, TemplateInput},
        pod::WorkerPod,
        properties::Properties,
        revision,
        spec::{self, AppliedSpec},
    },
};
use jiff::Timestamp;
use k8s_openapi::api::{core::v1::Pod, policy::v1::PodDisruptionBudget};
use ottla_api::KafkaConnect;
use serde_json::{Value, json};

fn template(spec: Value) -> Value {
    stateful_set(&connect(spec))["spec"]["template"].clone()
}

/// The worker's mounts at this path.
fn mounts_at<'a>(template: &'a Value, path: &str) -> Vec<&'a Value> {
    let mounts = json::items(template, "/spec/containers/0/volumeMounts");
    mounts.iter().filter(|mount| mount["mountPath"] == path).collect()
}

fn check_pod(spec: Value) -> Value {
    let connect = connect(spec);
    with_input(&connect, |input| download_check::build(input, &stateful_set(&connect), Some("node-1")))
}

#[test]
fn one_container_downloads_the_plugins_and_the_exporter() {
    let template = template(full_spec());
    let container = &template["spec"]["initContainers"][0];
    assert_eq!((&container["image"], &container["imagePullPolicy"]), (&json!("operator:1"), &json!("Never")));

    let arguments: Vec<String> = json::parse(container, "/args").unwrap();
    let options = "download-plugins --directory /mnt/ottla/downloads --ca-file /mnt/ottla/ca/ca.crt";
    assert_eq!((arguments[..5].join(" "), arguments.len()), (options.to_owned(), 7));
    assert!(arguments[5].contains("/$$(HTTPS_PROXY).jar"), "{}", arguments[5]);
    assert!(arguments[6].contains("jmx_prometheus_javaagent"), "{}", arguments[6]);

    assert_eq!(mounts_at(&template, "/mnt/ottla/plugins/jdbc")[0]["subPath"], "jdbc");
    assert_eq!(mounts_at(&template, "/mnt/ottla/metrics")[0]["subPath"], "ottla-metrics");
    let volumes = json::items(&template, "/spec/volumes");
    for container in
        [json::items(&template, "/spec/initContainers"), json::items(&template, "/spec/containers")].concat()
    {
        for mount in json::items(&container, "/volumeMounts") {
            assert!(volumes.iter().any(|volume| volume["name"] == mount["name"]), "{mount}");
        }
    }
}

#[test]
fn the_download_gets_the_proxy_variables_and_no_others() {
    let secret = json!({"name": "HTTPS_PROXY", "valueFrom": {"secretKeyRef": {"name": "a", "key": "url"}}});
    let variables = json!([secret, {"name": "no_proxy", "value": "a"}, {"name": "TOKEN", "value": "b"}]);
    let spec =
        json!({"metrics": {"enabled": true}, "downloads": {"noProxy": ".svc"}, "pods": {"env": variables}});
    assert_eq!(
        template(spec)["spec"]["initContainers"][0]["env"],
        json!([secret, {"name": "NO_PROXY", "value": ".svc"}])
    );
}

#[test]
fn invalid_plugins_loggers_and_sidecars_are_named() {
    let file = json!({"url": format!("https://example.com/{}.jar", "a".repeat(300)), "checksum": "sha256:1"});
    let plugin = |name: &str, files: Value| json!({"plugins": [{"name": name, "files": files}]});
    let sidecar = |name: &str, mounts: Value| json!({"pods": {"sidecars": [{"name": name, "image": "a", "volumeMounts": mounts}]}});
    let log_options = json!({"env": [{"name": "KAFKA_LOG4J_OPTS", "value": "a"}]});

    for (spec, problem) in [
        (plugin("a", json!([])), "spec.plugins[a]: set exactly one"),
        (
            plugin("a", json!([{"url": "https://a/b.jar"}])),
            "b.jar has no checksum; add it with kubectl ottla",
        ),
        (plugin("a", json!(vec![&file; 500])), "128 KiB"),
        (plugin("ottla-metrics", json!([file])), "reserved"),
        (json!({"loggers": {"a\nappender.x.type=Http": "INFO"}}), "is not a logger"),
        (json!({"loggers": {"${env:TOKEN}": "INFO"}}), "is not a logger"),
        (json!({"loggers": {"root": "INFO"}, "pods": log_options}), "no effect"),
        (sidecar("connect", json!([])), "reserved"),
        (sidecar("ottla-download", json!([])), "reserved"),
        (sidecar("a", json!([{"name": "ottla-tls", "mountPath": "/a"}])), "no volume ottla-tls"),
    ] {
        let outcome = spec::validate(&connect(spec).spec, false, &[].into()).unwrap_err();
        assert!(outcome.reason == "InvalidSpec" && outcome.message.contains(problem), "{outcome:?}");
    }
}

#[test]
fn the_check_is_no_worker_and_can_run_where_the_workers_exclude_each_other() {
    let pod = check_pod(full_spec());
    assert_is_valid::<Pod>(&pod);
    assert_eq!((json::label(&pod, "team"), &pod["spec"]["nodeName"]), (Some("shop"), &Value::Null));
    assert_eq!(
        pod["spec"]["initContainers"][0]["args"],
        template(full_spec())["spec"]["initContainers"][0]["args"]
    );
    assert_eq!(json::items(&pod, "/spec/volumes").len(), 3);

    let budget = budget::build(&connect(full_spec()), None, None);
    assert_is_valid::<PodDisruptionBudget>(&budget);
    assert!(!json::includes(&pod["metadata"]["labels"], &budget["spec"]["selector"]["matchLabels"]));

    let mut spec = full_spec();
    spec["pods"]["affinity"]["podAntiAffinity"] = json!({});
    assert_eq!(check_pod(spec)["spec"]["nodeName"], "node-1");
}

#[test]
fn the_check_has_the_token_that_an_injector_needs() {
    let projected = json!({"sources": [{"serviceAccountToken": {"path": "token"}}]});
    let mut spec = full_spec();
    spec["pods"]["volumes"] = json!([{"name": "vault", "mountPath": "/mnt/vault", "projected": projected}]);

    let pod = check_pod(spec);
    assert_eq!(
        json::items(&pod, "/spec/volumes").last(),
        Some(&json!({"name": "vault", "projected": projected}))
    );
}

#[test]
fn a_check_that_is_killed_evicted_or_stuck_is_reported() {
    let time = |second| Timestamp::from_second(second).unwrap();
    let pod = |status: Value| json!({"metadata": {"name": "a", "creationTimestamp": time(0).to_string()}, "status": status});
    let attempt = |state: Value| {
        pod(json!({"initContainerStatuses": [{"name": "ottla-download", "image": "i", "state": state}]}))
    };
    let reason = |pod: &Value, second| download_check::result(pod, time(second)).unwrap_err().reason;

    let killed = attempt(json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}}));
    assert!(matches!(Progress::of(&killed), Progress::Failed(error) if error.contains("137 (OOMKilled)")));
    assert_eq!(reason(&attempt(json!({"waiting": {"reason": "ErrImagePull"}})), 0), "DownloadFailed");
    assert_eq!(
        [599, 600].map(|second| reason(&pod(json!({})), second)),
        ["CheckingDownloads", "DownloadFailed"]
    );

    let evicted = pod(json!({"phase": "Failed"}));
    assert_eq!([59, 60].map(|second| download_check::needs_retry(&evicted, time(second))), [false, true]);
}

#[test]
fn the_user_has_a_name_and_a_writable_home() {
    let own = template(json!({}));
    let users = json::annotation(&own, "ottla.dev/passwd").unwrap();
    assert!(users.lines().any(|line| line == "kafka:x:65532:65532::/tmp:/bin/sh"), "{users}");
    assert_eq!(mounts_at(&own, "/etc/passwd")[0]["subPath"], "passwd");
    assert!(
        json::items(&own, "/spec/volumes/0/downwardAPI/items").iter().any(|item| item["path"] == "passwd")
    );
    assert!(json::items(&own, "/spec/containers/0/env").contains(&json!({"name": "HOME", "value": "/tmp"})));

    let volume =
        json!({"name": "mine", "mountPath": "/etc/passwd", "subPath": "a", "configMap": {"name": "a"}});
    assert_eq!(mounts_at(&template(json!({"pods": {"volumes": [volume]}})), "/etc/passwd").len(), 1);
}

#[test]
fn requests_are_logged_only_if_their_logger_is_named() {
    let render = |loggers: Value| logging::render(&connect(json!({"loggers": loggers})).spec);
    let requests = "org.apache.kafka.connect.runtime.rest.RestServer";

    assert!(render(json!({"root": "DEBUG", "io.debezium": "TRACE"})).ends_with(&format!(
        "rootLogger=DEBUG, console\nlogger.l0.name=io.debezium\nlogger.l0.level=TRACE\n\
         logger.l1.name={requests}\nlogger.l1.level=WARN\n"
    )));
    assert!(
        render(json!({requests: "INFO"})).ends_with(&format!("l0.name={requests}\nlogger.l0.level=INFO\n"))
    );
}

#[test]
fn only_prometheus_and_two_more_namespaces_read_the_metrics_of_a_secured_cluster() {
    let rule = |spec: Value, has_acls| {
        let connect = connect(spec);
        objects::network_policy(&connect, &connect.spec, &settings(), has_acls)["spec"]["ingress"][1].clone()
    };
    let secured = rule(full_spec(), true);
    let peers = json::items(&secured, "/from").iter();
    let namespaces =
        peers.map(|peer| &peer["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"]);

    assert_eq!(Vec::from_iter(namespaces), ["monitoring", "ottla", "shop"]);
    assert_eq!(rule(full_spec(), false), json!({"ports": [{"port": 9404, "protocol": "TCP"}]}));
    assert_eq!(rule(json!({}), true), Value::Null);
}

#[test]
fn a_worker_of_the_first_release_keeps_running_until_an_input_changes() {
    let live = released("StatefulSet", "files-connect");
    let pod = WorkerPod::read(&released("Pod", "files-connect-0"), "files").unwrap();
    let connect: KafkaConnect = serde_json::from_value(released("KafkaConnect", "files")).unwrap();
    let applied = AppliedSpec::read(&live, &connect.spec).unwrap();

    let revision_with = |address: &str| {
        let client = [
            ("bootstrap.servers", address),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "SCRAM-SHA-512"),
        ];
        let input = TemplateInput {
            connect: &connect,
            applied: &AppliedSpec { spec: connect.spec.clone(), ..applied.clone() },
            client: &Properties::from(client.map(|(key, value)| (key.to_owned(), value.to_owned()))),
            secrets_digest: pod.secrets_digest.clone(),
            certificate_digest: json::annotation(&live["spec"]["template"], "ottla.dev/certificate")
                .unwrap()
                .to_owned(),
            storage_digest: pod.storage_digest.clone(),
            pod_user: Some(65532),
            operator_image: &OperatorImage::default(),
        };
        let desired = revision::assign(objects::stateful_set(&input, 1), Some(&live)).unwrap();
        assert_eq!(mounts_at(&desired["spec"]["template"], "/etc/passwd").len(), 1);
        revision::current(&desired).unwrap()
    };

    assert_eq!(revision_with("demo-internal-bootstrap.shop.svc:9092"), pod.revision);
    assert_ne!(revision_with("demo-internal-bootstrap.shop.svc:9093"), pod.revision);
}

#[test]
fn the_digest_of_the_secrets_is_that_of_the_first_release() {
    let pod = WorkerPod::read(&released("Pod", "files-connect-0"), "files").unwrap();
    let connect: KafkaConnect = serde_json::from_value(released("KafkaConnect", "files")).unwrap();
    let applied = AppliedSpec::read(&released("StatefulSet", "files-connect"), &connect.spec).unwrap();
    let user = crate::secrets::SecretSummary::of(&released("Secret", "files-connect"));
    let salt = crate::certificates::salt(&released("Secret", "files-connect-ca"));

    assert_eq!(
        applied.secrets_digest(&[("files-connect".to_owned(), user)].into(), &salt),
        pod.secrets_digest
    );
}
