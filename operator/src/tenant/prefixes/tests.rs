//! Tests which tenant owns a prefix after the `KafkaTenant`s are re-created.

use super::*;
use crate::{
    cluster::plan::reassignment::world::FakeCluster,
    fixtures::{secured_cluster, tenant},
    tenant::{grants::Grants, status::partition_limits},
};
use ottla_api::tenant::{KafkaTenantStatus, TenantUsage};
use serde_json::json;

fn image() -> MetadataImage {
    let mut world = FakeCluster::new(&[(0, None)]);
    world.topic("red.eu.orders", &[&[0]]);
    world.image
}

fn tenant_with_prefix(name: &str, age: i64, prefix: &str) -> KafkaTenant {
    tenant(name, age, &json!({"prefix": prefix}))
}

fn with_active_status(tenant: &KafkaTenant) -> KafkaTenant {
    let status = KafkaTenantStatus { usage: Some(TenantUsage::default()), ..KafkaTenantStatus::default() };
    KafkaTenant { status: Some(status), ..tenant.clone() }
}

/// Saves the owner records to `image`, and returns the names of the active tenants.
fn reconcile(tenants: &[&KafkaTenant], image: &mut MetadataImage) -> Vec<String> {
    let grants = Grants::new(&secured_cluster(), tenants.iter().copied().cloned().collect(), image);
    grants.owners.apply_to(image);
    grants.tenants().map(ResourceExt::name_any).collect()
}

#[test]
fn a_rejected_tenant_gets_the_prefix_only_with_the_annotation() {
    for prefix in ["red.", "red_", "red.eu."] {
        let image = &mut image();
        let red = tenant_with_prefix("red", 1, "red.");
        let mut ads = tenant_with_prefix("ads", 2, prefix);
        assert_eq!(reconcile(&[&with_active_status(&red), &ads], image), ["red"]);

        assert!(reconcile(&[], image).is_empty());
        assert!(reconcile(&[&ads], image).is_empty());
        assert_eq!(reconcile(&[&with_active_status(&ads), &red], image), ["red"]);

        ads.annotations_mut().insert(OWNER.into(), "red".into());
        assert!(reconcile(&[&ads], image).is_empty(), "the annotation was copied");
        ads.annotations_mut().insert(OWNER.into(), "ads".into());
        assert_eq!(reconcile(&[&ads, &red], image), ["red"]);
        assert_eq!(reconcile(&[&ads], image), ["ads"]);
        assert_eq!(reconcile(&[&tenant_with_prefix("ads", 0, prefix), &red], image), ["ads"]);
    }
}

#[test]
fn used_prefix_without_an_owner_record_is_ambiguous_and_keeps_its_partition_limit() {
    let tenants = vec![tenant_with_prefix("ads", 2, "red."), tenant_with_prefix("red", 1, "red.")];
    let grants = Grants::new(&secured_cluster(), tenants, &image());

    assert_eq!(grants.tenants().count(), 0);
    assert!(grants.is_owner_ambiguous("red.app") && !grants.is_owner_ambiguous("blue.app"));
    assert!(grants.owners.is_empty());
    assert!(grants.rejection("red", "red.app", "f").message.contains("several KafkaTenants"));
    assert_eq!(partition_limits(&grants, "blue.:1,red.:7").as_deref(), Some("red.:7"));
}

#[test]
fn a_rejected_tenant_blocks_no_third_tenant() {
    let us = with_active_status(&tenant_with_prefix("us", 1, "red.us."));
    let tenants = [&tenant_with_prefix("all", 3, "red."), &tenant_with_prefix("eu", 2, "red.eu."), &us];
    assert_eq!(reconcile(&tenants, &mut image()), ["eu", "us"]);
}

#[test]
fn renamed_tenant_keeps_its_prefix_and_the_owner_record_is_removed() {
    let image = &mut image();
    let old = with_active_status(&tenant_with_prefix("red", 1, "red."));
    let new = tenant("team-red", 0, &json!({"prefix": "red.", "namespaces": ["red"]}));
    assert_eq!(reconcile(&[&old, &new], image), ["red"]);

    assert_eq!(reconcile(&[&new], image), ["team-red"]);
    assert!(image.configs.iter().all(|(resource, _)| !resource.name.starts_with("__ottla_")));
}

#[test]
fn copy_does_not_take_over_if_the_owners_spec_has_changed_since() {
    let image = &mut image();
    let spec = json!({"prefix": "red.", "namespaces": ["red", "jobs"]});
    let copy = tenant("copy", 0, &spec);
    reconcile(&[&with_active_status(&tenant("red", 1, &spec)), &copy], image);
    reconcile(&[&tenant_with_prefix("red", 1, "red."), &copy], image);

    assert!(reconcile(&[&copy], image).is_empty());
}

#[test]
fn deleting_the_owner_is_advised_only_if_the_renamed_tenant_takes_over() {
    let copy = |name: &str| tenant(name, 0, &json!({"prefix": "red.", "namespaces": ["red"]}));
    for (mut tenants, advice) in [
        (vec![copy("new")], "delete red, and this one takes over"),
        (
            vec![tenant_with_prefix("new", 0, "red.")],
            "keep red for now, and first give this one the same spec",
        ),
        (vec![copy("new"), copy("other")], "keep red for now, and first delete the other tenants"),
        (vec![tenant_with_prefix("new", 0, "red.eu.")], "create it again with another prefix"),
    ] {
        tenants.push(with_active_status(&tenant_with_prefix("red", 1, "red.")));
        let grants = Grants::new(&secured_cluster(), tenants, &image());

        let (_, message) = &grants.overlapping[0];
        assert!(message.contains("KafkaTenant red") && message.contains(advice), "{message}");
    }
}
