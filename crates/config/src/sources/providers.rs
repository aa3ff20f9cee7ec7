//! Config providers (KIP-297, KIP-421), which resolve the variables `${provider:path:key}` and
//! `${provider:key}` in values. `config.providers` lists the providers, `config.providers.NAME.class` selects
//! the type of each, and `config.providers.NAME.param.…` configures it. Three of Kafka's providers are
//! supported: environment variables, properties files and directories.
//!
//! As in Kafka, a variable that is not found is left unchanged, and an unreadable source is an error.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::{JavaRegex, value};

use crate::error::ConfigError;
use crate::settings::Settings;

const CLASS_PREFIX: &str = "org.apache.kafka.common.config.provider.";
const ALLOWED_PATHS: &str = "allowed.paths";

/// One of `config.providers`.
#[derive(Debug)]
enum Provider {
    /// `EnvVarConfigProvider`, limited to variables whose whole name matches the pattern.
    Environment(JavaRegex),
    /// `FileConfigProvider`: a key of a properties file.
    File(AllowedPaths),
    /// `DirectoryConfigProvider`: the content of a file in a directory.
    Directory(AllowedPaths),
    /// A file or directory provider whose files are on another host. It resolves nothing.
    Unavailable,
}

/// The canonical paths under which files may be read. `None` allows any path.
#[derive(Debug)]
struct AllowedPaths(Option<Vec<PathBuf>>);

/// The configured providers, by name.
#[derive(Debug, Default)]
pub(crate) struct Providers {
    by_name: Vec<(String, Provider)>,
}

/// A value with its variables replaced.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Resolved {
    pub(crate) text: String,
    /// The variables that their provider could not resolve. They are left unchanged in `text`.
    pub(crate) missing: Vec<String>,
}

impl Providers {
    /// Builds the providers and removes their properties from `settings`. With `validate_only`, the settings
    /// are for another host, whose files cannot be read here.
    ///
    /// # Errors
    /// A provider parameter is invalid.
    pub(crate) fn extract_from(
        settings: &mut Settings,
        warnings: &mut Vec<String>,
        validate_only: bool,
    ) -> Result<Self, ConfigError> {
        let mut by_name = Vec::new();
        for name in value::list(settings.text("config.providers").unwrap_or_default()) {
            let class = format!("config.providers.{name}.class");
            let Some(kind) = settings.text(&class).and_then(|text| text.strip_prefix(CLASS_PREFIX)) else {
                warnings.push(format!(
                    "config.providers: {name} has no effect, because {class} is not one of \
                     {CLASS_PREFIX}{{EnvVar,File,Directory}}ConfigProvider"
                ));
                continue;
            };

            let provider = match kind {
                "EnvVarConfigProvider" => allowed_names(settings, &name).map(Provider::Environment),
                "FileConfigProvider" | "DirectoryConfigProvider" if validate_only => {
                    settings.remove(&format!("config.providers.{name}.param.{ALLOWED_PATHS}"));
                    Ok(Provider::Unavailable)
                }
                "FileConfigProvider" => allowed_paths(settings, &name).map(Provider::File),
                "DirectoryConfigProvider" => allowed_paths(settings, &name).map(Provider::Directory),
                other => {
                    warnings.push(format!(
                        "config.providers: {name} has no effect, because {other} is not supported"
                    ));
                    continue;
                }
            }?;

            settings.remove(&class);
            by_name.push((name, provider));
        }
        Ok(Self { by_name })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Replaces the variables that are found. Variables within a replacement are not resolved.
    ///
    /// # Errors
    /// A file or directory that cannot be read.
    pub(crate) fn resolve(&self, text: &str, environment: &[(String, String)]) -> Result<Resolved, String> {
        let mut resolved = Resolved::default();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            resolved.text.push_str(before);
            let Some((variable, remainder)) = Variable::read(after) else {
                resolved.text.push_str("${");
                rest = after;
                continue;
            };

            let provider = self.by_name.iter().find(|(name, _)| name == variable.provider);
            match provider.map(|(_, provider)| provider.get(&variable, environment)).transpose()?.flatten() {
                Some(value) => resolved.text.push_str(&value),
                None => {
                    let text = variable.to_string();
                    resolved.text.push_str(&text);
                    resolved.missing.extend(provider.map(|_| text));
                }
            }
            rest = remainder;
        }

        resolved.text.push_str(rest);
        Ok(resolved)
    }
}

/// `${provider:path:key}`, or without a path.
struct Variable<'a> {
    text: &'a str,
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

impl<'a> Variable<'a> {
    /// Parses the text after `${`. Returns the variable and the remaining text.
    fn read(after: &'a str) -> Option<(Self, &'a str)> {
        let (text, remainder) = after.split_once('}')?;
        let (provider, rest) = text.split_once(':')?;
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        Some((Self { text, provider, path, key }, remainder))
    }
}

