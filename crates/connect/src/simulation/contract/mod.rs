//! One script of requests, which the model and real workers must both pass. It uses the shipped requests and
//! decoders.

mod apache;

use super::{
    connect_model::{Config, ConnectModel, SINK, SOURCE, Surroundings},
    manifests::PASSWORD,
    world::Ms,
};
use crate::rest::{
    RestError, RestRequest, RestResponse, SMALL_RESPONSE_BYTES,
    responses::{self, ConfigHash, Plugin, RunningConnector},
};
use bytes::Bytes;
use ottla_api::connect::{
    RunState::{self, Failed, Paused, Running, Stopped},
    TargetState,
};
use std::time::Duration;

/// The value of [`PASSWORD`].
const SECRET: &str = "hunter22";
/// A rebalance can be slow on a busy machine.
const MAX_POLLS: usize = 480;

/// Two workers.
trait Workers {
    /// Requests alternate between the workers, so that some are forwarded.
    async fn send(&mut self, request: &RestRequest) -> Result<RestResponse, RestError>;
    /// Waits a quarter of a second.
    async fn pause(&mut self);
    fn set_marker(&mut self, is_set: bool);

    /// Repeats the request during a rebalance.
    async fn call(&mut self, request: &RestRequest) -> Result<Bytes, RestError> {
        for _ in 0..MAX_POLLS {
            match self.send(request).await?.into_success() {
                Err(RestError::Status(409, message)) if !message.contains("already exists") => {
                    self.pause().await;
                }
                result => return result,
            }
        }
        panic!("{request:?} always conflicts")
    }

    async fn connector(&mut self, name: &str) -> Option<RunningConnector> {
        let body = self.call(&RestRequest::details(SMALL_RESPONSE_BYTES)).await.unwrap();
        responses::details(&body).unwrap().remove(name)
    }

    /// Waits for the states of the connector and its tasks, and checks that they last for three seconds.
    async fn expect(&mut self, name: &str, states: &[RunState]) -> RunningConnector {
        let mut last = None;
        let mut matches = 0;
        for _ in 0..MAX_POLLS {
            last = self.connector(name).await;
            let status = last.iter().map(|connector| &connector.status);
            let actual = status.flat_map(|status| [&status.connector].into_iter().chain(&status.tasks));
            matches = if actual.map(|it| it.state).eq(states.iter().copied()) { matches + 1 } else { 0 };
            if matches == 12 {
                return last.unwrap();
            }
            self.pause().await;
        }
        panic!("{name} is not {states:?}: {last:?}")
    }

    async fn expect_topics(&mut self, name: &str, topics: &[&str]) {
        for _ in 0..MAX_POLLS {
            let body = self.call(&RestRequest::active_topics(name, SMALL_RESPONSE_BYTES)).await.unwrap();
            if responses::active_topics(&body).unwrap() == topics {
                return;
            }
            self.pause().await;
        }
        panic!("the active topics of {name} are not {topics:?}")
    }

    async fn set_state(&mut self, name: &str, state: TargetState, expected: &[RunState]) {
        self.call(&RestRequest::set_state(name, state)).await.unwrap();
        self.expect(name, expected).await;
    }
}

