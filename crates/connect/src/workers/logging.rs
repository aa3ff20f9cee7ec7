//! Builds the workers' Log4j configuration.

use ottla_api::{cluster::LogLevel, connect::KafkaConnectSpec};
use ottla_properties::Charset;

const ROOT: &str = "root";
/// It logs each request at `INFO`, and the operator polls.
const REQUEST_LOGGER: &str = "org.apache.kafka.connect.runtime.rest.RestServer";
/// The variable that names the configuration file.
pub const LOG_OPTIONS: &str = "KAFKA_LOG4J_OPTS";

const APPENDER: [(&str, &str); 4] = [
    ("appender.console.type", "Console"),
    ("appender.console.name", "console"),
    ("appender.console.layout.type", "PatternLayout"),
    ("appender.console.layout.pattern", "%d %p %X{connector.context}%m (%c{1})%n"),
];

/// The configuration of a validated spec.
pub fn render(spec: &KafkaConnectSpec) -> String {
    let mut levels = spec.loggers.clone();
    let root = levels.remove(ROOT).unwrap_or(LogLevel::Info);
    let is_quiet = matches!(root, LogLevel::Error | LogLevel::Fatal);
    if !is_quiet {
        levels.entry(REQUEST_LOGGER.to_owned()).or_insert(LogLevel::Warn);
    }

    let mut properties = Vec::from(APPENDER.map(|(key, value)| (key.to_owned(), value.to_owned())));
    properties.push(("rootLogger".to_owned(), format!("{}, console", root.as_str())));
    for (index, (name, level)) in levels.into_iter().enumerate() {
        properties.push((format!("logger.l{index}.name"), name));
        properties.push((format!("logger.l{index}.level"), level.as_str().to_owned()));
    }
    ottla_properties::render(properties, Charset::Ascii)
}

pub fn check(spec: &KafkaConnectSpec) -> Result<(), String> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-$".contains(character);
    if let Some(name) = spec.loggers.keys().find(|name| name.is_empty() || !name.chars().all(is_allowed)) {
        return Err(format!("spec.loggers: {name:?} is not a logger; use root, or a Java package or class"));
    }

    if !spec.loggers.is_empty() && spec.pods.env.iter().any(|variable| variable.name == LOG_OPTIONS) {
        return Err(format!(
            "spec.loggers has no effect with {LOG_OPTIONS} in spec.pods.env; remove one of them"
        ));
    }
    Ok(())
}