impl fmt::Display for Variable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "${{{}}}", self.text)
    }
}

impl Provider {
    fn get(
        &self,
        variable: &Variable<'_>,
        environment: &[(String, String)],
    ) -> Result<Option<String>, String> {
        match self {
            Self::Unavailable => Ok(None),
            Self::Environment(_) if !variable.path.is_empty() => Err(format!(
                "{variable} contains a path, which EnvVarConfigProvider does not accept: write it in the \
                 form ${{env:NAME}}"
            )),
            Self::Environment(allowed) => {
                // If a variable is defined twice, the last definition wins.
                let entries = environment.iter().rev().find(|(name, _)| name == variable.key);
                Ok(entries.filter(|(name, _)| allowed.is_match(name)).map(|(_, value)| value.clone()))
            }
            Self::File(allowed) => {
                let Some(path) = allowed.find(variable.path) else { return Ok(None) };
                let entries = ottla_properties::parse(&read(&path)?);
                let entries = entries.map_err(|error| format!("{}: {error}", path.display()))?;
                let last = entries.into_iter().rev().find(|property| property.key == variable.key);
                Ok(last.map(|property| property.value))
            }
            Self::Directory(allowed) => {
                let is_name = !variable.key.contains('/') && !matches!(variable.key, "" | "." | "..");
                let directory = allowed.find(variable.path).filter(|_| is_name);
                let file = directory.map(|path| path.join(variable.key)).filter(|file| file.is_file());
                let Some(file) = file else { return Ok(None) };
                let text = String::from_utf8(read(&file)?);
                text.map(Some).map_err(|_| format!("{} is not UTF-8 text", file.display()))
            }
        }
    }
}