fn config(name: &str, failure: &str) -> Config {
    let properties = [
        ("name", name),
        ("connector.class", SOURCE),
        ("tasks.max", "2"),
        ("password", PASSWORD),
        ("failure", failure),
        ("marker", "m"),
    ];
    properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

async fn run_script(workers: &mut impl Workers) {
    let plugins = responses::plugins(&workers.call(&RestRequest::plugins()).await.unwrap()).unwrap();
    for (class, is_sink) in [(SOURCE, false), (SINK, true)] {
        assert!(plugins.contains(&Plugin { class: class.to_owned(), is_sink }), "{plugins:?}");
    }

    check_states(workers).await;
    check_failed_tasks(workers).await;
    check_failed_connector(workers).await;
    check_rejections(workers).await;
    check_active_topics(workers).await;
}

async fn check_states(workers: &mut impl Workers) {
    let name = "a->b.c";
    let create = RestRequest::create(name, &config(name, "none"), TargetState::Stopped);
    workers.call(&create).await.unwrap();
    let connector = workers.expect(name, &[Stopped]).await;
    assert_eq!(connector.config.hash, ConfigHash::of(&config(name, "none")), "placeholders stay unresolved");
    assert!(matches!(workers.call(&create).await, Err(RestError::Status(409, _))));

    // Only a running connector creates tasks.
    workers.set_state(name, TargetState::Paused, &[Paused]).await;
    workers.set_state(name, TargetState::Running, &[Running; 3]).await;
    workers.set_state(name, TargetState::Paused, &[Paused; 3]).await;
    workers.call(&RestRequest::restart_connector(name)).await.unwrap();
    workers.expect(name, &[Paused; 3]).await;

    workers.call(&RestRequest::set_config(name, &config(name, "other"))).await.unwrap();
    let connector = workers.expect(name, &[Paused; 3]).await;
    assert_eq!(connector.config.hash, ConfigHash::of(&config(name, "other")));
    assert!(connector.status.tasks.iter().all(|task| matches!(task.worker, Some(0 | 1))), "{connector:?}");

    let info = workers.call(&RestRequest::info(name, SMALL_RESPONSE_BYTES)).await.unwrap();
    let status = workers.call(&RestRequest::status(name, SMALL_RESPONSE_BYTES)).await.unwrap();
    assert_eq!(
        (responses::config(&info), responses::status(&status)),
        (Ok(connector.config), Ok(connector.status))
    );
    workers.set_state(name, TargetState::Stopped, &[Stopped]).await;

    workers.call(&RestRequest::delete(name)).await.unwrap();
    let missing = RestError::Status(404, format!("Connector {name} not found"));
    assert_eq!(workers.call(&RestRequest::delete(name)).await, Err(missing));

    // This is why a config that arrives late can undo a deletion.
    workers.call(&RestRequest::set_config(name, &config(name, "none"))).await.unwrap();
    workers.expect(name, &[Running; 3]).await;
}

async fn check_failed_tasks(workers: &mut impl Workers) {
    let name = "tasks";
    workers.set_marker(true);
    workers.call(&RestRequest::create(name, &config(name, "task"), TargetState::Running)).await.unwrap();
    let cause = workers.expect(name, &[Running, Failed, Failed]).await.status.cause;
    assert_eq!(cause, Some(format!("java.sql.SQLException: login failed with password {SECRET}")));

    // Nothing restarts by itself, and a restarted task takes the target state.
    workers.set_marker(false);
    workers.set_state(name, TargetState::Paused, &[Paused, Failed, Failed]).await;
    workers.call(&RestRequest::restart_failed(name)).await.unwrap();
    workers.expect(name, &[Paused; 3]).await;
    workers.set_state(name, TargetState::Running, &[Running; 3]).await;
}

async fn check_failed_connector(workers: &mut impl Workers) {
    let name = "connector";
    workers.set_marker(true);
    workers.call(&RestRequest::create(name, &config(name, "connector"), TargetState::Running)).await.unwrap();
    workers.expect(name, &[Failed]).await;
    workers.set_state(name, TargetState::Stopped, &[Stopped]).await;
    workers.set_state(name, TargetState::Running, &[Failed]).await;

    workers.set_marker(false);
    workers.set_state(name, TargetState::Paused, &[Failed]).await;
    workers.call(&RestRequest::restart_failed(name)).await.unwrap();
    workers.expect(name, &[Paused]).await;

    // If it fails to start with a new config, its tasks go on with the old one.
    workers.call(&RestRequest::set_config(name, &config(name, "none"))).await.unwrap();
    workers.set_state(name, TargetState::Running, &[Running; 3]).await;
    workers.set_marker(true);
    workers.call(&RestRequest::set_config(name, &config(name, "connector"))).await.unwrap();
    workers.expect(name, &[Failed, Running, Running]).await;
    workers.set_state(name, TargetState::Stopped, &[Stopped]).await;
    workers.set_marker(false);
    workers.set_state(name, TargetState::Paused, &[Paused]).await;
}

async fn check_rejections(workers: &mut impl Workers) {
    let name = "tasks";
    workers.call(&RestRequest::set_config(name, &config(name, "none"))).await.unwrap();
    workers.expect(name, &[Running; 3]).await;

    workers.set_marker(true);
    let problem = format!(
        "Connector configuration is invalid and contains the following 1 error(s):\nlogin failed with password {SECRET}"
    );
    let invalid = RestRequest::set_config(name, &config(name, "validation"));
    assert_eq!(workers.call(&invalid).await, Err(RestError::Status(400, problem)));
    let validation = RestRequest::validate(&config(name, "validation"), SMALL_RESPONSE_BYTES);
    assert_eq!(responses::invalid_properties(&workers.call(&validation).await.unwrap()).unwrap(), ["host"]);
    let throwing = RestRequest::set_config(name, &config(name, "exception"));
    let problem = format!("login failed with password {SECRET}");
    assert_eq!(workers.call(&throwing).await, Err(RestError::Status(500, problem)));

    // A validation that hangs blocks no other request.
    let hanging = RestRequest {
        timeout: Duration::from_secs(3),
        ..RestRequest::set_config(name, &config(name, "hang"))
    };
    assert_eq!(workers.call(&hanging).await, Err(RestError::Timeout));
    workers.call(&RestRequest::health()).await.unwrap();
    workers.set_state("connector", TargetState::Stopped, &[Stopped]).await;

    let unchanged = workers.expect(name, &[Running; 3]).await;
    assert_eq!(unchanged.config.hash, ConfigHash::of(&config(name, "none")));
    let names = responses::names(&workers.call(&RestRequest::names()).await.unwrap()).unwrap();
    assert_eq!(Vec::from_iter(names), ["a->b.c", "connector", "tasks"]);
}

async fn check_active_topics(workers: &mut impl Workers) {
    let name = "tasks";
    let writing = |topic: &str| {
        let mut config = config(name, "none");
        config.insert("topic".to_owned(), topic.to_owned());
        RestRequest::set_config(name, &config)
    };
    workers.call(&writing("old")).await.unwrap();
    workers.expect_topics(name, &["old"]).await;

    // They outlive the config, until they are reset. Running tasks then report theirs again.
    workers.call(&RestRequest::set_config(name, &config(name, "none"))).await.unwrap();
    assert!(!workers.expect(name, &[Running; 3]).await.status.is_sink);
    workers.expect_topics(name, &["old"]).await;
    workers.call(&writing("new")).await.unwrap();
    workers.expect(name, &[Running; 3]).await;
    workers.call(&RestRequest::reset_active_topics(name)).await.unwrap();
    workers.expect_topics(name, &["new"]).await;
    workers.expect_topics("missing", &[]).await;
}

#[derive(Default)]
struct ModeledWorkers {
    model: ConnectModel,
    now: Ms,
}

struct HealthySurroundings;

impl Surroundings for HealthySurroundings {
    fn members(&self) -> Vec<String> {
        vec!["pipes-connect-0.pipes-connect:8443".to_owned(), "pipes-connect-1.pipes-connect:8443".to_owned()]
    }

    fn has_left(&self, _: &str) -> bool {
        false
    }

    fn resolve(&self, _: &str, value: &str) -> String {
        value.replace(PASSWORD, SECRET)
    }

    fn task_error(&self, _: &str, _: &str, _: &Config) -> Option<String> {
        None
    }
}

impl Workers for ModeledWorkers {
    async fn send(&mut self, request: &RestRequest) -> Result<RestResponse, RestError> {
        let reply = self.model.handle(request, self.now, &|value| HealthySurroundings.resolve("", value));
        reply
            .map(|(status, body)| RestResponse { status, body: body.to_string().into() })
            .ok_or(RestError::Timeout)
    }

    async fn pause(&mut self) {
        self.now += 250;
        self.model.step(self.now, &HealthySurroundings);
    }

    fn set_marker(&mut self, is_set: bool) {
        self.model.markers = is_set.then(|| "m".to_owned()).into_iter().collect();
    }
}

#[tokio::test]
async fn the_model_passes_the_script() {
    run_script(&mut ModeledWorkers::default()).await;
}
