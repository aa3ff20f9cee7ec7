//! Requests as they arrive from a client.

use crate::{
    Actor, ApiRequest, Key, Store, items,
    kinds::{NAMESPACES, PODS},
    text,
};
use serde_json::{Value, json};

const URL: &str = "/api/v1/namespaces/a/pods";

fn request(method: &str, path: &str, body: &Value) -> ApiRequest {
    let request = http::Request::builder().method(method).uri(format!("{URL}{path}")).body(()).unwrap();
    ApiRequest::parse(&request.into_parts().0, body.to_string().as_bytes())
}

fn pod(name: &str) -> Key {
    Key::new(PODS, "a", name)
}

fn store_with(names: &[&str], spec: &Value) -> Store {
    let mut store = Store::default();
    store.create(&Key::new(NAMESPACES, "", "a"), json!({}), Actor::User).unwrap();
    for name in names {
        store.create(&pod(name), json!({"spec": spec}), Actor::User).unwrap();
    }
    store
}

fn list(store: &Store, token: &str) -> Value {
    let request = request("GET", &format!("?limit=2&continue={token}"), &Value::Null);
    store.read(&request).unwrap().json.parse().unwrap()
}

fn names(list: &Value) -> Vec<&str> {
    items(&list["items"]).iter().map(|object| text(&object["metadata"]["name"])).collect()
}

#[test]
fn all_pages_of_a_list_show_the_same_resource_version() {
    let mut store = store_with(&["p", "q", "r", "s"], &json!({}));
    let first = list(&store, "");
    store.delete(&pod("r"), Actor::User).unwrap();
    store.create(&pod("t"), json!({}), Actor::User).unwrap();
    let second = list(&store, text(&first["metadata"]["continue"]));

    assert_eq!([names(&first), names(&second)], [["p", "q"], ["r", "s"]]);
    assert_eq!(second["metadata"], json!({"resourceVersion": first["metadata"]["resourceVersion"]}));
}

#[test]
fn a_grace_period_counts_only_in_the_first_deletion_of_a_pod() {
    let mut store = store_with(&["p", "q"], &json!({"nodeName": "n", "terminationGracePeriodSeconds": 30}));
    store.delete(&pod("q"), Actor::User).unwrap();

    for (path, seconds) in [("/p", 1), ("/q", 30)] {
        let deleted = store.write(&request("DELETE", path, &json!({"gracePeriodSeconds": 1}))).unwrap();
        assert_eq!(deleted["metadata"]["deletionGracePeriodSeconds"], seconds);
    }
}
