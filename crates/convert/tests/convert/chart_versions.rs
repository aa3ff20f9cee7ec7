use super::*;

fn chart(version: u32) -> Options {
    Options { chart_version: Some(version), ..Options::default() }
}

#[test]
fn properties_that_the_chart_ignores_are_lost() {
    let values = "extraConfig: num.partitions=2\noverrideConfiguration: {num.partitions: 4}";
    for (version, kept, used, ignored) in
        [(31, "2", "extraConfig", "overrideConfiguration"), (32, "4", "overrideConfiguration", "extraConfig")]
    {
        let it = converted_with(values, &chart(version));
        check(&it, "/0/spec/config/num.partitions", kept);
        assert!(has(&it, Outcome::Dropped, &format!("{ignored}[num.partitions]")));
        assert!(it.report().contains(&format!("set it in {used}")));
        let retention = file(values.replace("num.partitions", "log.retention.hours"));
        let it = ottla_convert::convert(&[retention], &chart(version)).unwrap();
        assert!(has(&it, Outcome::Unsupported, &format!("{ignored}[log.retention.hours]")));
    }
    assert!(has(&attempt(&[file(values)]).unwrap(), Outcome::Invalid, ""));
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
    let it = converted_with(&values("enabled: true"), &chart(26));
    check(&it, "/0/spec/listeners/0/allowFrom/1", clients);
    check(&it, "/0/spec/listeners/1/allowFrom", "null");
    let peers = "[{ipBlock: {cidr: 10.0.0.0/8}}]";
    let restricted = values(&format!("enabled: true, externalAccess: {{from: {peers}}}"));
    check(&converted_with(&restricted, &chart(26)), "/0/spec/listeners/1/allowFrom", peers);
    waived(&restricted, "networkPolicy.externalAccess.from");
}
