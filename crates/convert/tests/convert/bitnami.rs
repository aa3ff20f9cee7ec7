use super::*;

#[test]
fn the_defaults_are_three_nodes_with_sasl() {
    let conversion = converted("kraft: {enabled: true}");
    check(&conversion, "/0/spec/nodePools/0/replicas", "3");
    check(
        &conversion,
        "/0/spec/listeners/0/authentication",
        "{type: sasl, mechanisms: [plain, scram-sha-256, scram-sha-512]}",
    );
    check(&conversion, "/1/metadata/name", "user1");
}

#[test]
fn values_are_found_under_an_umbrella_chart() {
    let conversion = converted(UMBRELLA);

    check(&conversion, "/0/spec/nodePools/1/storage/volumes", "[{id: 0, size: 8Gi, class: fast}]");
    check(
        &conversion,
        "/0/spec/listeners/1/advertised/1",
        "{node: 1, host: market.example.org, nodePort: 31721}",
    );
    check(
        &conversion,
        "/4/spec",
        "{cluster: market, partitions: 3, replicas: 2, deletionPolicy: Retain, config: {cleanup.policy: compact}}",
    );
    assert!(has_finding(&conversion, Outcome::Dropped, "storefront"));
    assert_eq!(converted(&UMBRELLA.replace("\nkafka:", "\nbus:")).resources, conversion.resources);
}

#[test]
fn properties_follow_the_precedence_of_the_chart() {
    let conversion = converted(UMBRELLA);
    check(&conversion, "/0/spec/config", "{log.retention.hours: 720, auto.create.topics.enable: false}");
    check(&conversion, "/0/spec/nodePools/1/config", "{num.replica.fetchers: 2}");
}

#[test]
fn passwords_belong_to_users_by_position_and_are_not_reported() {
    let conversion = converted(UMBRELLA);
    check(&conversion, "/3/spec/authentication", "{type: scram-sha-512}");
    check(&conversion, "/2/spec/userName", "Price_Feed");
    let key =
        conversion.resources[2].pointer("/spec/authentication/password/valueFrom/secretKeyRef/key").unwrap();
    check(&conversion, "/1/stringData", &format!("{key}: example-password"));
    assert!(!conversion.report().contains("example-password"));
}

#[test]
fn access_restrictions_are_kept() {
    let conversion = converted(
        "listeners: {client: {protocol: SSL}}
networkPolicy: {allowExternal: false}
overrideConfiguration:
  authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
  super.users: User:a;User:CN=b",
    );

    check(&conversion, "/0/spec/listeners/0/authentication", "{type: tls}");
    check(
        &conversion,
        "/0/spec/listeners/0/allowFrom/1",
        "podSelector: {matchLabels: {kafka-client: 'true'}}",
    );
    check(&conversion, "/0/spec/authorization", "{type: simple, superUsers: [a, CN=b]}");
}

#[test]
fn unsupported_settings_require_allow_drop() {
    for (values, path) in [
        ("existingConfigmap: mine", "existingConfigmap"),
        ("logRetentionHours: 1", "logRetentionHours"),
        ("auth: {clientProtocol: mtls}", "auth"),
        ("sasl: {existingSecret: s, client: {users: [a, b]}}", "sasl.existingSecret"),
        ("sasl: {enabledMechanisms: OAUTHBEARER}", "sasl.enabledMechanisms"),
        ("listeners: {client: {protocol: SASL_SSL}}\ntls: {existingSecret: s}", "tls.existingSecret"),
        ("listeners: {securityProtocolMap: 'CLIENT:SSL'}", "listeners.securityProtocolMap"),
        ("extraConfig: ssl.client.auth=required", "extraConfig[ssl.client.auth]"),
        ("extraEnvVars: [{name: KAFKA_CFG_LOG_RETENTION_MS, valueFrom: {a: b}}]", "extraEnvVars[0]"),
        ("provisioning: {enabled: true, postScript: kafka-acls.sh}", "provisioning.postScript"),
        (
            "broker: {replicaCount: 1}
externalAccess:
  enabled: true
  controller: {service: {loadBalancerSourceRanges: [10.0.0.0/8]}}
  broker: {service: {loadBalancerSourceRanges: [10.1.0.0/16]}}",
            "externalAccess.broker.service",
        ),
    ] {
        convert_with_allow_drop(&format!("controller: {{replicaCount: 1}}\n{values}"), path);
    }
}

