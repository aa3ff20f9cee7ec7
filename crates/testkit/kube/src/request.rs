//! Parses an HTTP request, and decides which objects it is about.

use crate::object::{Key, Object};
use http::{Method, request::Parts};
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeMap};

/// A parsed request.
#[derive(Clone)]
pub struct ApiRequest {
    /// `GET` also for a list and a watch.
    pub method: Method,
    /// The object or the collection.
    pub key: Key,
    /// Null if there is none.
    pub body: Value,
    /// Whether it is for the subresource `status`.
    pub is_status: bool,
    /// Whether it is a server-side apply.
    pub is_apply: bool,
    is_metadata_only: bool,
    query: BTreeMap<String, String>,
}

impl ApiRequest {
    pub(crate) fn parse(parts: &Parts, body: &[u8]) -> Self {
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
            body: serde_json::from_slice(body).unwrap_or_default(),
            is_status: rest.get(2) == Some(&"status"),
            is_apply: has("content-type", "apply-patch"),
            is_metadata_only: has("accept", "PartialObjectMetadata"),
            query: form_urlencoded::parse(parts.uri.query().unwrap_or("").as_bytes()).into_owned().collect(),
        }
    }

    /// Whether it starts a watch.
    pub fn is_watch(&self) -> bool {
        self.parameter("watch") == "true"
    }

    /// The object in the form that the request asks for.
    pub fn render<'a>(&self, object: &'a Object) -> Cow<'a, str> {
        const HEAD: &str = r#"{"apiVersion":"meta.k8s.io/v1","kind":"PartialObjectMetadata","metadata":"#;
        if self.is_metadata_only {
            format!("{HEAD}{}}}", object["metadata"]).into()
        } else {
            object.json().into()
        }
    }

    pub(crate) fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    pub(crate) fn selects(&self, object: &Object) -> bool {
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
}

/// Supports the terms `name`, `!name`, `name=value` and `name!=value`.
pub fn matches_label_selector(object: &Value, selector: &str) -> bool {
    let labels = &object["metadata"]["labels"];
    selector.split(',').filter(|term| !term.is_empty()).all(|term| match term.split_once('=') {
        Some((name, value)) => labels[name.trim_end_matches('!')].eq(value) != name.ends_with('!'),
        None => labels[term.trim_start_matches('!')].is_null() == term.starts_with('!'),
    })
}
