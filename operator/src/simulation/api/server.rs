//! Answers the operator's requests, with admission control and faults: latency, rejected writes and lost
//! responses.

use super::{EVENTS, Key, Object, ROUTES, Rejection, SECRETS, WriteResult, text};
use crate::simulation::world::{SharedWorld, World};
use axum::body::Body;
use http::Method;
use ottla_testkit_kube::{ApiRequest, Simulation, serve};
use std::{sync::Arc, time::Duration};

/// A client of the simulated API server.
pub fn client(world: &SharedWorld) -> kube::Client {
    let world = world.clone();
    let service =
        tower::service_fn(move |request| crate::run::with_request_timeout(serve(world.clone(), request)));
    kube::Client::new(service, "ottla-system")
}

impl Simulation for SharedWorld {
    fn latency(&self) -> Duration {
        let mut world = self.lock();
        let is_slow = world.now < world.faults.api_fails_until && world.rng.one_in(8);
        Duration::from_millis(world.random(1, if is_slow { 1500 } else { 8 }))
    }

    fn is_operator_crashed(&self) -> bool {
        self.lock().faults.is_operator_down
    }

    fn respond(&self, request: &ApiRequest) -> Result<Body, Rejection> {
        self.lock().respond(request)
    }
}

impl World {
    fn respond(&mut self, request: &ApiRequest) -> Result<Body, Rejection> {
        let ApiRequest { key, body, .. } = request;
        let verb = if request.is_watch() { "WATCH" } else { request.method.as_str() };
        *self.requests.entry(format!("{verb} {}", key.kind)).or_default() += 1;

        let render = |object: Arc<Object>| Body::from(request.render(&object).into_owned());
        let response = match request.method {
            _ if key.kind == ROUTES && self.gateway.is_crd_missing => Err(Rejection::not_found(key)),
            Method::GET if request.is_watch() => Ok(self.watch_cache.watch(request, self.now)),
            Method::GET => self.watch_cache.read(&self.kube, request).map(|page| page.json.into()),
            _ if key.kind == EVENTS => {
                self.log(format!("event {}: {}", body["reason"], body["note"]));
                Ok(body.to_string().into())
            }
            Method::DELETE if body["dryRun"].is_array() => self.dry_run_delete(key).map(render),
            _ => self.write_unreliably(request).map(render),
        };

        self.watch_cache.send_events(&self.kube, self.now);
        response
    }

    fn dry_run_delete(&self, key: &Key) -> WriteResult {
        self.admit_deletion(key)?;
        self.kube.get(key).ok_or_else(|| Rejection::not_found(key))
    }

    fn write_unreliably(&mut self, request: &ApiRequest) -> WriteResult {
        if let Some(code) = self.faults.secret_writes_fail_with.filter(|_| request.key.kind == SECRETS) {
            return Err(Rejection(code, "Denied", "a policy does not allow this Secret".to_owned()));
        }

        let fails = self.now < self.faults.api_fails_until && self.rng.one_in(3);
        if fails && !self.rng.one_in(3) {
            return Err(Rejection::webhook_failure());
        }

        let written = self.admit_write(request).and_then(|()| self.kube.write(request));
        if request.key.kind != "leases" {
            let part = if request.is_status { "/status" } else { "" };
            let result =
                written.as_ref().map_or_else(|rejection| rejection.1, |object| summary(object, request));
            self.operator_wrote(format!("{} {}{part} {result}", request.method, request.key));
        }

        if fails { Err(Rejection::lost_response()) } else { written }
    }

    fn admit_write(&self, request: &ApiRequest) -> Result<(), Rejection> {
        let key = &request.key;
        if request.method == Method::DELETE {
            return self.admit_deletion(key);
        }
        if request.method != Method::PATCH || request.is_status {
            return Ok(());
        }

        match self.kube.get(key) {
            Some(stored) => self.admit(key, &stored),
            None if request.is_apply => self.admit(key, &request.body),
            None => Ok(()),
        }
    }
}

fn summary<'a>(object: &'a Object, request: &ApiRequest) -> &'a str {
    if request.is_status { text(&object.condition("Ready")["reason"]) } else { "" }
}
