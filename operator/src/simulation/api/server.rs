//! The API server's HTTP interface, with its faults: latency, rejected writes, lost responses, stale caches
//! and dropped watches.

use super::{
    Actor, Change, Key, Object, Store,
    store::{Rejection, WriteResult, not_found},
};
use crate::{
    fixtures::matches_label_selector,
    simulation::world::{Ms, SharedWorld, World},
};
use axum::body::Body;
use futures::{StreamExt, channel::mpsc};
use http::{Method, Request, Response, request::Parts};
use serde_json::{Value, json};
use std::{borrow::Cow, collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};
use tower::BoxError;

/// A client of the simulated API server.
pub fn client(world: &SharedWorld) -> kube::Client {
    let world = world.clone();
    let service =
        tower::service_fn(move |request| crate::run::with_request_timeout(serve(world.clone(), request)));
    kube::Client::new(service, "ottla-system")
}

async fn serve(world: SharedWorld, request: Request<kube::client::Body>) -> Result<Response<Body>, BoxError> {
    let (parts, body) = request.into_parts();
    let body = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();

    let latency = world.lock().api_latency();
    tokio::time::sleep(Duration::from_millis(latency)).await;
    world.hang_if_operator_crashed().await;
    let response = world.lock().respond(&ApiRequest::parse(&parts), &body);
    world.hang_if_operator_crashed().await;

    Ok(response.unwrap_or_else(|rejection| {
        Response::builder().status(rejection.0).body(status(&rejection).to_string().into()).unwrap()
    }))
}

fn status(Rejection(code, reason, message): &Rejection) -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason,
        "message": message})
}

/// A parsed request. The key's name is empty for a collection.
#[derive(Clone)]
struct ApiRequest {
    method: Method,
    key: Key,
    is_status: bool,
    is_metadata_only: bool,
    is_apply: bool,
    query: BTreeMap<String, String>,
}

impl ApiRequest {
    fn parse(parts: &Parts) -> Self {
        let path: Vec<_> = parts.uri.path().split('/').collect();
        let (namespace, rest) = match &path[if path[1] == "api" { 3 } else { 4 }..] {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            rest => ("", rest),
        };
        let has = |name, part| {
            parts.headers.get(name).is_some_and(|header| header.to_str().unwrap().contains(part))
        };
        Self {
            method: parts.method.clone(),
            key: Key::new(rest[0], namespace, rest.get(1).unwrap_or(&"")),
            is_status: rest.get(2) == Some(&"status"),
            is_metadata_only: has("accept", "PartialObjectMetadata"),
            is_apply: has("content-type", "apply-patch"),
            query: form_urlencoded::parse(parts.uri.query().unwrap_or("").as_bytes()).into_owned().collect(),
        }
    }

    fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    fn selects(&self, object: &Object) -> bool {
        let target = &self.key;
        let key = &object.key;
        let has_field = |term: &str| {
            term.split_once('=').is_some_and(|(path, value)| {
                path.split('.').fold(&**object, |parent, name| &parent[name]) == value
            })
        };

        key.kind == target.kind
            && (target.namespace.is_empty() || key.namespace == target.namespace)
            && (target.name.is_empty() || key.name == target.name)
            && matches_label_selector(object, self.parameter("labelSelector"))
            && self.parameter("fieldSelector").split(',').filter(|term| !term.is_empty()).all(has_field)
    }

    fn render<'a>(&self, object: &'a Object) -> Cow<'a, str> {
        const HEAD: &str = r#"{"apiVersion":"meta.k8s.io/v1","kind":"PartialObjectMetadata","metadata":"#;
        if self.is_metadata_only {
            format!("{HEAD}{}}}", object["metadata"]).into()
        } else {
            object.json().into()
        }
    }
}

struct Watch {
    call: ApiRequest,
    /// The resource version up to which events were sent.
    version: usize,
    deadline: Ms,
    events: mpsc::UnboundedSender<String>,
}

