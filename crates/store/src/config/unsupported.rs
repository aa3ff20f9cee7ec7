//! Accepts, warns about or rejects the properties that the backend did not use.

use super::{Properties, StoreConfigError, invalid};

/// Aiven's properties that affect neither stored data nor security. A final dot marks a prefix.
pub(crate) const HARMLESS: &[&str] = &[
    "chunk.size",
    "compression.heuristic.enabled",
    "fetch.chunk.cache.",
    "fetch.indexes.cache.",
    "fetch.manifest.cache.",
    "metrics.",
    "storage.azure.upload.block.size",
    "storage.gcs.resumable.upload.chunk.size",
    "storage.overwrite.enabled",
    "storage.s3.legacy.md5.plugin.enabled",
    "storage.s3.multipart.upload.part.size",
    // Kafka passes these to every plugin.
    "broker.id",
    "cluster.id",
];

/// An unused `storage.` property with one of these words would leave data less protected than intended.
const SECURITY_WORDS: &[&str] =
    &["acl", "encryption", "keystore", "kms", "proxy", "sse", "ssl", "tls", "truststore"];

/// A flag, its unsupported value, and the alternative.
const REJECTED_FLAGS: &[(&str, bool, &str)] = &[
    ("encryption.enabled", true, "use the bucket's server-side encryption"),
    ("key.prefix.mask", true, "remove it if the prefix may appear in logs"),
    ("storage.aws.certificate.check.enabled", false, "set storage.ca.file to the server's CA"),
];

/// Returns the warnings.
pub(super) fn check(mut properties: Properties) -> Result<Vec<String>, StoreConfigError> {
    for &(key, value, fix) in REJECTED_FLAGS {
        if properties.flag(key)? == Some(value) {
            return Err(invalid(key, format!("is {value}, which is not supported; {fix}")));
        }
    }
    if properties.take("segment.format").is_some_and(|format| !format.eq_ignore_ascii_case("kafka")) {
        return Err(invalid("segment.format", "must be kafka; Iceberg is not supported"));
    }

    let mut warnings = Vec::new();
    let mut warn = |key: &str, problem: &str| warnings.push(invalid(key, problem).to_string());
    if properties.flag("compression.enabled")? == Some(true) {
        warn("compression.enabled", "is ignored: Ottla reads compressed chunks but does not write them");
    }
    for key in properties.unused() {
        if key.starts_with("iceberg.") || key.starts_with("structure.provider.") {
            return Err(invalid(key, "is for Iceberg, which is not supported; remove it"));
        } else if key.starts_with("storage.") && key.split(['.', '-', '_']).any(is_security_word) {
            return Err(invalid(key, "is a security setting that is not supported; remove it"));
        } else if key == "upload.rate.limit.bytes.per.second" {
            warn(key, "is ignored; set remote.log.manager.copy.max.bytes.per.second instead");
        } else if !HARMLESS
            .iter()
            .any(|pattern| key == *pattern || (pattern.ends_with('.') && key.starts_with(pattern)))
        {
            warn(key, "is ignored: it is unknown or does not apply to this store");
        }
    }

    Ok(warnings)
}

fn is_security_word(word: &str) -> bool {
    SECURITY_WORDS.iter().any(|known| known.eq_ignore_ascii_case(word))
}
