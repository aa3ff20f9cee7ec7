//! Reads and merges the sources of a node's settings: file, then environment, then `--override`. The last
//! one wins.

pub(crate) mod environment;
pub(crate) mod escapes;
pub(crate) mod providers;
pub(crate) mod rack_file;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::environment::EnvironmentSetting;
use self::providers::Providers;
use crate::error::{ConfigError, ConfigErrors, Origin};
use crate::security::key_checks;
use crate::storage::remote_storage;
use crate::syntax::jaas;
use crate::{JaasFile, Settings};

/// Where a node's configuration comes from.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// `server.properties`.
    pub file: Option<PathBuf>,
    /// The content of a `server.properties` to validate before it is deployed to a node.
    pub text: Option<String>,
    /// `--override key=value`.
    pub overrides: Vec<(String, String)>,
    /// The whole process environment.
    pub environment: Vec<(String, String)>,
    /// The local host name, advertised for listeners without a host.
    pub host_name: String,
}

impl Sources {
    /// Whether a file is only being validated for another node. Warnings then become errors, and config
    /// providers do not read local files.
    pub(super) fn is_validate_only(&self) -> bool {
        self.text.is_some()
    }
}

impl Settings {
    /// Reads and merges all sources, without validating them.
    ///
    /// # Errors
    /// A file that cannot be read or is malformed.
    pub fn from_sources(sources: &Sources, warnings: &mut Vec<String>) -> Result<Settings, ConfigErrors> {
        let mut settings = Settings::default();
        if let Some(path) = &sources.file {
            settings.add_file(path)?;
        }
        if let Some(text) = &sources.text {
            settings.add_text(Path::new("server.properties"), text.as_bytes())?;
        }

        // The plugin prefixes decide which variables are settings, and any source can set them.
        let mut prefixes = settings.clone();
        prefixes.add_environment_and_overrides(sources, &settings, &mut Vec::new());
        settings.add_environment_and_overrides(sources, &prefixes, warnings);

        settings.resolve(sources, warnings)?;
        key_checks::resolve_listener_names(&mut settings);
        let jvm_options = environment::variable(&sources.environment, "KAFKA_OPTS");
        settings.jaas_file = jvm_options.and_then(JaasFile::from_jvm_options).map(Arc::new);

        warnings
            .extend(settings.iter().flat_map(|(key, setting)| jaas::property_warnings(key, &setting.value)));
        warnings.extend(settings.jaas_file.iter().flat_map(|file| file.warnings()));
        Ok(settings)
    }

    fn add_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let read_error =
            |error: std::io::Error| ConfigError::Read { path: path.into(), reason: error.to_string() };
        let text = std::fs::read(path).map_err(read_error)?;
        self.add_text(path, &text)
    }

    pub(super) fn add_text(&mut self, path: &Path, text: &[u8]) -> Result<(), ConfigError> {
        let shared_path: Arc<Path> = path.into();
        let entries = ottla_properties::parse(text)
            .map_err(|error| ConfigError::Properties { path: path.into(), error })?;

        for property in entries {
            self.set(&property.key, &property.value, Origin::File(Arc::clone(&shared_path), property.line));
        }
        Ok(())
    }

    fn add_environment_and_overrides(
        &mut self,
        sources: &Sources,
        prefixes: &Self,
        warnings: &mut Vec<String>,
    ) {
        for (variable, value) in &sources.environment {
            match environment::setting(variable, value, prefixes) {
                EnvironmentSetting::Key(key) => {
                    let (value, is_ambiguous) = escapes::read(&key, value);
                    warnings.extend(is_ambiguous.then(|| format!(
                        "environment variable {variable} keeps a backslash that Apache Kafka's image would remove: if the value was written for that image, unescape it"
                    )));
                    self.set(&key, &value, Origin::Environment(variable.clone()));
                }
                EnvironmentSetting::Unknown(key) => warnings
                    .push(format!("environment variable {variable} is ignored: unknown property {key}")),
                EnvironmentSetting::Unrelated => {}
            }
        }

        for (key, value) in &sources.overrides {
            self.set(key, value, Origin::Override);
        }
    }

    /// Resolves `${…}` placeholders with the providers in `config.providers`.
    fn resolve(&mut self, sources: &Sources, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
        let providers = Providers::extract_from(self, warnings, sources.is_validate_only())?;
        if providers.is_empty() {
            return Ok(());
        }

        let mut unresolved = Vec::new();
        let original = self.clone();
        for (key, setting) in self.iter_mut().filter(|(_, setting)| setting.value.contains("${")) {
            let is_secret = remote_storage::is_plugin_key(&original, key);
            let resolved = providers.resolve(&setting.value, &sources.environment);
            let resolved = resolved.map_err(|reason| ConfigError::Invalid {
                key: key.clone(),
                value: if is_secret { "[hidden]".into() } else { setting.value.clone() },
                reason,
                origin: setting.origin.clone(),
            })?;

            let warning = |placeholder: &String| {
                format!(
                    "{}{key}: {placeholder} was not found, so the placeholder is left unchanged; check that the \
                     variable, file or key exists and that the config provider allows it",
                    setting.origin
                )
            };
            warnings.extend(resolved.missing.iter().map(warning));
            if !resolved.missing.is_empty() {
                unresolved.push(key.clone());
            }
            resolved.text.trim().clone_into(&mut setting.value);
        }

        // Values that only the node can resolve cannot be checked before it runs.
        if sources.is_validate_only() {
            for key in unresolved.iter() {
                drop(self.remove(key));
            }
        }
        Ok(())
    }
}