impl Watch {
    fn send(&self, change: &Change) {
        let was_selected = change.before.as_ref().is_some_and(|object| self.call.selects(object));
        let type_ = match (was_selected, !change.is_removed && self.call.selects(&change.after)) {
            (false, false) => return,
            (false, true) => "ADDED",
            (true, true) => "MODIFIED",
            (true, false) => "DELETED",
        };

        let object = self.call.render(&change.after);
        drop(self.events.unbounded_send(format!("{{\"type\":\"{type_}\",\"object\":{object}}}\n")));
    }
}

/// The watch cache, which also serves reads with `resourceVersion=0`.
#[derive(Default)]
pub struct Cache {
    watches: Vec<Watch>,
    /// Kinds whose cache is stuck: at which resource version, and until when.
    stale: BTreeMap<String, (usize, Ms)>,
    /// Watches from before this resource version get 410 Gone.
    compacted: usize,
}

impl Cache {
    pub fn freeze(&mut self, kind: &str, store: &Store, until: Ms) {
        self.stale.entry(kind.to_owned()).or_insert((store.changes.len(), until));
    }

    pub fn drop_watches(&mut self) {
        self.watches.clear();
    }

    /// Makes watchers list again when they reconnect, so that they miss the events in between.
    pub fn compact(&mut self, store: &Store) {
        self.compacted = store.changes.len();
    }

    pub fn send_events(&mut self, store: &Store, now: Ms) {
        self.stale.retain(|_, (_, until)| now < *until);
        self.watches.retain(|watch| now < watch.deadline && !watch.events.is_closed());
        for watch in self.watches.iter_mut().filter(|watch| !self.stale.contains_key(&watch.call.key.kind)) {
            let changes = store.changes[watch.version..].iter();
            changes
                .filter(|change| change.after.key.kind == watch.call.key.kind)
                .for_each(|change| watch.send(change));
            watch.version = store.changes.len();
        }
    }

    fn watch(&mut self, call: &ApiRequest, now: Ms) -> Body {
        let version = call.parameter("resourceVersion").parse().unwrap();
        if version < self.compacted {
            let gone = status(&Rejection(410, "Expired", "too old resource version".to_owned()));
            return format!("{}\n", json!({"type": "ERROR", "object": gone})).into();
        }

        let (events, receiver) = mpsc::unbounded();
        let deadline = now + call.parameter("timeoutSeconds").parse().unwrap_or(1800) * 1000;
        self.watches.push(Watch { call: call.clone(), version, deadline, events });
        Body::from_stream(receiver.map(Ok::<_, Infallible>))
    }
}

impl World {
    fn api_latency(&mut self) -> Ms {
        let is_slow = self.now < self.faults.api_fails_until && self.rng.one_in(8);
        self.random(1, if is_slow { 1500 } else { 8 })
    }

    fn respond(&mut self, call: &ApiRequest, body: &Value) -> Result<Response<Body>, Rejection> {
        let verb = if call.parameter("watch") == "true" { "WATCH" } else { call.method.as_str() };
        *self.requests.entry(format!("{verb} {}", call.key.kind)).or_default() += 1;

        let body = match call.method {
            _ if call.key.kind == super::ROUTES && self.gateway.is_crd_missing => Err(not_found(&call.key)),
            Method::GET if verb == "WATCH" => Ok(self.watch_cache.watch(call, self.now)),
            Method::GET => self.read(call).map(Body::from),
            _ if call.key.kind == super::EVENTS => {
                self.log(format!("event {}: {}", body["reason"], body["note"]));
                Ok(body.to_string().into())
            }
            Method::DELETE if body["dryRun"].is_array() => {
                self.dry_run_delete(&call.key).map(|object| call.render(&object).into_owned().into())
            }
            _ => self.write_unreliably(call, body).map(|object| call.render(&object).into_owned().into()),
        };

        self.watch_cache.send_events(&self.kube, self.now);
        body.map(Response::new)
    }

