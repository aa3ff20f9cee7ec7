//! Merges the `super.users` of each node into the single list of a KafkaCluster.
//!
//! A super user of dedicated controllers, which is often `ANONYMOUS`, must not gain access to the brokers.

use std::collections::BTreeSet;

/// The source's super users, without the prefix `User:` and in the source's order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SuperUsers {
    /// Super users on every broker, for `spec.authorization.superUsers`.
    pub names: Vec<String>,
    /// Omitted, because they are not super users on every broker.
    pub on_some_brokers: Vec<String>,
    /// Omitted, because only dedicated controllers have them.
    pub only_on_controllers: Vec<String>,
    /// The subset of `names` that were not super users on every dedicated controller, and now will be.
    pub new_on_controllers: Vec<String>,
    /// The brokers' entries that are not `User:NAME`, verbatim.
    pub malformed: Vec<String>,
}

/// Compares the `super.users` of each broker and each dedicated controller. An unset list is empty.
pub fn by_role(brokers: &[&str], controllers: &[&str]) -> SuperUsers {
    let broker_sets: Vec<BTreeSet<_>> = brokers.iter().map(|list| principals(list).collect()).collect();
    let controller_sets: Vec<BTreeSet<_>> =
        controllers.iter().map(|list| principals(list).collect()).collect();
    let mut users = SuperUsers::default();
    let mut seen = BTreeSet::new();

    for principal in brokers.iter().copied().flat_map(principals).filter(|principal| seen.insert(*principal))
    {
        match user_name(principal) {
            None => users.malformed.push(principal.to_owned()),
            Some(name) if broker_sets.iter().any(|users| !users.contains(principal)) => {
                users.on_some_brokers.push(name);
            }
            Some(name) => {
                if controller_sets.iter().any(|users| !users.contains(principal)) {
                    users.new_on_controllers.push(name.clone());
                }
                users.names.push(name);
            }
        }
    }

    let others = controllers.iter().copied().flat_map(principals).filter(|principal| seen.insert(*principal));
    users.only_on_controllers = others.filter_map(user_name).collect();
    users
}

fn principals(list: &str) -> impl Iterator<Item = &str> {
    list.split(';').map(str::trim).filter(|principal| !principal.is_empty())
}

/// `None` also for a template or a reference to a config provider.
fn user_name(principal: &str) -> Option<String> {
    principal.strip_prefix("User:").filter(|name| !name.is_empty() && !name.contains('{')).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_super_users_of_all_brokers_are_kept() {
        let users = by_role(&["User:b; User:a;User:c;", "User:a;User:b;Group:d"], &["User:ANONYMOUS;User:a"]);
        assert_eq!(users.names, ["b", "a"]);
        assert_eq!(users.on_some_brokers, ["c"]);
        assert_eq!(users.only_on_controllers, ["ANONYMOUS"]);
        assert_eq!(users.new_on_controllers, ["b"]);
        assert_eq!(users.malformed, ["Group:d"]);
    }
}
