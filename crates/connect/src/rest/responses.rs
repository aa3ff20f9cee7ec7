//! Decodes the responses of workers into compact values. The number of entries is limited, and configs and
//! stack traces are summarized while they are read, so a response needs little more memory than its bytes.

use super::RestError;
use crate::{placeholders, redaction};
use ottla_api::connect::{
    RunState,
    properties::{SINK_GROUP, TOLERANCE, is_tolerant},
};
use serde::{
    Deserialize, Deserializer,
    de::{Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    marker::PhantomData,
};

/// The most connectors of a Connect cluster, tasks of a connector, or plugins of a worker.
const MAX_ENTRIES: usize = 2000;
/// The most active topics of a connector.
const MAX_TOPICS: usize = 100_000;
/// More than a quoted message has, so that redaction recognizes a secret at the end of the quote.
const MAX_MESSAGE_CHARS: usize = 700;
/// The most Secrets that a `KafkaConnect` can mount.
const MAX_SECRETS: usize = 64;
/// The most invalid properties that a status names.
const MAX_INVALID_PROPERTIES: usize = 10;

/// A hash of a connector's properties that does not depend on their order. It is never stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ConfigHash(u64);

impl ConfigHash {
    pub(crate) fn of(config: &BTreeMap<String, String>) -> Self {
        config.iter().fold(Self::default(), |hash, (key, value)| hash.with(key, Some(value)))
    }

    fn with(self, key: &str, value: Option<&str>) -> Self {
        let mut hasher = DefaultHasher::new();
        (key, value).hash(&mut hasher);
        Self(self.0.wrapping_add(hasher.finish()))
    }
}

/// The summary of the config that a connector runs with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunningConfig {
    pub(crate) hash: ConfigHash,
    /// The value of [`SINK_GROUP`].
    pub(crate) sink_group: Option<String>,
    /// Whether its tasks skip the records that they cannot process.
    pub(crate) is_tolerant: bool,
    /// The client ID of its producers, unless they have the default.
    pub(crate) producer_id: Option<String>,
    /// The mounted Secrets that it refers to.
    pub(crate) secrets: BTreeSet<String>,
}

/// The reported state of a connector or a task. It can be older than the config, and outlives a killed
/// worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InstanceState {
    /// The task ID. 0 for a connector.
    pub(crate) id: i32,
    pub(crate) state: RunState,
    /// The ordinal of the worker's pod.
    pub(crate) worker: Option<u16>,
}

/// The reported state of a connector and its tasks.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "StatusBody")]
pub(crate) struct ReportedStatus {
    pub(crate) is_sink: bool,
    pub(crate) connector: InstanceState,
    pub(crate) tasks: Vec<InstanceState>,
    /// The root cause of the connector's failure, or else of the first failed task. It needs redaction.
    pub(crate) cause: Option<String>,
}

/// A connector that has a status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunningConnector {
    pub(crate) config: RunningConfig,
    pub(crate) status: ReportedStatus,
}

impl RunningConnector {
    /// Whether it drops the records that it may not write.
    pub(crate) fn is_tolerant_source(&self) -> bool {
        self.config.is_tolerant && !self.status.is_sink
    }
}

/// The connectors of a Connect cluster.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) names: BTreeSet<String>,
    /// A connector that no worker has started yet is missing here.
    pub(crate) details: BTreeMap<String, RunningConnector>,
    /// The connectors whose details a later reconciliation reads.
    pub(crate) unread: BTreeSet<String>,
}

/// A connector plugin of a worker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Plugin {
    pub(crate) class: String,
    pub(crate) is_sink: bool,
}

/// Decodes `GET /connectors`.
pub(crate) fn names(body: &[u8]) -> Result<BTreeSet<String>, RestError> {
    Ok(decode::<BoundedList<String>>(body)?.0.into_iter().collect())
}

/// Decodes `GET /connectors?expand=status&expand=info`.
pub(crate) fn details(body: &[u8]) -> Result<BTreeMap<String, RunningConnector>, RestError> {
    Ok(decode::<DetailsBody>(body)?.0)
}

/// Decodes `GET /connectors/NAME`.
pub(crate) fn config(body: &[u8]) -> Result<RunningConfig, RestError> {
    Ok(decode::<InfoBody>(body)?.config)
}

/// Decodes `GET /connectors/NAME/status`.
pub(crate) fn status(body: &[u8]) -> Result<ReportedStatus, RestError> {
    decode(body)
}