    fn read(&self, call: &ApiRequest) -> Result<String, Rejection> {
        let key = &call.key;
        let stale =
            self.watch_cache.stale.get(&key.kind).filter(|_| call.parameter("resourceVersion") == "0");
        let (version, mut objects) = match stale {
            Some((version, _)) => (*version, self.kube.list_at(&key.kind, *version)),
            None if key.name.is_empty() => {
                (self.kube.changes.len(), self.kube.list(&key.kind, &key.namespace))
            }
            None => (0, Vec::from_iter(self.kube.get(key))),
        };

        objects.retain(|object| call.selects(object));
        let items = objects.iter().map(|object| call.render(object)).collect::<Vec<_>>().join(",");
        match key.name.is_empty() {
            true => Ok(format!(r#"{{"metadata":{{"resourceVersion":"{version}"}},"items":[{items}]}}"#)),
            false if objects.is_empty() => Err(not_found(key)),
            false => Ok(items),
        }
    }

    fn dry_run_delete(&self, key: &Key) -> WriteResult {
        self.admit_deletion(key)?;
        self.kube.get(key).ok_or_else(|| not_found(key))
    }

    fn write_unreliably(&mut self, call: &ApiRequest, body: &Value) -> WriteResult {
        if let Some(code) = self.faults.secret_writes_fail_with.filter(|_| call.key.kind == super::SECRETS) {
            return Err(Rejection(code, "Denied", "a policy does not allow this Secret".to_owned()));
        }

        let fails = self.now < self.faults.api_fails_until && self.rng.one_in(3);
        if fails && !self.rng.one_in(3) {
            return Err(Rejection(500, "InternalError", "a webhook does not respond".to_owned()));
        }

        let written = self.write(call, body);
        if call.key.kind != "leases" {
            let part = if call.is_status { "/status" } else { "" };
            let result =
                written.as_ref().map_or_else(|rejection| rejection.1, |object| summary(object, call));
            self.operator_wrote(format!("{} {}{part} {result}", call.method, call.key));
        }

        if fails {
            Err(Rejection(504, "Timeout", "the request may have been carried out".to_owned()))
        } else {
            written
        }
    }

    fn write(&mut self, call: &ApiRequest, body: &Value) -> WriteResult {
        assert!(call.parameter("dryRun").is_empty(), "only the dry run of a deletion is modeled");

        let key = &call.key;
        if call.method == Method::DELETE {
            self.admit_deletion(key)?;
        }
        if call.method == Method::PATCH && !call.is_status {
            match self.kube.get(key) {
                Some(stored) => self.admit(key, &stored)?,
                None if call.is_apply => self.admit(key, body)?,
                None => {}
            }
        }

        let store = &mut self.kube;
        let actor = Actor::Operator;
        match call.method {
            Method::POST => store.create(
                &key.sibling(&key.kind, super::text(&body["metadata"]["name"])),
                body.clone(),
                actor,
            ),
            Method::PUT => store.update(key, actor, |object| object.clone_from(body)),
            Method::PATCH if call.is_status => store.patch_status(key, body, call.is_apply),
            Method::PATCH if call.is_apply => store.apply(key, body, call.parameter("force") == "true"),
            Method::PATCH => store.patch(key, actor, body),
            _ => {
                let checked: Arc<Object> =
                    store.update(key, actor, |object| set_preconditions(object, &body["preconditions"]))?;
                store.delete(&checked.key, actor)
            }
        }
    }
}

impl Store {
    fn patch_status(&mut self, key: &Key, body: &Value, is_apply: bool) -> WriteResult {
        if !is_apply {
            self.patched_status_fields.extend(body["status"].as_object().unwrap().keys().cloned());
        }

        let patched_fields = self.patched_status_fields.clone();
        self.update(key, Actor::Operator, |object| {
            set_preconditions(object, &body["metadata"]);
            if let Some(status) = object["status"].as_object_mut().filter(|_| is_apply) {
                status.retain(|field, _| patched_fields.contains(field));
            }
            json_patch::merge(&mut object["status"], &body["status"]);
        })
    }
}

/// Copies preconditions into an object, where [`Store::update`] checks them.
fn set_preconditions(object: &mut Value, preconditions: &Value) {
    for field in ["uid", "resourceVersion"].into_iter().filter(|name| preconditions[name].is_string()) {
        object["metadata"][field] = preconditions[field].clone();
    }
}

fn summary<'a>(object: &'a Object, call: &ApiRequest) -> &'a str {
    if call.is_status { super::text(&object.condition("Ready")["reason"]) } else { "" }
}