#[test]
fn load_balancer_settings_go_to_the_listener() {
    let conversion = converted(
        "externalAccess:
  enabled: true
  controller:
    service: {loadBalancerClass: a.example/b, loadBalancerSourceRanges: [10.0.0.1/8], ipFamilies: [IPv6]}",
    );
    check(&conversion, "/0/spec/listeners/1/loadBalancerClass", "a.example/b");
    check(&conversion, "/0/spec/listeners/1/loadBalancerSourceRanges", "[10.0.0.0/8]");
    check(&conversion, "/0/spec/listeners/1/ipFamilies", "[IPv6]");
}

#[test]
fn internal_load_balancers_get_no_public_bootstrap() {
    let conversion = converted(
        "externalAccess:
  enabled: true
  controller: {service: {loadBalancerAnnotations: [{lb/scheme: internal, dns/hostname: a.internal}]}}",
    );
    check(&conversion, "/0/spec/listeners/1/metadata/annotations", "{lb/scheme: internal}");
}

#[test]
fn unused_security_settings_do_not_require_allow_drop() {
    let conversion = converted("sasl: {}\ntls: {type: JKS}\nnetworkPolicy: {addExternalClientAccess: true}");
    assert!(has_finding(&conversion, Outcome::Dropped, "tls"));
    assert!(has_finding(&conversion, Outcome::Dropped, "networkPolicy.addExternalClientAccess"));
}

#[test]
fn old_defaults_need_the_chart_version() {
    let values = "replicaCount: 2\nlogSegmentBytes: _2000000\nauth: {clientProtocol: sasl_tls}";
    let conversion = converted(values);
    check(&conversion, "/0/spec/config", "{log.segment.bytes: 2000000}");
    check(&conversion, "/0/spec/listeners/0/tls", "true");
    assert!(has_finding(&conversion, Outcome::Changed, "logRetentionBytes"));
    let conversion = converted_with(values, &Options { chart_version: Some(20), ..Options::default() });
    check(&conversion, "/0/spec/config/log.retention.bytes", "1073741824");
    check(&conversion, "/0/spec/nodePools/1/roles", "[controller]");
}

#[test]
fn the_replication_of_1_that_a_chart_defaults_to_is_left_out() {
    let values = "replicaCount: 3\nprovisioning: {enabled: true, topics: [{name: a}]}";
    let conversion = converted_with(values, &chart(20));
    for key in [
        "default.replication.factor",
        "offsets.topic.replication.factor",
        "transaction.state.log.min.isr",
        "transaction.state.log.replication.factor",
    ] {
        check(&conversion, &format!("/0/spec/config/{key}"), "null");
        assert!(conversion.report().contains(key), "{}", conversion.report());
    }
    check(&conversion, "/1/spec", "{cluster: kafka, partitions: 1, deletionPolicy: Retain}");

    let chosen = converted_with(&format!("{values}\noffsetsTopicReplicationFactor: 1"), &chart(20));
    check(&chosen, "/0/spec/config/offsets.topic.replication.factor", "1");
}

#[test]
fn two_replicas_keep_the_minimum_isr_of_1() {
    let topics = "[{name: a, replicationFactor: 2}, {name: b, replicationFactor: 3}]";
    let values = format!("replicaCount: 3\nprovisioning: {{enabled: true, topics: {topics}}}");
    let conversion = converted_with(&values, &chart(20));
    check(&conversion, "/0/spec/config/min.insync.replicas", "null");
    check(&conversion, "/1/spec/config", "{min.insync.replicas: 1}");
    check(&conversion, "/2/spec/config", "null");

    let conversion = converted_with(&format!("{values}\noffsetsTopicReplicationFactor: 2"), &chart(20));
    check(&conversion, "/0/spec/config/min.insync.replicas", "1");
    check(&conversion, "/1/spec/config", "null");
    assert!(conversion.report().contains("offsets.topic.replication.factor is 2"));
}

