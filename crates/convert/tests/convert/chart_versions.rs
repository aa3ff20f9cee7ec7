use super::*;

#[test]
fn properties_that_the_chart_ignores_are_dropped() {
    let values = "extraConfig: num.partitions=2\noverrideConfiguration: {num.partitions: 4}";
    for (version, expected, effective_key, ignored_key) in
        [(31, "2", "extraConfig", "overrideConfiguration"), (32, "4", "overrideConfiguration", "extraConfig")]
    {
        let conversion = converted_with(values, &chart(version));
        check(&conversion, "/0/spec/config/num.partitions", expected);
        assert!(has_finding(&conversion, Outcome::Dropped, &format!("{ignored_key}[num.partitions]")));
        assert!(conversion.report().contains(&format!("set it in {effective_key}")));

        let retention = file(values.replace("num.partitions", "log.retention.hours"));
        let conversion = ottla_convert::convert(&[retention], &chart(version)).unwrap();
        assert!(has_finding(
            &conversion,
            Outcome::Unsupported,
            &format!("{ignored_key}[log.retention.hours]")
        ));
    }

    assert!(has_finding(&try_convert(&[file(values)]).unwrap(), Outcome::Invalid, ""));
}

#[test]
fn the_network_policy_follows_the_chart_version() {
    let values = |rest: &str| {
        format!(
            "sasl: {{}}\nexternalAccess: {{enabled: true}}\nnetworkPolicy: {{allowExternal: false, {rest}}}"
        )
    };
    let clients = "podSelector: {matchLabels: {kafka-client: 'true'}}";
    check(&converted_with(&values(""), &chart(27)), "/0/spec/listeners/0/allowFrom", "null");
    check(&converted_with(&values(""), &chart(28)), "/0/spec/listeners/1/allowFrom/1", clients);

    let conversion = converted_with(&values("enabled: true"), &chart(26));
    check(&conversion, "/0/spec/listeners/0/allowFrom/1", clients);
    check(&conversion, "/0/spec/listeners/1/allowFrom", "null");

    let peers = "[{ipBlock: {cidr: 10.0.0.0/8}}]";
    let restricted = values(&format!("enabled: true, externalAccess: {{from: {peers}}}"));
    check(&converted_with(&restricted, &chart(26)), "/0/spec/listeners/1/allowFrom", peers);
    convert_with_allow_drop(&restricted, "networkPolicy.externalAccess.from");
}

const VARIABLES: &str = "extraEnvVars:
  - {name: KAFKA_CFG_LOG_RETENTION_HOURS, value: '1'}
  - {name: KAFKA_CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND, value: 'true'}";
const RETENTION: &str = "/0/spec/config/log.retention.hours";

#[test]
fn variables_have_no_effect_where_the_chart_mounts_a_file() {
    for (version, key) in [(20, "config"), (24, "extraConfig"), (31, "extraConfig"), (32, "secretConfig")] {
        let values =
            format!("{VARIABLES}\n{key}: authorizer.class.name=kafka.security.authorizer.AclAuthorizer");
        let conversion = converted_with(&values, &chart(version));

        check(&conversion, "/0/spec/authorization", "{type: simple}");
        for key in ["log.retention.hours", "allow.everyone.if.no.acl.found"] {
            assert!(
                !conversion.yaml().contains(key) && conversion.report().contains(key),
                "{version}: {key}"
            );
        }
    }
}

#[test]
fn env_vars_apply_to_old_charts_and_are_an_error_if_the_version_is_unknown() {
    check(&converted_with(VARIABLES, &chart(23)), RETENTION, "1");
    assert!(has_finding(&try_convert(&[file(VARIABLES)]).unwrap(), Outcome::Unsupported, "extraEnvVars[0]"));

    let indirect = file(VARIABLES.replace("value: '1'", "valueFrom: {a: b}"));
    let conversion = ottla_convert::convert(&[indirect], &chart(23)).unwrap();
    assert!(has_finding(&conversion, Outcome::Unsupported, "extraEnvVars[0]"));
}

#[test]
fn chart_32_reads_text_only_as_yaml() {
    for key in ["overrideConfiguration", "config"] {
        let yaml = format!("{key}: |\n  log.retention.hours: '1' # short\n");
        check(&converted_with(&yaml, &chart(32)), RETENTION, "1");

        let path = format!("{key}[log.retention.hours]");
        for text in ["log.retention.hours=1", "log.retention.hours: 1\n  num.partitions=2"] {
            let options = Options { allow_drop: vec![path.clone()], ..chart(32) };
            let conversion = converted_with(&format!("{key}: |\n  {text}\n"), &options);
            check(&conversion, RETENTION, "null");
            assert!(has_finding(&conversion, Outcome::Dropped, &path));
        }
    }
}

#[test]
fn config_replaces_extra_config() {
    let values = "config: num.partitions=2\nextraConfig: log.retention.hours=1";
    check(&convert_with_allow_drop(values, "extraConfig[log.retention.hours]"), RETENTION, "null");
}

#[test]
fn properties_that_depend_on_an_unknown_version_are_reported() {
    for (key, version) in [("extraConfig", 31), ("extraConfigYaml", 31), ("overrideConfiguration", 32)] {
        let values = format!("{key}: {{log.retention.hours: 1}}");
        assert!(has_finding(&converted(&values), Outcome::Changed, key));
        assert!(!has_finding(&converted_with(&values, &chart(version)), Outcome::Changed, key));
    }
}

#[test]
fn ignored_plaintext_protocol_map_does_not_require_allow_drop() {
    let conversion =
        converted_with("extraConfig: listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT", &chart(32));
    assert!(has_finding(&conversion, Outcome::Dropped, "extraConfig[listener.security.protocol.map]"));
}

#[test]
fn both_spellings_of_the_old_sasl_keys_are_read() {
    let values = "auth:
  clientProtocol: plaintext
  sasl: {mechanisms: plain, jaas: {clientUsers: [ada], clientPasswords: [], interBrokerUser: admin}}
  saslMechanisms: plain
  jaas: {clientUsers: [user], clientPasswords: [first], interBrokerUser: admin}";
    assert_eq!(converted_with(values, &chart(14)).resources.len(), 1);
    check(&converted_with(&values.replace("plaintext", "sasl"), &chart(14)), "/1/stringData", "{ada: first}");
}

#[test]
fn a_template_in_yaml_text_affects_only_its_property() {
    let values = |line: &str| format!("overrideConfiguration: |\n  log.retention.hours: 1\n  {line}\n");
    check(&converted(&values(r#"advertised.listeners: "A://{{ include "a" . }}:1""#)), RETENTION, "1");
    convert_with_allow_drop(
        &values("num.partitions: {{ .Values.a }}"),
        "overrideConfiguration[num.partitions]",
    );

    for line in ["{{- if .Values.a }}", "{{ .Values.a }}: 1"] {
        let conversion = try_convert(&[file(values(line))]).unwrap();
        assert!(has_finding(&conversion, Outcome::Invalid, "overrideConfiguration"), "{line}");
    }
}
