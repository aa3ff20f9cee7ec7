use super::*;

#[test]
fn pools_keep_their_storage_and_placement() {
    let conversion = converted(SECURED);

    check(&conversion, "/0/spec/nodePools/0/name", "brokers-with-fast-disks");
    check(
        &conversion,
        "/0/spec/nodePools/0/storage/volumes",
        "[{id: 1, size: 20Gi}, {id: 0, size: 100Gi, class: fast}]",
    );
    check(&conversion, "/0/spec/nodePools/0/storage/deletionPolicy", "Retain");
    check(&conversion, "/0/spec/nodePools/1/storage/deletionPolicy", "Delete");
    assert!(conversion.yaml().contains("key: ottla.dev/cluster") && !conversion.yaml().contains("strimzi"));
}

#[test]
fn load_balancer_settings_go_to_the_listener() {
    let settings =
        "ipFamilyPolicy: PreferDualStack, ipFamilies: [IPv6], loadBalancerSourceRanges: [10.0.0.0/8]";
    let conversion = converted(&format!(
        "apiVersion: kafka.strimzi.io/v1
kind: Kafka
metadata: {{name: a}}
spec:
  kafka:
    replicas: 1
    storage: {{type: persistent-claim, size: 1Gi}}
    listeners:
      - {{name: edge, port: 9094, type: loadbalancer, tls: false, configuration: {{class: a/b, {settings}}}}}"
    ));

    let expected = format!(
        "{{name: edge, port: 9094, type: loadbalancer, tls: false, authentication: {{type: none}},
          loadBalancerClass: a/b, {settings}}}"
    );
    check(&conversion, "/0/spec/listeners/0", &expected);
    assert!(conversion.report().contains("the external listener edge has no authentication"));
}

#[test]
fn broker_overrides_follow_the_new_node_ids() {
    check(
        &converted(SECURED),
        "/0/spec/listeners/1/advertised",
        "[{node: 1, host: vans.example.org, nodePort: 31711}]",
    );
}

#[test]
fn security_and_retention_are_kept() {
    let conversion = converted(SECURED);

    check(
        &conversion,
        "/0/spec/listeners/0",
        "{name: apps, port: 9093, type: internal, tls: true, authentication: {type: tls}}",
    );
    check(&conversion, "/0/spec/authorization", "{type: simple, superUsers: [CN=dispatcher]}");
    check(&conversion, "/0/spec/config/log.retention.ms", "-1");
    check(&conversion, "/1/spec/topicName", "Parcel_Scans");
    check(&conversion, "/1/spec/config/retention.ms", "'9223372036854775807'");
    check(
        &conversion,
        "/2/spec/authorization/acls/0",
        "{resource: {type: topic, name: Parcel_, patternType: prefix}, operations: [Write]}",
    );
    check(
        &conversion,
        "/2/spec/authorization/acls/1",
        "{resource: {type: cluster}, operations: [Alter], type: deny, host: 192.0.2.1}",
    );
}

#[test]
fn unsupported_settings_require_allow_drop() {
    for (from, to, path) in [
        ("log.retention.ms: -1", "log.retention.hour: 5", "spec.kafka.config[log.retention.hour]"),
        ("log.retention.ms: -1", "log.retention.ms: 7d", "spec.kafka.config[log.retention.ms]"),
        ("log.retention.ms: -1", "log.retention.ms: '${env:R}'", "spec.kafka.config[log.retention.ms]"),
        ("log.retention.ms: -1", "log: {retention: {ms: 5}}", "spec.kafka.config.log"),
        (
            "log.retention.ms: -1",
            "create.topic.policy.class.name: a.B",
            "spec.kafka.config[create.topic.policy.class.name]",
        ),
        ("{retention.ms:", "{log.retention.ms:", "spec.config[log.retention.ms]"),
        ("true, authentication:", "true, authentification:", "spec.kafka.listeners[0].authentification"),
        ("type: deny", "tpye: deny", "spec.authorization.acls[1].tpye"),
        (
            "  kafka:",
            "  clientsCa: {generateCertificateAuthority: false}\n  kafka:",
            "spec.clientsCa.generateCertificateAuthority",
        ),
        (
            "port: 9093,",
            "port: 9093, networkPolicyPeers: [{podSelector: {app: a}}],",
            "spec.kafka.listeners[0].networkPolicyPeers[0].podSelector.app",
        ),
    ] {
        convert_with_allow_drop(&SECURED.replace(from, to), path);
    }
}

#[test]
fn dropping_a_plugin_does_not_leave_the_cluster_unsecured() {
    let conversion = convert_with_allow_drop(
        &SECURED.replace("{type: tls}}", "{type: custom}}"),
        "spec.kafka.listeners[0]",
    );
    check(&conversion, "/0/spec/listeners/0/name", "vans");
    let conversion = convert_with_allow_drop(
        &SECURED.replace("{type: simple,", "{type: opa,"),
        "spec.kafka.authorization",
    );
    check(&conversion, "/0/spec/authorization/type", "simple");
}

