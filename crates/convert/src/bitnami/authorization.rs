//! Moves the authorizer's properties into `spec.authorization`, which covers all pools.

use serde_json::json;

use crate::cluster::Cluster;
use crate::config::{CUSTOM_AUTHORIZER, EffectiveProperties, Property};
use crate::output::put;
use crate::property::{ALLOW_EVERYONE, AUTHORIZER, STANDARD_AUTHORIZER, SUPER_USERS};
use crate::{Outcome, super_users};

const ACL_AUTHORIZERS: [&str; 3] = [
    STANDARD_AUTHORIZER,
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// One property, in each pool with brokers and each pool of dedicated controllers.
struct PropertyByRole<'a> {
    brokers: Vec<Option<&'a Property<'a>>>,
    controllers: Vec<Option<&'a Property<'a>>>,
}

impl<'a> PropertyByRole<'a> {
    fn new(key: &str, pools: &'a [EffectiveProperties<'a>], cluster: &Cluster) -> Self {
        let mut by_role = Self { brokers: Vec::new(), controllers: Vec::new() };
        for (properties, pool) in pools.iter().zip(&cluster.pools) {
            let role =
                if pool.roles.contains(&"broker") { &mut by_role.brokers } else { &mut by_role.controllers };
            role.push(properties.get(key).filter(|property| !property.value.is_empty()));
        }
        by_role
    }

    fn all(&self) -> Vec<&'a Property<'a>> {
        self.brokers.iter().chain(&self.controllers).copied().flatten().collect()
    }
}

/// `pools` has the properties of each pool. Converted properties are removed from it.
pub fn convert(pools: &mut [EffectiveProperties<'_>], cluster: &mut Cluster) {
    let authorizers = PropertyByRole::new(AUTHORIZER, pools, cluster).all();
    let super_user_lists = PropertyByRole::new(SUPER_USERS, pools, cluster);
    if authorizers.is_empty() {
        for list in super_user_lists.all() {
            list.source.report_dropped("has no effect without an authorizer");
        }
    } else {
        authorizers.into_iter().for_each(report_authorizer);
        report_allow_everyone_on_controllers(&PropertyByRole::new(ALLOW_EVERYONE, pools, cluster));
        put(&mut cluster.spec, "authorization", json!({"type": "simple"}));
        put(&mut cluster.spec, "authorization.superUsers", super_user_names(&super_user_lists));
    }

    for pool in pools {
        pool.remove(AUTHORIZER);
        pool.remove(SUPER_USERS);
    }
}

fn report_authorizer(Property { value, source, .. }: &Property<'_>) {
    if ACL_AUTHORIZERS.contains(&value.as_str()) {
        source.report_changed(
            "became spec.authorization. The values contain no ACLs: add them to the KafkaUsers",
        );
    } else {
        source.report_unsupported(CUSTOM_AUTHORIZER);
    }
}

/// The brokers' properties become `spec.config`, which also applies to dedicated controllers.
fn report_allow_everyone_on_controllers(allow_everyone: &PropertyByRole<'_>) {
    if allow_everyone.controllers.iter().all(Option::is_some) {
        return;
    }
    for property in
        allow_everyone.brokers.iter().flatten().filter(|property| property.value.eq_ignore_ascii_case("true"))
    {
        property.source.report_changed(
            "now also applies to the dedicated controllers, so every client can create and delete topics \
             that have no ACL. To prevent that, set it to false in the config of their pool",
        );
    }
}

fn super_user_names(lists: &PropertyByRole<'_>) -> Vec<String> {
    let users = super_users::by_role(&values(&lists.brokers), &values(&lists.controllers));

    for Property { source, .. } in lists.brokers.iter().flatten() {
        if source.value.is_array() {
            source.report_invalid("must be one string, with semicolons between the users");
        }
        if !users.on_some_brokers.is_empty() {
            source.report_invalid(
                "differs between the pools with brokers, but a cluster has one list: make them equal",
            );
        }
        for principal in &users.malformed {
            source.report(Outcome::Unsupported, &format!("{principal} is not a user: write it as User:NAME"));
        }
        for name in &users.new_on_controllers {
            source.report_changed(&format!(
                "User:{name} also becomes a super user on the dedicated controllers, which authorize changes \
                 to topics and ACLs"
            ));
        }
    }

    for Property { source, .. } in lists.controllers.iter().flatten() {
        for name in &users.only_on_controllers {
            let reason =
                format!("User:{name} is a super user only on dedicated controllers, so it is omitted");
            source.report(Outcome::Dropped, &reason);
        }
    }
    users.names
}

fn values<'a>(properties: &[Option<&'a Property<'a>>]) -> Vec<&'a str> {
    properties.iter().map(|entry| entry.map_or("", |property| property.value.as_str())).collect()
}