#[test]
fn ambiguous_authentication_default_requires_the_chart_version() {
    for values in [
        "replicaCount: 1",
        "{kraft: {enabled: true}, deleteTopicEnable: true}",
        "{replicaCount: 3, zookeeper: {enabled: true}}",
        "auth: {interBrokerProtocol: tls}",
    ] {
        let conversion = try_convert(&[file(values)]).unwrap();
        assert!(
            conversion.resources.is_empty() && conversion.report().contains("pass --chart-version"),
            "{values}"
        );
    }
    check(&converted("auth: {clientProtocol: plaintext}"), "/0/spec/listeners/0/authentication", "null");
}

#[test]
fn files_are_merged_only_in_a_known_order() {
    let files = [file(UMBRELLA), file("kafka: {controller: {replicaCount: 5}}")];
    let conversion = try_convert(&files).unwrap();
    check(&conversion, "/0/spec/nodePools/0/replicas", "5");
    check(&conversion, "/0/metadata/name", "market");
    let directory_files = files.map(|input| Input { from_directory: true, ..input });
    assert!(matches!(try_convert(&directory_files), Err(ConvertError::SeveralValues(_))));
}

#[test]
fn super_users_come_from_the_brokers() {
    let values = "extraConfig: authorizer.class.name=kafka.security.authorizer.AclAuthorizer
controller: {controllerOnly: true, extraConfig: 'super.users=User:ANONYMOUS;User:a'}
broker: {replicaCount: 1, extraConfig: 'super.users=User:a'}";
    let conversion = converted(values);
    let path = "controller.extraConfig[super.users]";
    check(&conversion, "/0/spec/authorization/superUsers", "[a]");
    assert!(has_finding(&conversion, Outcome::Dropped, path));

    let combined = values.replace("true", "false");
    for list in ["", "super.users=User:a"] {
        let conversion = try_convert(&[file(combined.replace("super.users=User:a", list))]).unwrap();
        assert!(has_finding(&conversion, Outcome::Invalid, path));
    }
    converted(&combined.replace("=User:a", "=User:a;User:ANONYMOUS"));
}

#[test]
fn services_get_the_common_annotations() {
    let conversion = converted(
        "commonAnnotations: {lb/scheme: internal, team: a}
externalAccess: {enabled: true, controller: {service: {annotations: {team: b}}}}",
    );
    check(&conversion, "/0/spec/listeners/0/metadata/annotations", "{lb/scheme: internal, team: a}");
    check(&conversion, "/0/spec/listeners/1/metadata/annotations", "{lb/scheme: internal, team: b}");
}

#[test]
fn templates_in_metadata_are_not_copied() {
    let conversion = convert_with_allow_drop(
        "controller: {podLabels: {a: '{{ .Release.Name }}', b: c}}",
        "controller.podLabels.a",
    );
    check(&conversion, "/0/spec/nodePools/0/pods/metadata/labels", "{b: c}");
    let conversion = try_convert(&[file("controller: {nodeSelector: {a: '{{ .Values.a }}'}}")]).unwrap();
    assert!(has_finding(&conversion, Outcome::Invalid, "controller.nodeSelector.a"));
}

#[test]
fn users_need_no_change_for_another_scram_mechanism() {
    assert!(!has_finding(&converted("sasl: {client: {users: [a]}}"), Outcome::Changed, "sasl.client.users"));
}

#[test]
fn topic_min_isr_is_capped_at_the_broker_count() {
    let conversion = converted(&UMBRELLA.replace("cleanup.policy: compact", "min.insync.replicas: 3"));
    check(&conversion, "/4/spec/config", "{min.insync.replicas: 2}");
}

#[test]
fn passwords_are_split_as_the_chart_splits_them() {
    for passwords in ["'first, second'", "'first;second'", "',first,,second'", "['first second', third]"] {
        let conversion =
            converted(&format!("sasl: {{client: {{users: [shop, ledger], passwords: {passwords}}}}}"));
        check(&conversion, "/1/stringData", "{shop: first, ledger: second}");
        assert!(conversion.report().contains("split at commas"));
    }
}

#[test]
fn only_kafka_security_jvm_options_require_allow_drop() {
    let jmx = "-Dcom.sun.management.jmxremote.authenticate=false -Dcom.sun.management.jmxremote.ssl=false";
    let values = |options: &str| format!("extraEnvVars: [{{name: KAFKA_JMX_OPTS, value: '{options}'}}]");
    assert!(has_finding(&converted(&values(jmx)), Outcome::Dropped, "extraEnvVars[0]"));
    convert_with_allow_drop(&values("-Da=b -Djava.security.auth.login.config=/jaas"), "extraEnvVars[0]");
}