/// Decodes `GET /connectors/NAME/topics`.
pub(crate) fn active_topics(body: &[u8]) -> Result<Vec<&str>, RestError> {
    Ok(decode::<ActiveTopicsBody<'_>>(body)?.0)
}

/// Decodes `GET /connector-plugins`.
pub(crate) fn plugins(body: &[u8]) -> Result<BTreeSet<Plugin>, RestError> {
    let plugin = |body: PluginBody| Plugin {
        class: redaction::printable(&body.class),
        is_sink: body.r#type == "sink",
    };
    Ok(decode::<BoundedList<PluginBody>>(body)?.0.into_iter().map(plugin).collect())
}

/// Decodes `PUT /connector-plugins/CLASS/config/validate`. Returns only names, because its values and
/// messages can have resolved secrets.
pub(crate) fn invalid_properties(body: &[u8]) -> Result<Vec<String>, RestError> {
    let properties = decode::<ValidationBody>(body)?.configs.0.into_iter().filter_map(|config| config.value);
    let invalid = properties.filter(|property| !property.errors.is_empty());
    Ok(invalid.take(MAX_INVALID_PROPERTIES).map(|property| redaction::printable(&property.name)).collect())
}

/// The message of an error response. It needs redaction.
pub(crate) fn error_message(body: &[u8]) -> String {
    let message = decode::<ErrorBody>(body).map(|error| error.message).unwrap_or_default();
    // Do not pass on the advice to call an endpoint that returns resolved secrets in older releases.
    let errors = message.split("\nYou can also find the above list of errors").next().unwrap_or_default();
    redaction::shorten(errors, MAX_MESSAGE_CHARS).to_owned()
}

/// Runs every decoder on `body`, for the fuzzer. Returns whether any accepts it.
pub fn decode_all(body: &[u8]) -> bool {
    let results = [
        names(body).is_ok(),
        details(body).is_ok(),
        config(body).is_ok(),
        status(body).is_ok(),
        active_topics(body).is_ok(),
        plugins(body).is_ok(),
        invalid_properties(body).is_ok(),
        !error_message(body).is_empty(),
    ];
    results.contains(&true)
}

fn decode<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, RestError> {
    serde_json::from_slice(body).map_err(|_| RestError::Malformed)
}

#[derive(Deserialize)]
struct ErrorBody {
    message: String,
}

#[derive(Deserialize)]
struct PluginBody {
    class: String,
    #[serde(default)]
    r#type: String,
}

#[derive(Deserialize)]
struct ValidationBody {
    configs: BoundedList<ValidatedConfig>,
}

#[derive(Deserialize)]
struct ValidatedConfig {
    value: Option<ValidatedProperty>,
}

#[derive(Deserialize)]
struct ValidatedProperty {
    name: String,
    errors: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
struct InfoBody {
    config: RunningConfig,
}

#[derive(Deserialize)]
struct ExpandedBody {
    info: Option<InfoBody>,
    status: Option<ReportedStatus>,
}

#[derive(Deserialize)]
struct StatusBody {
    #[serde(default)]
    r#type: String,
    connector: InstanceBody,
    tasks: BoundedList<InstanceBody>,
}

#[derive(Deserialize)]
struct InstanceBody {
    #[serde(default)]
    id: i32,
    state: String,
    worker_id: Option<String>,
    trace: Option<String>,
}

impl From<StatusBody> for ReportedStatus {
    fn from(StatusBody { r#type, connector, tasks: BoundedList(mut tasks) }: StatusBody) -> Self {
        tasks.sort_by_key(|task| task.id);
        let failed = [&connector].into_iter().chain(&tasks).find(|instance| instance.state == "FAILED");

        Self {
            cause: failed.map(|instance| root_cause(instance.trace.as_deref().unwrap_or_default())),
            is_sink: r#type == "sink",
            connector: connector.summary(),
            tasks: tasks.iter().map(InstanceBody::summary).collect(),
        }
    }
}

impl InstanceBody {
    fn summary(&self) -> InstanceState {
        let state = match self.state.as_str() {
            "RUNNING" => RunState::Running,
            "PAUSED" => RunState::Paused,
            "STOPPED" => RunState::Stopped,
            "FAILED" => RunState::Failed,
            "RESTARTING" => RunState::Restarting,
            "UNASSIGNED" => RunState::Unassigned,
            _ => RunState::Unknown,
        };

        // The ID is `POD.SERVICE.NAMESPACE.svc:PORT`.
        let pod = self.worker_id.as_deref().and_then(|id| id.split('.').next());
        let worker = pod.and_then(|pod| pod.rsplit_once('-')?.1.parse().ok());
        InstanceState { id: self.id, state, worker }
    }
}

/// The innermost exception of a Java stack trace, with its message. The outer ones are Connect's wrappers.
fn root_cause(trace: &str) -> String {
    let innermost = trace.rsplit("\nCaused by: ").next().unwrap_or_default();
    let message = innermost.split("\n\t").next().unwrap_or_default();
    redaction::shorten(message.trim(), MAX_MESSAGE_CHARS).to_owned()
}

/// A list of at most `MAX` items.
struct BoundedList<T, const MAX: usize = MAX_ENTRIES>(Vec<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for BoundedList<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(ListVisitor(PhantomData))
    }
}

struct ListVisitor<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for ListVisitor<T, MAX> {
    type Value = BoundedList<T, MAX>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = input.next_element()? {
            if items.len() == MAX {
                return Err(A::Error::custom("too many items"));
            }
            items.push(item);
        }
        Ok(BoundedList(items))
    }
}

#[derive(Deserialize)]
struct TopicsBody<'a> {
    #[serde(borrow)]
    topics: BoundedList<&'a str, MAX_TOPICS>,
}

