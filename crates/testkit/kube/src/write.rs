//! Carries out the operator's requests that create, change or delete an object.

use crate::{
    object::text,
    request::ApiRequest,
    store::{Actor::Operator, Store, WriteResult},
};
use http::Method;
use serde_json::Value;

impl Store {
    /// Carries out a `POST`, `PUT`, `PATCH` or `DELETE`.
    pub fn write(&mut self, request: &ApiRequest) -> WriteResult {
        assert!(request.parameter("dryRun").is_empty(), "the dry run of a write is not modeled");

        let ApiRequest { key, body, .. } = request;
        match request.method {
            Method::POST => {
                self.create(&key.sibling(&key.kind, text(&body["metadata"]["name"])), body.clone(), Operator)
            }
            Method::PUT => self.update(key, Operator, |object| object.clone_from(body)),
            Method::PATCH if request.is_status => self.patch_status(request),
            Method::PATCH if request.is_apply => self.apply(key, body, request.parameter("force") == "true"),
            Method::PATCH => self.patch(key, Operator, body),
            _ => {
                self.update(key, Operator, |object| set_preconditions(object, &body["preconditions"]))?;
                self.delete_with_grace(key, Operator, body["gracePeriodSeconds"].as_i64())
            }
        }
    }

    fn patch_status(&mut self, request: &ApiRequest) -> WriteResult {
        let ApiRequest { key, body, is_apply, .. } = request;
        if !is_apply {
            self.patched_status_fields.extend(body["status"].as_object().unwrap().keys().cloned());
        }

        let patched_fields = self.patched_status_fields.clone();
        self.update(key, Operator, |object| {
            set_preconditions(object, &body["metadata"]);
            if let Some(status) = object["status"].as_object_mut().filter(|_| *is_apply) {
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