#[test]
fn a_key_that_only_holds_anchors_is_dropped() {
    let values = "defaults: &topic {retention.ms: 86400000}\n\
                  provisioning: {enabled: true, topics: [{name: orders, config: *topic}]}";
    let conversion = converted(values);

    assert!(has_finding(&conversion, Outcome::Dropped, "defaults") && conversion.yaml().contains("86400000"));
    convert_with_allow_drop(&values.replace("*topic", "{}"), "defaults");
}

#[test]
fn an_anchor_holder_under_an_umbrella_key_is_dropped() {
    let mut values = "x-topic:\n  retention.ms: &day 86400000\n\
                      provisioning: {enabled: true, topics: [{name: orders, config: {retention.ms: *day}}]}"
        .to_owned();
    let mut path = "x-topic".to_owned();

    for parent in ["kafka", "messaging", "platform", "company"] {
        values = format!("{parent}:\n  {}", values.replace('\n', "\n  "));
        path = format!("{parent}.{path}");

        let conversion = converted(&values);
        assert!(has_finding(&conversion, Outcome::Dropped, &path) && conversion.yaml().contains("86400000"));
        convert_with_allow_drop(&values.replace("*day", "5"), &path);
    }
}

#[test]
fn a_nested_anchor_holder_that_may_be_a_setting_is_rejected_with_a_hint() {
    let values = |block: &str| file(format!("kafka:\n  kraft: {{enabled: true}}\n  {block}"));
    let holder = "defaults: &a {tls: true}\n  unrelated: *a";

    for (files, path) in [
        (vec![values(&format!("controller:\n    {holder}"))], "kafka.controller.defaults"),
        (vec![values(holder), values("defaults: {sasl: true}")], "kafka.defaults"),
    ] {
        let conversion = try_convert(&files).unwrap();
        assert!(has_finding(&conversion, Outcome::Unsupported, path), "{}", conversion.report());
        assert!(
            conversion
                .findings
                .iter()
                .any(|finding| finding.path == path && finding.message.contains("YAML anchors"))
        );
    }
}

#[test]
fn a_used_anchor_does_not_exempt_a_sensitive_setting() {
    let values = |block: &str| format!("{block}\nkraft: {{enabled: true}}\nunrelated: *a");

    convert_with_allow_drop(
        &values("contoller:\n  resources: &a {cpu: 1}\n  tls: &t {type: PEM}"),
        "contoller",
    );
    convert_with_allow_drop(&values("defaults:\n  retention.ms: &a 5"), "defaults");
    converted(&values("x-defaults:\n  retention.ms: &a 5"));
}

#[test]
fn anchor_only_key_is_dropped_only_if_anchor_only_in_every_document() {
    let anchors_only = "kraft: {enabled: true}\ndefaults: &a {retention.ms: 5}\nunrelated: *a";

    for (other, outcome) in [
        ("kraft: {enabled: true}", Outcome::Dropped),
        (anchors_only, Outcome::Dropped),
        ("kraft: {enabled: true}\ndefaults: &a {tls: true}", Outcome::Unsupported),
        ("{kraft: {enabled: true}, defaults: {tls: true}}", Outcome::Unsupported),
    ] {
        for texts in [[anchors_only, other], [other, anchors_only]] {
            let files = try_convert(&texts.map(file)).unwrap();
            assert!(has_finding(&files, outcome, "defaults"), "{texts:?}");

            let documents = try_convert(&[file(texts.join("\n---\n"))]).unwrap();
            assert!(has_finding(&documents, outcome, "defaults"), "{texts:?}");
        }
    }
}

#[test]
fn a_duplicate_topic_is_reported_with_both_paths() {
    let values = "provisioning: {enabled: true, topics: [{name: a}, {name: b}, {name: a}]}";
    let conversion = try_convert(&[file(values)]).unwrap();

    assert!(
        conversion.resources.is_empty()
            && has_finding(&conversion, Outcome::Invalid, "provisioning.topics[2].name")
    );
    assert!(conversion.report().contains("topic a is already defined at provisioning.topics[0]"));
}
