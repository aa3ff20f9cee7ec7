//! A conversion grants no access that the source did not, unless its report says so.

use super::*;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

#[test]
fn allow_everyone_is_enabled_only_by_the_literal_true() {
    for (value, expected) in [("TRUE", "true"), ("yes", "false"), ("\"true\"", "false")] {
        let conversion = converted(&format!("extraConfig: |\n  {AUTHORIZER}\n  {ALLOW_EVERYONE}={value}"));
        check(&conversion, &format!("/0/spec/config/{ALLOW_EVERYONE}"), expected);
    }
}

#[test]
fn a_super_user_that_was_not_in_effect_is_not_added() {
    let quoted = format!("extraConfig: |\n  {AUTHORIZER}\n  super.users=\"User:eve\"");
    check(
        &convert_with_allow_drop(&quoted, "extraConfig[super.users]"),
        "/0/spec/authorization",
        "{type: simple}",
    );

    let emptied = "authorizerClassName: kafka.security.authorizer.AclAuthorizer\nsuperUsers: ''";
    check(&converted_with(emptied, &chart(20)), "/0/spec/authorization", "{type: simple}");
}

#[test]
fn new_access_to_dedicated_controllers_is_reported() {
    let values = format!(
        "extraConfig: {AUTHORIZER}
controller: {{controllerOnly: true}}
broker:
  replicaCount: 1
  extraConfig: |
    super.users=User:ada
    {ALLOW_EVERYONE}=true"
    );
    let conversion = converted_with(&values, &chart(31));
    for key in ["super.users", ALLOW_EVERYONE] {
        assert!(
            has_finding(&conversion, Outcome::Changed, &format!("broker.extraConfig[{key}]")),
            "{}",
            conversion.report()
        );
    }
}

#[test]
fn mtls_in_an_old_chart_also_covers_its_tls_listener() {
    let values = "auth: {clientProtocol: mtls, externalClientProtocol: tls}\nexternalAccess: {enabled: true}";
    check(&converted(values), "/0/spec/listeners/1/authentication", "{type: tls}");
    check(&converted(&values.replace("mtls", "tls")), "/0/spec/listeners/1/authentication", "{type: none}");
}

#[test]
fn an_empty_host_does_not_become_all_hosts() {
    let conversion =
        try_convert(&[file(SECURED.replace("operation: Write", "operation: Write, host: ''"))]).unwrap();
    assert!(has_finding(&conversion, Outcome::Invalid, "spec.authorization.acls[0].host"));
}

#[test]
fn mtls_on_a_disabled_external_listener_still_covers_the_client_listener() {
    let conversion = converted("auth: {clientProtocol: tls, externalClientProtocol: mtls}");
    check(&conversion, "/0/spec/listeners/0/authentication", "{type: tls}");
}

#[test]
fn tls_is_reported_where_it_required_client_certificates() {
    for (version, expected) in [(11, true), (20, false)] {
        let conversion = converted_with("auth: {clientProtocol: tls}", &chart(version));
        assert_eq!(has_finding(&conversion, Outcome::Changed, "auth.clientProtocol"), expected, "{version}");
    }
}
