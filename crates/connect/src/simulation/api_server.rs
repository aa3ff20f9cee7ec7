//! Answers the operator's requests with the API server of [`ottla_testkit_kube`], and adds this simulation's
//! faults: latency, missing CRDs and permissions, rejected writes and lost responses.

use super::{
    objects::{KINDS, key},
    world::{SharedWorld, World},
};
use crate::json;
use axum::body::Body;
use http::Method;
use ottla_testkit_kube::{ApiRequest, Rejection, Simulation, WriteResult, kinds::CRDS, serve};
use serde_json::json;
use std::{sync::Arc, time::Duration};

pub fn client(world: &SharedWorld) -> kube::Client {
    let world = Arc::clone(world);
    let service = tower::service_fn(move |request| serve(ApiServer(Arc::clone(&world)), request));
    kube::Client::new(service, "ottla-system")
}

struct ApiServer(SharedWorld);

impl Simulation for ApiServer {
    fn latency(&self) -> Duration {
        Duration::from_millis(self.0.lock().random(1, 10))
    }

    fn is_operator_crashed(&self) -> bool {
        self.0.lock().is_operator_crashed
    }

    fn respond(&self, request: &ApiRequest) -> Result<Body, Rejection> {
        self.0.lock().respond(request)
    }
}

impl World {
    fn respond(&mut self, request: &ApiRequest) -> Result<Body, Rejection> {
        self.counts.kubernetes_requests += 1;
        if request.key.kind == CRDS {
            let deleted_at = self.faults.is_connector_crd_deleted.then(|| self.time().to_string());
            return Ok(json!({"metadata": {"deletionTimestamp": deleted_at}}).to_string().into());
        }
        if let Some(code) = self.faults.lists_fail_with {
            return Err(Rejection(code, "Unavailable", "not available".to_owned()));
        }

        match request.method {
            Method::GET if request.is_watch() => Ok(self.watch_cache.watch(request, self.now)),
            Method::GET => {
                let page = self.watch_cache.read(&self.kube.store, request)?;
                self.counts.listed_objects += page.listed_objects;
                Ok(page.json.into())
            }
            _ => self.write_unreliably(request).map(|object| request.render(&object).into_owned().into()),
        }
    }

    fn write_unreliably(&mut self, request: &ApiRequest) -> WriteResult {
        let fails = self.now < self.faults.api_fails_until && self.rng.one_in(3);
        if fails && self.rng.one_in(2) {
            return Err(Rejection::webhook_failure());
        }

        let ApiRequest { method, key: target, body, .. } = request;
        let kind = KINDS.into_iter().find(|kind| kind.resource().plural == target.kind).unwrap();
        let reason = json::text(body, "/status/conditions/0/reason");
        self.operator_wrote(format!("{method} {kind:?} {} {reason}", target.name));
        self.check_kubernetes_write(
            &key(kind, &target.namespace, &target.name),
            method == Method::DELETE,
            body,
        );

        let written = admit(request).and_then(|()| self.kube.store.write(request));
        if fails { Err(Rejection::lost_response()) } else { written }
    }
}

fn admit(request: &ApiRequest) -> Result<(), Rejection> {
    if json::text(&request.body, "/spec/template/spec/priorityClassName") == "forbidden" {
        return Err(Rejection(403, "Forbidden", "a policy forbids this PriorityClass".to_owned()));
    }
    Ok(())
}