/// A map with one entry, whose key is the connector's name. It is its own visitor.
#[derive(Default)]
struct ActiveTopicsBody<'a>(Vec<&'a str>);

impl<'de> Deserialize<'de> for ActiveTopicsBody<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for ActiveTopicsBody<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the topics of one connector")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<Self, A::Error> {
        let entry = input.next_entry::<IgnoredAny, TopicsBody<'de>>()?;
        let (_, body) = entry.ok_or_else(|| A::Error::custom("no connector"))?;
        Ok(Self(body.topics.0))
    }
}

/// It is its own visitor.
#[derive(Default)]
struct DetailsBody(BTreeMap<String, RunningConnector>);

impl<'de> Deserialize<'de> for DetailsBody {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for DetailsBody {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("connectors by name")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut input: A) -> Result<Self, A::Error> {
        while let Some((name, ExpandedBody { info, status })) = input.next_entry()? {
            if self.0.len() == MAX_ENTRIES {
                return Err(A::Error::custom("too many connectors"));
            }
            if let Some((InfoBody { config }, status)) = info.zip(status) {
                self.0.insert(name, RunningConnector { config, status });
            }
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for RunningConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for RunningConfig {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("connector properties")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut input: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = input.next_entry::<String, Option<String>>()? {
            self.hash = self.hash.with(&key, value.as_deref());

            let value = value.unwrap_or_default();
            let room = MAX_SECRETS.saturating_sub(self.secrets.len());
            self.secrets.extend(placeholders::mounted_secrets(&value).take(room).map(redaction::printable));
            match key.as_str() {
                SINK_GROUP => self.sink_group = Some(redaction::printable(&value)),
                TOLERANCE => self.is_tolerant = is_tolerant(&value),
                "producer.override.client.id" => self.producer_id = Some(redaction::printable(&value)),
                _ => {}
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn summarizes_a_connector_with_the_root_cause_of_its_first_failed_task() {
        let trace = "org.apache.kafka.connect.errors.ConnectException: Exiting\n\tat a.B.c(B.java:1)\n\
            Caused by: java.sql.SQLException: FATAL: login failed\n  Hint: try again\n\tat d.E.f(E.java:2)\n";
        let worker = "pipes-connect-12.pipes-connect.shop.svc:8443";
        let config = json!({"name": "a", "password": "${dir:/mnt/secrets/db:password}"});
        let body = json!({
            "a": {"info": {"config": config}, "status": {
                "connector": {"state": "RUNNING", "worker_id": worker},
                "tasks": [
                    {"id": 1, "state": "FAILED", "worker_id": "10.0.0.1:8083", "trace": "other"},
                    {"id": 0, "state": "FAILED", "worker_id": worker, "trace": trace},
                ],
            }},
            "without-status": {"info": {"config": {}}},
        });

        let connectors = details(body.to_string().as_bytes()).unwrap();
        let RunningConnector { config: running, status } = &connectors["a"];
        assert_eq!(connectors.len(), 1);
        assert_eq!(running.hash, ConfigHash::of(&serde_json::from_value(config).unwrap()));
        assert_eq!(Vec::from_iter(&running.secrets), ["db"]);
        assert_eq!(
            status.cause.as_deref(),
            Some("java.sql.SQLException: FATAL: login failed\n  Hint: try again")
        );
        assert_eq!(Vec::from_iter(status.tasks.iter().map(|task| task.worker)), [Some(12), None]);
    }

    #[test]
    fn a_response_needs_little_more_memory_than_its_size() {
        let repeated = |item: &dyn Fn(usize) -> String, count| Vec::from_iter((0..count).map(item)).join(",");
        let tasks = repeated(&|_| r#"{"state":""}"#.to_owned(), MAX_ENTRIES);
        let status = format!(r#""status":{{"connector":{{"state":""}},"tasks":[{tasks}]}}"#);
        let properties = repeated(&|index| format!(r#""{index}":"/mnt/secrets/{index}""#), 20_000);

        for body in [
            format!(r#"{{"a":{{"info":{{"config":{{{properties}}}}},{status}}}}}"#),
            format!(
                "{{{}}}",
                repeated(&|index| format!(r#""{index}":{{"info":{{"config":{{}}}},{status}}}"#), 20)
            ),
            format!("[{}]", repeated(&|index| format!(r#""{index}""#), 100_000)),
        ] {
            let used = allocation_counter::measure(|| _ = decode_all(body.as_bytes())).bytes_max;
            assert!(used < 2 * body.len() as u64, "{used} bytes for {}", body.len());
        }
    }

    #[test]
    fn an_error_without_json_has_no_message() {
        assert_eq!(error_message(b"<html>Bad Gateway</html>"), "");
        assert_eq!(names(b"{}"), Err(RestError::Malformed));
    }
}
