//! Sanitizes and truncates source names to meet Ottla's naming rules. The mapping is deterministic, so
//! resources that are converted separately still refer to each other.

use ottla_api::connect::names::{MAX_CONNECT_NAME, MAX_PLUGIN_NAME};
use ottla_api::names::{MAX_CLUSTER_NAME, MAX_LABEL, MAX_LISTENER_NAME, MAX_NODE_NAME, RESERVED_LISTENERS};

use crate::field::Field;

pub fn cluster(source: &Field<'_>, name: &str) -> String {
    report_if_renamed(source, name, dns_label(name, MAX_CLUSTER_NAME))
}

pub fn connect(source: &Field<'_>, name: &str) -> String {
    report_if_renamed(source, name, dns_label(name, MAX_CONNECT_NAME))
}

/// The name of a plugin or a volume of workers. Nothing else refers to it.
pub fn worker_mount(name: &str) -> String {
    dns_label(name, MAX_PLUGIN_NAME)
}

pub fn pool(source: &Field<'_>, name: &str, limit: usize) -> String {
    report_if_renamed(source, name, dns_label(name, limit))
}

/// The maximum pool name length, given the StatefulSet names `CLUSTER-POOL-ID` and the Service names
/// `CLUSTER-POOL-ID-LISTENER`. `listener_name_len` is the longest name among the listeners that have
/// per-broker Services.
pub fn max_pool_name_len(cluster: &str, highest_id: i64, listener_name_len: usize) -> usize {
    let max_node_name = MAX_NODE_NAME.min(MAX_LABEL - 1 - listener_name_len.min(MAX_LISTENER_NAME));
    max_node_name.saturating_sub(format!("{cluster}--{highest_id}").len())
}

pub fn listener(source: &Field<'_>, name: &str) -> String {
    let name = name.to_ascii_lowercase();
    let mut sanitized: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
    if RESERVED_LISTENERS.contains(&sanitized.as_str()) {
        sanitized.push('1');
    }
    report_if_renamed(source, &name, dns_label(&sanitized, MAX_LISTENER_NAME).replace('-', ""))
}

/// The name of the resource for a Kafka topic or user.
pub fn resource(name: &str) -> String {
    if is_resource_name(name) { name.to_owned() } else { dns_label(name, MAX_LABEL) }
}

/// Whether a KafkaTopic can manage this topic. Reports `source` otherwise.
pub fn check_topic(source: &Field<'_>, name: &str) -> bool {
    if !is_kafka_name(name, "._-") {
        source
            .report_invalid("a topic name must have 1 to 249 letters, digits, dots, underscores or hyphens");
    } else if ottla_api::topic::is_reserved_name(name) {
        let reason =
            "a KafkaTopic cannot manage this name, which is reserved for an internal topic: remove it";
        source.report(crate::Outcome::Unsupported, reason);
    } else {
        return true;
    }
    false
}

pub fn check_user(source: &Field<'_>, name: &str) {
    if !is_kafka_name(name, "._@-") {
        source.report_invalid("a user name must consist of letters, digits and the characters ._@-");
    }
}

/// Whether Kafka accepts the name, which may also contain the characters in `punctuation`.
fn is_kafka_name(name: &str, punctuation: &str) -> bool {
    !matches!(name, "" | "." | "..")
        && name.len() <= 249
        && name.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

fn is_resource_name(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'))
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

fn report_if_renamed(source: &Field<'_>, name: &str, new_name: String) -> String {
    if new_name != name {
        source.report_changed(&format!(
            "renamed to {new_name}, because the name is too long, reserved or not a DNS label"
        ));
    }
    new_name
}

/// A modified name gets a hash suffix, to avoid collisions between similar names.
fn dns_label(name: &str, limit: usize) -> String {
    let replaced = name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let mut label = replaced.trim_matches('-').to_owned();
    if !label.starts_with(|c: char| c.is_ascii_lowercase()) {
        label.insert(0, 'k');
    }
    if label == name && label.len() <= limit {
        return label;
    }

    let fnv =
        name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    label.truncate(limit.saturating_sub(5));
    format!("{}-{:04x}", label.trim_end_matches('-'), fnv & 0xffff)
}

/// An advertised host, with brackets around an IPv6 address.
pub fn host(source: &Field<'_>, host: &str) -> String {
    if let Ok(address) = host.trim_matches(['[', ']']).parse::<std::net::Ipv6Addr>() {
        return format!("[{address}]");
    }
    let host = host.trim_end_matches('.');
    if !is_resource_name(&host.to_ascii_lowercase()) {
        source.report_invalid("must be a host name or an IP address");
    }
    host.to_owned()
}
