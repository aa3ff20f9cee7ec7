//! Converts the settings of a listener's Services that Strimzi and Bitnami name as Kubernetes does.

use serde_json::Value;

use crate::field::Field;
use crate::output::put;

const MAX_SOURCE_RANGES: usize = 128;

/// Copies the class and the source ranges of a load balancer to a listener's `spec`.
pub fn load_balancer(class: &Field<'_>, ranges: &Field<'_>, spec: &mut Value) {
    let name = class.text();
    if name.as_ref().is_some_and(|name| name.contains("{{")) {
        class.report_unsupported(
            "is a Helm template: write the rendered value. Otherwise the default load balancer is used, and \
             may be public",
        );
    } else {
        put(spec, "loadBalancerClass", name);
    }

    let cidrs: Vec<_> = ranges.texts().iter().map(|range| range.trim().to_owned()).collect();
    if cidrs.len() > MAX_SOURCE_RANGES || !cidrs.iter().all(|cidr| is_cidr(cidr)) {
        ranges.report_invalid(&format!("must be at most {MAX_SOURCE_RANGES} CIDRs, such as 10.0.0.0/8"));
    } else {
        put(spec, "loadBalancerSourceRanges", cidrs);
    }
}

/// Copies `ipFamilyPolicy` and `ipFamilies` to a listener's `spec`.
pub fn ip_families(source: &Field<'_>, spec: &mut Value) {
    let policy = source.at("ipFamilyPolicy").one_of(&["SingleStack", "PreferDualStack", "RequireDualStack"]);
    let field = source.at("ipFamilies");
    let mut families: Vec<_> =
        field.items().iter().filter_map(|item| item.one_of(&["IPv4", "IPv6"])).collect();
    families.dedup();

    let is_dual_stack = policy.is_some_and(|policy| policy != "SingleStack");
    if families.len() > 1 + usize::from(is_dual_stack) {
        return field.report_invalid("can have one family, or two with a dual-stack ipFamilyPolicy");
    }
    put(spec, "ipFamilyPolicy", policy);
    put(spec, "ipFamilies", families);
}

fn is_cidr(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else { return false };
    let (Ok(address), Ok(length)) = (address.parse::<std::net::IpAddr>(), length.parse::<u8>()) else {
        return false;
    };
    length <= if address.is_ipv4() { 32 } else { 128 }
}
