//! Loads the JAAS file specified by `-Djava.security.auth.login.config` in `KAFKA_OPTS`.

use std::collections::BTreeMap;

use super::jaas::{self, LoginModule};

/// Why a JAAS file cannot be used. The message never contains a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the JAAS file {path} in KAFKA_OPTS: {reason}")]
pub struct JaasFileError {
    path: String,
    reason: String,
}

/// The sections of a JAAS file. A file that cannot be read is an error only when a section is needed.
#[derive(Clone, PartialEq, Eq)]
pub struct JaasFile {
    path: String,
    sections: Result<BTreeMap<String, Vec<LoginModule>>, String>,
}

impl JaasFile {
    /// Reads the file specified in the JVM `options`, if any. Does blocking I/O.
    pub fn from_jvm_options(options: &str) -> Option<Self> {
        let words = options.split_whitespace().map(|word| word.trim_matches(['"', '\'']));
        let system_properties: BTreeMap<_, _> =
            words.filter_map(|word| word.strip_prefix("-D")?.split_once('=')).collect();
        // A second `=` tells Java to read no other file.
        let path =
            system_properties.get("java.security.auth.login.config")?.trim_start_matches(['=', '"', '\'']);

        let bytes =
            std::fs::read(path.strip_prefix("file:").unwrap_or(path)).map_err(|error| error.to_string());
        let mut sections = bytes.and_then(|content| {
            jaas::parse_sections(ottla_properties::decoded(&content).trim_start_matches('\u{feff}'))
        });

        let modules = sections.iter_mut().flat_map(BTreeMap::values_mut).flatten();
        let mut values: Vec<_> = modules.flat_map(|module| module.options.values_mut()).collect();
        let expanded = values
            .iter_mut()
            .try_for_each(|value| expand(value, &system_properties).map(|text| **value = text));
        Some(Self { path: path.to_owned(), sections: expanded.and(sections) })
    }

    /// The login modules of the first of these sections that exists.
    ///
    /// # Errors
    /// The file cannot be read, or has none of these sections.
    pub fn section(&self, names: &[&str]) -> Result<&[LoginModule], JaasFileError> {
        let sections = self.sections.as_ref().map_err(|reason| self.error(reason.clone()))?;
        let modules = names.iter().find_map(|name| sections.get(*name)).map(Vec::as_slice);
        modules.ok_or_else(|| {
            self.error(format!("a required section is missing: add a section {}", names.join(" or ")))
        })
    }

    /// The login module for outgoing connections. As in Kafka, this is the first module with a username and
    /// password, regardless of its class.
    ///
    /// # Errors
    /// As [`Self::section`], or there is no such module.
    pub fn login(&self, names: &[&str]) -> Result<&LoginModule, JaasFileError> {
        let has_user = |module: &&LoginModule| {
            ["username", "password"].iter().all(|key| module.options.contains_key(*key))
        };
        let login_module = self.section(names)?.iter().find(has_user);
        login_module.ok_or_else(|| {
            self.error(format!(
                "the login has no credentials: add username and password to {}",
                names.join(" or ")
            ))
        })
    }

    /// The [warnings](LoginModule::warnings) of all sections.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, modules) in self.sections.iter().flatten() {
            let source = format!("section {name} of the JAAS file {}", self.path);
            warnings.extend(modules.iter().flat_map(|module| module.warnings(&source)));
        }
        warnings
    }

    fn error(&self, reason: String) -> JaasFileError {
        JaasFileError { path: self.path.clone(), reason }
    }
}

impl std::fmt::Debug for JaasFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("JaasFile").field(&self.path).finish()
    }
}

/// Replaces `${name}` with a system property and `${/}` with a slash. An unknown name is an error, because
/// the literal placeholder could otherwise be used as a password.
fn expand(mut value: &str, system_properties: &BTreeMap<&str, &str>) -> Result<String, String> {
    let mut expanded = String::new();
    while let Some((before, (name, after))) =
        value.split_once("${").and_then(|parts| Some((parts.0, parts.1.split_once('}')?)))
    {
        let property = if name == "/" { Some("/") } else { system_properties.get(name).copied() };
        let property = property.ok_or("a value refers to ${...}, which no -D option in KAFKA_OPTS sets")?;
        expanded.extend([before, property]);
        value = after;
    }
    Ok(expanded + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_refer_to_system_properties_and_the_file_separator() {
        let system = BTreeMap::from([("home", "/etc")]);
        assert_eq!(expand("${home}${/}pa$$w{0}rd", &system).unwrap(), "/etc/pa$$w{0}rd");
        assert!(expand("${other}", &system).is_err());
    }
}