impl AllowedPaths {
    /// The path, if it may be read.
    fn find(&self, path: &str) -> Option<PathBuf> {
        let path = Path::new(path);
        match &self.0 {
            _ if path.as_os_str().is_empty() => None,
            None => Some(path.to_owned()),
            Some(allowed) => {
                let canonical_path = path.canonicalize().ok()?;
                allowed.iter().any(|allowed| canonical_path.starts_with(allowed)).then_some(canonical_path)
            }
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("{} cannot be read: {error}", path.display()))
}

/// Removes a provider's parameter from `settings` and parses it.
fn parameter<T>(
    settings: &mut Settings,
    provider: &str,
    name: &str,
    read: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, ConfigError> {
    let key = format!("config.providers.{provider}.param.{name}");
    let Some(setting) = settings.remove(&key).filter(|setting| !setting.value.is_empty()) else {
        return Ok(None);
    };

    read(&setting.value).map(Some).map_err(|reason| ConfigError::Invalid {
        key,
        value: setting.value,
        reason,
        origin: setting.origin,
    })
}

fn allowed_names(settings: &mut Settings, provider: &str) -> Result<JavaRegex, ConfigError> {
    let configured = parameter(settings, provider, "allowlist.pattern", |pattern| {
        JavaRegex::new(pattern).map_err(|_| "must be a regular expression".to_owned())
    })?;
    Ok(configured.unwrap_or_else(|| JavaRegex::new(".*").expect("this is a regular expression")))
}

fn allowed_paths(settings: &mut Settings, provider: &str) -> Result<AllowedPaths, ConfigError> {
    let canonical = |path: &str| match Path::new(path) {
        path if !path.is_absolute() => Err(format!("{} is not an absolute path", path.display())),
        path => path.canonicalize().map_err(|error| format!("{}: {error}", path.display())),
    };
    let read = |paths: &str| value::list(paths).iter().map(|path| canonical(path)).collect();
    parameter(settings, provider, ALLOWED_PATHS, read).map(AllowedPaths)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Origin;

    fn providers(settings: &[(&str, &str)]) -> Result<(Providers, Vec<String>), String> {
        let mut node_settings = Settings::default();
        for (key, value) in settings {
            node_settings.set(key, value, Origin::Override);
        }
        let mut warnings = Vec::new();
        let providers = Providers::extract_from(&mut node_settings, &mut warnings, false)
            .map_err(|error| error.to_string())?;
        Ok((providers, warnings))
    }

    const ENVIRONMENT: [(&str, &str); 2] = [
        ("config.providers", "env"),
        ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
    ];

    #[test]
    fn replaces_resolvable_variables_and_keeps_the_rest() {
        let environment = [("A", "one"), ("B", "${env:A}"), ("A", "two")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (providers, _) = providers(&ENVIRONMENT).unwrap();
        for (text, expected, missing) in [
            ("", "", 0),
            ("x://[${env:A}]:1,y://${env:A}:2", "x://[two]:1,y://two:2", 0),
            ("${env:B}", "${env:A}", 0),
            ("${env:C} ${env:A}", "${env:C} two", 1),
            ("${file:A} ${A} ${env:A", "${file:A} ${A} ${env:A", 0),
            // Everything from `${` to the next `}` is one variable, here with an unknown provider.
            ("${${env:A}}", "${${env:A}}", 0),
            ("$ { ${", "$ { ${", 0),
            ("${env::A}", "two", 0),
        ] {
            let resolved = providers.resolve(text, &environment).unwrap();
            assert_eq!((resolved.text.as_str(), resolved.missing.len()), (expected, missing), "{text}");
        }

        assert!(providers.resolve("${env:/path:A}", &environment).unwrap_err().contains("contains a path"));
    }

    #[test]
    fn allowlist_pattern_limits_environment_variables() {
        let limited =
            [ENVIRONMENT[0], ENVIRONMENT[1], ("config.providers.env.param.allowlist.pattern", "A.*|B")];
        let environment = [("AB", "1"), ("B", "2"), ("BA", "3")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        let (providers, _) = providers(&limited).unwrap();
        let text = providers.resolve("${env:AB}${env:B}${env:BA}", &environment).unwrap().text;
        assert_eq!(text, "12${env:BA}");

        let wrong = [ENVIRONMENT[0], ENVIRONMENT[1], ("config.providers.env.param.allowlist.pattern", "(")];
        assert!(
            self::providers(&wrong).unwrap_err().contains("config.providers.env.param.allowlist.pattern")
        );
    }

    #[test]
    fn file_and_directory_providers_respect_allowed_paths() {
        let allowed_dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        for root in [&allowed_dir, &other] {
            std::fs::write(root.path().join("secrets.properties"), "user=me\nuser = you\nodd:key=3\n")
                .unwrap();
            std::fs::write(root.path().join("password"), "secret\n").unwrap();
        }
        std::os::unix::fs::symlink(other.path(), allowed_dir.path().join("away")).unwrap();

        let allowed = allowed_dir.path().display().to_string();
        let settings = [
            ("config.providers", "f, d"),
            ("config.providers.f.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
            ("config.providers.d.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
        ];
        let limit = ["f", "d"].map(|name| format!("config.providers.{name}.param.allowed.paths"));
        let limits = limit.iter().map(|key| (key.as_str(), allowed.as_str()));
        let limited: Vec<_> = settings.into_iter().chain(limits).collect();
        let resolve = |settings: &[(&str, &str)], text: &str| {
            let text = text.replace("OPEN", &allowed).replace("OTHER", &other.path().display().to_string());
            let (providers, warnings) = providers(settings).unwrap();
            assert_eq!(warnings, Vec::<String>::new());
            providers.resolve(&text, &[]).map(|resolved| resolved.text.replace(&allowed, "OPEN"))
        };

        for settings in [&settings[..], &limited] {
            let resolve_ok = |text| resolve(settings, text).unwrap();
            assert_eq!(resolve_ok("${f:OPEN/secrets.properties:user}!"), "you!");
            assert_eq!(resolve_ok("${f:OPEN/secrets.properties:none}"), "${f:OPEN/secrets.properties:none}");
            assert_eq!(resolve_ok("${d:OPEN:password}"), "secret\n");
            assert_eq!(
                resolve_ok("${d:OPEN:none} ${d:OPEN:away} ${d:OPEN:../x} ${f:user}").matches("${").count(),
                4
            );
        }

        let outside = "${d:OTHER:password}${f:OTHER/secrets.properties:user}${d:OPEN/away:password}";
        assert_eq!(resolve(&settings, outside).unwrap(), "secret\nyousecret\n");
        assert_eq!(resolve(&limited, outside).unwrap().matches("${").count(), 3);
        assert!(resolve(&settings, "${f:/nowhere:x}").unwrap_err().contains("/nowhere cannot be read"));

        for (paths, reason) in
            [("here", "here is not an absolute path"), ("/nowhere", "/nowhere: No such file")]
        {
            let wrong = [settings[0], settings[1], (limit[0].as_str(), paths)];
            assert!(providers(&wrong).unwrap_err().contains(reason));
        }
    }

    #[test]
    fn warns_about_unsupported_providers() {
        let (none, warnings) = providers(&[
            ("config.providers", "vault,secrets"),
            ("config.providers.vault.class", "com.example.VaultConfigProvider"),
        ])
        .unwrap();
        assert!(none.is_empty());
        assert!(warnings[0].contains("vault has no effect") && warnings[1].contains("secrets has no effect"));
    }
}
