use super::*;
use serde_json::{Value, json};

fn rendered(fields: &Value) -> Service {
    let mut spec = json!({"type": "LoadBalancer"});
    json_patch::merge(&mut spec, fields);
    serde_json::from_value(json!({"metadata": {"name": "a"}, "spec": spec})).unwrap()
}

/// A Service that was created with `fields`, after Kubernetes has made its `changes`.
fn created(fields: &Value, changes: &Value) -> Service {
    let ServiceUpdate::Apply { service, .. } = plan(rendered(fields), None) else { panic!("not applied") };
    let mut service = serde_json::to_value(service).unwrap();
    json_patch::merge(&mut service, changes);
    serde_json::from_value(service).unwrap()
}

/// The spec to apply, and the field that is kept.
fn applied(fields: &Value, existing: &Service) -> (Value, Option<String>) {
    match plan(rendered(fields), Some(existing)) {
        ServiceUpdate::Apply { service, kept } => (serde_json::to_value(service.spec).unwrap(), kept),
        other => panic!("{other:?}"),
    }
}

fn address() -> Value {
    json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}})
}

#[test]
fn a_load_balancer_without_an_address_is_replaced_for_another_class_or_family() {
    let typo = json!({"loadBalancerClass": "intrenal", "ipFamilies": ["IPv4"]});
    let pending = created(&typo, &json!({}));
    for fields in [
        json!({}),
        json!({"loadBalancerClass": "internal"}),
        json!({"loadBalancerClass": "intrenal", "ipFamilies": ["IPv6"]}),
    ] {
        assert_eq!(plan(rendered(&fields), Some(&pending)), ServiceUpdate::Replace, "{fields}");
    }
    assert_eq!(applied(&typo, &pending).1, None);

    let deleted = created(&typo, &json!({"metadata": {"deletionTimestamp": "2030-01-01T00:00:00Z"}}));
    assert_eq!(plan(rendered(&json!({})), Some(&deleted)), ServiceUpdate::AwaitDeletion);
}

#[test]
fn a_load_balancer_with_an_address_keeps_its_class_and_gets_other_changes() {
    let existing = created(&json!({"loadBalancerClass": "a"}), &json!({"status": address()}));
    let (spec, kept) =
        applied(&json!({"loadBalancerClass": "b", "loadBalancerSourceRanges": ["10.0.0.0/8"]}), &existing);
    assert_eq!(spec["loadBalancerClass"], "a");
    assert_eq!(spec["loadBalancerSourceRanges"], json!(["10.0.0.0/8"]));
    assert_eq!(kept.as_deref(), Some("loadBalancerClass (a)"));

    assert_eq!(
        applied(&json!({}), &existing),
        (json!({"type": "LoadBalancer", "loadBalancerClass": "a"}), None)
    );
    assert_eq!(applied(&json!({"type": "NodePort"}), &existing), (json!({"type": "NodePort"}), None));
}

#[test]
fn a_class_from_a_webhook_causes_no_replacement() {
    let mutation = json!({"spec": {"loadBalancerClass": "webhook"}});
    let (spec, kept) = applied(&json!({}), &created(&json!({}), &mutation));
    assert_eq!((&spec["loadBalancerClass"], kept), (&json!("webhook"), None));

    let fields = json!({"loadBalancerClass": "a"});
    let update = plan(rendered(&fields), Some(&created(&fields, &mutation)));
    let ServiceUpdate::Apply { service, kept: Some(_) } = update else { panic!("{update:?}") };
    assert_eq!(applied(&fields, &service).0["loadBalancerClass"], "webhook");
}

#[test]
fn the_first_ip_family_is_kept() {
    let families = json!({"spec": {"ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack"}});
    let existing = created(&json!({"type": "NodePort"}), &families);
    let fields =
        json!({"type": "NodePort", "ipFamilies": ["IPv6", "IPv4"], "ipFamilyPolicy": "RequireDualStack"});

    let (spec, kept) = applied(&fields, &existing);
    assert_eq!(spec, json!({"type": "NodePort", "ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack"}));
    assert_eq!(kept.as_deref(), Some("first IP family (IPv4)"));
}

#[test]
fn a_dual_stack_service_keeps_its_second_family_until_the_policy_is_reverted() {
    let fields = json!({"ipFamilies": ["IPv4"], "ipFamilyPolicy": "PreferDualStack"});
    let both = json!({"spec": {"ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "PreferDualStack"}});
    let existing = created(&fields, &both);
    assert_eq!(applied(&fields, &existing).0["ipFamilies"], json!(["IPv4", "IPv6"]));
    assert_eq!(applied(&json!({}), &existing).0["ipFamilyPolicy"], "SingleStack");

    let edited_by_hand = created(&json!({}), &both);
    assert_eq!(applied(&json!({}), &edited_by_hand).0, json!({"type": "LoadBalancer"}));
}