#[test]
fn allow_drop_covers_one_field_of_one_object() {
    let errors = |allowed: &str| {
        let options = Options { allow_drop: vec![allowed.to_owned()], ..Options::default() };
        ottla_convert::convert(&[file(SECURED.replace("{retention.ms:", "{retention:"))], &options)
            .unwrap()
            .errors()
    };

    let allowed =
        ["KafkaTopic/parcels:spec.config.retention", "KafkaTopic/other:spec.config.retention", "spec.config"];
    assert_eq!(allowed.map(errors), [0, 1, 1]);
}

#[test]
fn oauth_needs_an_audience() {
    let oauth = "{type: oauth, validIssuerUri: idp, jwksEndpointUri: 'https://idp.example/keys', clientId: k";
    let with = |rest: &str| {
        SECURED.replace("{type: tls}}", &[oauth, ", checkAccessTokenType: false", rest, "}}"].concat())
    };

    check(
        &converted(&with(", checkAudience: true")),
        "/0/spec/listeners/0/authentication/oauth",
        "{issuer: idp, audience: k, jwksUrl: 'https://idp.example/keys'}",
    );
    convert_with_allow_drop(&with(""), "spec.kafka.listeners[0]");
    convert_with_allow_drop(
        &with(", checkAudience: true, customClaimCheck: x"),
        "spec.kafka.listeners[0].authentication.customClaimCheck",
    );
}

#[test]
fn properties_that_strimzi_ignores_stay_without_effect() {
    let conversion = converted(&SECURED.replace("log.retention.ms: -1", "super.users: 'User:eve'"));
    assert!(
        has_finding(&conversion, Outcome::Dropped, "spec.kafka.config[super.users]")
            && !conversion.yaml().contains("User:eve")
    );
}

#[test]
fn replication_gets_the_defaults_of_the_operator_and_is_limited_to_the_brokers() {
    let conversion = converted(&ZOOKEEPER.replace("replicas: 1", "replicas: 3"));
    check(&conversion, "/0/spec/config", "null");
    for change in ["default.replication.factor defaults to 3", "min.insync.replicas defaults to 2"] {
        assert!(conversion.report().contains(change), "{}", conversion.report());
    }

    let conversion = converted(&SECURED.replace("replicas: 2,", "replicas: 3,"));
    check(&conversion, "/1/spec/replicas", "2");
    assert!(conversion.report().contains("lowered from 3 to 2"));
}

#[test]
fn zookeeper_and_ingress_are_replaced() {
    let conversion = converted(ZOOKEEPER);
    check(&conversion, "/0/spec/nodePools/0/storage", "{type: ephemeral, size: 2Gi}");
    check(&conversion, "/0/spec/nodePools/1/roles", "[controller]");
    check(&conversion, "/0/spec/listeners/1/type", "cluster-ip");
    let hosts = "{bootstrap: trial.example.org, broker: 'trial-{id}.example.org', port: 443}";
    check(&conversion, "/0/spec/listeners/1/hosts", hosts);
    assert_eq!(conversion.resources[0].pointer("/spec/listeners/1/advertised"), None);
    assert!(conversion.report().contains("import.md"));
}

