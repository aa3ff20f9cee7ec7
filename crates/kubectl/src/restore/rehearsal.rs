//! Turns the objects of a restore into a rehearsal, which leaves production alone.

use ottla_api::cluster::ListenerType;
use ottla_api::json::{self, kind, name, remove, set};
use ottla_api::names;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::object::{CLUSTER, CONFIG_MAP, TENANT};

/// Removes the backup, which would mark production's as outdated, the external listeners, which would claim
/// its addresses, and the tenants.
pub fn apply(items: &mut Vec<Value>) {
    let Some(cluster) = items.iter_mut().find(|item| kind(item) == CLUSTER) else { return };
    remove(cluster, "/spec", "backup");

    let (external, mut listeners): (Vec<Value>, Vec<Value>) =
        json::items(cluster, "/spec/listeners").iter().cloned().partition(is_external);
    if listeners.is_empty() {
        listeners.extend(external.first().map(as_internal));
    }
    if !external.is_empty() {
        set(cluster, &["spec", "listeners"], listeners.into());
    }

    let tenant_users = names::tenant_user_record(name(cluster));
    items.retain(|item| kind(item) != TENANT && !(kind(item) == CONFIG_MAP && name(item) == tenant_users));
}

fn is_external(listener: &Value) -> bool {
    ListenerType::deserialize(&listener["type"]).is_ok_and(ListenerType::is_external)
}

/// A cluster needs a listener, and this one is as protected as the original.
fn as_internal(listener: &Value) -> Value {
    let mut internal = json!({"type": "internal"});
    for field in ["name", "port", "tls", "authentication", "allowFrom"] {
        if let Some(value) = listener.get(field) {
            set(&mut internal, &[field], value.clone());
        }
    }
    internal
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rehearsed(listeners: &Value) -> Vec<Value> {
        let spec = json!({"backup": {"store": "main"}, "restore": {"store": "main"}, "listeners": listeners});
        let mut items = vec![
            json!({"kind": TENANT, "metadata": {"name": "red"}}),
            json!({"kind": CONFIG_MAP, "metadata": {"name": "demo.tenant-users"}}),
            json!({"kind": CLUSTER, "metadata": {"name": "demo"}, "spec": spec}),
        ];
        apply(&mut items);
        items
    }

    #[test]
    fn a_rehearsal_has_no_backup_no_external_listener_and_no_tenant() {
        let inner = json!({"name": "inner", "type": "internal"});
        let [cluster] = rehearsed(&json!([{"name": "edge", "type": "gateway"}, inner])).try_into().unwrap();
        assert_eq!(cluster["spec"], json!({"restore": {"store": "main"}, "listeners": [inner]}));
    }

    #[test]
    fn the_only_listener_becomes_internal_with_its_security() {
        let edge = json!({"name": "edge", "type": "nodeport", "nodePort": 30_000, "tls": true});
        let expected = json!([{"name": "edge", "type": "internal", "tls": true}]);
        assert_eq!(rehearsed(&json!([edge]))[0]["spec"]["listeners"], expected);
    }
}