#[test]
fn a_tlsroute_listener_becomes_a_gateway_listener_with_the_same_hosts() {
    let configuration = "parentRefs: [{name: edge, group: gateway.networking.k8s.io, sectionName: kafka}]
          brokers: [{broker: 0, host: first.example.org, advertisedPort: 8443}]";
    let text = ZOOKEEPER.replace("type: ingress", "type: tlsroute");
    let conversion = converted(&text.replace(r#"hostTemplate: "trial-{nodeId}.example.org""#, configuration));

    check(&conversion, "/0/spec/listeners/1/type", "gateway");
    check(&conversion, "/0/spec/listeners/1/parentRefs", "[{name: edge, sectionName: kafka}]");
    let hosts = "{bootstrap: trial.example.org, broker: 'b{id}-trial.example.org', port: 8443}";
    check(&conversion, "/0/spec/listeners/1/hosts", hosts);
    check(&conversion, "/0/spec/listeners/1/advertised", "[{node: 0, host: first.example.org}]");
    assert!(conversion.report().contains("gatewayRoutes"));
}

#[test]
fn persistent_brokers_get_persistent_controllers() {
    let conversion = converted(&ZOOKEEPER.replace("ephemeral, sizeLimit", "persistent-claim, size"));
    check(&conversion, "/0/spec/nodePools/1/storage/volumes", "[{id: 0, size: 8Gi}]");
    let conversion =
        converted(&ZOOKEEPER.replace("{type: ephemeral}", "{type: persistent-claim, size: 1Gi}"));
    check(&conversion, "/0/spec/nodePools/0/storage/type", "ephemeral");
}

#[test]
fn names_are_shortened_only_if_they_do_not_fit() {
    let pool = |length| {
        converted(&SECURED.replace("voters", &"v".repeat(length))).resources[0]["spec"]["nodePools"][1]["name"].clone()
    };
    assert_eq!(pool(44), "v".repeat(44));
    assert_eq!(pool(45).as_str().unwrap().len(), 44);
    assert_ne!(pool(45), pool(46));

    let long = SECURED.replace("depot", &"d".repeat(40));
    let name = converted(&long).resources[0]["metadata"]["name"].as_str().unwrap().to_owned();
    assert_eq!(name.len(), 28);
    check(&converted(long.split("---\n").nth(3).unwrap()), "/0/spec/cluster", &name);
}

#[test]
fn incomplete_or_contradictory_clusters_are_rejected() {
    let parts: Vec<_> = SECURED.split("---\n").collect();
    for (text, expected) in [
        (parts[0], "pass the files with its KafkaNodePools"),
        (parts[1], "its Kafka is not in the input"),
        (&SECURED.replace("log.retention.ms: -1", "log.retention.ms: 0"), "must not be 0"),
        (&SECURED.replace("size: 1Gi", "size: 1GB"), "spec.storage.size: must be a quantity"),
    ] {
        let conversion = try_convert(&[file(text)]).unwrap();
        assert!(
            conversion.resources.is_empty() && conversion.report().contains(expected),
            "{}",
            conversion.report()
        );
    }

    assert!(matches!(try_convert(&[file(SECURED), file(parts[3])]), Err(ConvertError::Duplicate(_))));
}

#[test]
fn dropping_the_token_type_check_requires_allow_drop() {
    let oauth = "{type: oauth, validIssuerUri: idp, jwksEndpointUri: 'https://idp.example/keys', clientId: k";
    for rest in ["", ", checkAccessTokenType: true"] {
        let text = SECURED.replace("{type: tls}}", &[oauth, ", checkAudience: true", rest, "}}"].concat());
        convert_with_allow_drop(&text, "spec.kafka.listeners[0].authentication.checkAccessTokenType");
    }
}

#[test]
fn a_misspelled_kind_or_api_version_is_an_error() {
    for typo in ["kind: KafkaTopik", "kind: kafkatopic", "knd: KafkaTopic"] {
        convert_with_allow_drop(&SECURED.replace("kind: KafkaTopic", typo), "kind");
    }
    for typo in ["kafka.strimzi.com/v1beta2", "kafka.strmzi.io/v1beta2", ""] {
        let conversion = try_convert(&[file(SECURED.replace("kafka.strimzi.io/v1beta2", typo))]).unwrap();
        assert!(has_finding(&conversion, Outcome::Invalid, "apiVersion"), "{typo}");
    }
    assert!(has_finding(&converted(&SECURED.replace("KafkaTopic", "KafkaBridge")), Outcome::Dropped, ""));
}

#[test]
fn tls_properties_are_adapted_to_operator_certificates() {
    let with = |property: &str| SECURED.replace("log.retention.ms: -1", property);
    let suites = "TLS_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
    let conversion = converted(&with(&format!("ssl.cipher.suites: '{suites}'")));
    check(
        &conversion,
        "/0/spec/config/ssl.cipher.suites",
        &format!("{suites},TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"),
    );
    assert!(has_finding(&conversion, Outcome::Changed, "spec.kafka.config[ssl.cipher.suites]"));

    convert_with_allow_drop(
        &with("ssl.enabled.protocols: TLSv1.2"),
        "spec.kafka.config[ssl.enabled.protocols]",
    );
}

#[test]
fn preallocation_is_not_carried_over() {
    let text = SECURED.replace("log.retention.ms: -1", "log.preallocate: true");
    let conversion = converted(&text.replace("807}", "807, preallocate: true}"));
    assert!(!conversion.yaml().contains("preallocate"));
    assert!(has_finding(&conversion, Outcome::Dropped, "spec.kafka.config[log.preallocate]"));
    assert!(has_finding(&conversion, Outcome::Dropped, "spec.config.preallocate"));
}

#[test]
fn only_security_plugins_require_allow_drop() {
    let with = |key: &str| SECURED.replace("log.retention.ms: -1", &format!("{key}: org.example.Custom"));
    let conversion = converted(&with("group.share.persister.class.name"));
    assert!(has_finding(
        &conversion,
        Outcome::Dropped,
        "spec.kafka.config[group.share.persister.class.name]"
    ));

    convert_with_allow_drop(
        &with("create.topic.policy.class.name"),
        "spec.kafka.config[create.topic.policy.class.name]",
    );
}

#[test]
fn only_internal_topics_are_skipped_among_the_names_with_two_underscores() {
    let is_converted = |name: &str| {
        let topic = format!(
            "apiVersion: kafka.strimzi.io/v1beta2\nkind: KafkaTopic\n\
             metadata: {{name: extra, namespace: freight, labels: {{strimzi.io/cluster: depot}}}}\nspec: {{topicName: {name}}}"
        );
        converted(&format!("{SECURED}\n---\n{topic}")).yaml().contains(name)
    };

    assert!(is_converted("__debezium-heartbeat.shop"));
    assert!(!is_converted("__consumer_offsets") && !is_converted("__strimzi_store_topic"));
}
