//! The node's current authentication and authorization settings, updated at run time
//! (`docs/dev/decisions/0020`).
//!
//! The configuration is rebuilt when the security file (`ottla.security.config.path`) or this broker's
//! dynamic configs change. The listener policies, the inter-node connection settings and the authorizer are
//! derived from the configuration. An invalid update is ignored.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use ottla_client::admin::{AccessReport, RevocationList, fingerprint};
use ottla_common::clock;
use ottla_config::{Config, ConfigError, ConfigErrors, ListenerName};
use ottla_wire::Str;
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use tokio::sync::watch;

use super::links::WatchedFiles;
use super::policy::ListenerFiles;
use super::reload::{Reload as _, Reloadable, Reloader, SettingsFiles};
use super::revocation::{RevocationError, RevocationSource};
use super::tls::TlsError;
use super::{Authorizer, InterNodeSettings, ListenerPolicy, Tokens, ViolationLog};

/// The dynamic configs of one broker.
type DynamicConfigs = Arc<BTreeMap<Str, Str>>;

/// The security settings are invalid.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// Invalid properties.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// Invalid keys or certificates for a listener.
    #[error("listener {0}: {1}")]
    Listener(ListenerName, TlsError),
    /// Invalid keys or certificates for inter-node connections.
    #[error("invalid TLS settings for connections to other nodes: {0}")]
    Links(TlsError),
    /// An invalid certificate revocation list.
    #[error(transparent)]
    Revocations(#[from] RevocationError),
}

/// A node's reloadable security state: listener policies, inter-node credentials and the authorizer.
pub struct SecurityState {
    /// Security settings for inter-node connections.
    pub inter_node: InterNodeSettings,
    /// Records the clients and requests that only permissive mode has allowed.
    pub violations: Arc<ViolationLog>,
    /// Delegation token support. `None` if tokens are disabled.
    pub tokens: Option<Arc<Tokens>>,
    config: ArcSwap<Config>,
    policies: BTreeMap<ListenerName, Reloadable<ListenerPolicy>>,
    authorizer: ArcSwapOption<Authorizer>,
    /// Locked while files are read.
    sources: Mutex<Sources>,
    /// The result of the last reload.
    last_reload: Mutex<AccessReport>,
}

struct Sources {
    file: Reloader<SecurityFile>,
    config: Reloadable<Config>,
    revocations: RevocationSource,
    other_files: WatchedFiles,
}

impl SecurityState {
    /// Loads the files that the configuration refers to. Blocks on I/O.
    ///
    /// # Errors
    /// A file is unreadable or invalid.
    pub fn load(config: &Config) -> Result<Self, AccessError> {
        let base = Arc::new(config.clone());
        let (mut file, current) =
            Reloader::new(SecurityFile { base: Arc::clone(&base), dynamic: DynamicConfigs::default() });
        file.load()?;

        let revocations = RevocationSource::load(config.security_file.as_deref())?;
        let mut other_files = WatchedFiles::new();
        let inter_node =
            InterNodeSettings::load(config, &current, &mut other_files).map_err(AccessError::Links)?;

        let mut policies = BTreeMap::new();
        for name in config.listeners.iter().map(|listener| &listener.name) {
            let is_inter_node =
                *name == config.inter_broker_listener_name || config.controller_listener_names.contains(name);
            let node_tls = inter_node.certificate().filter(|_| is_inter_node).cloned();
            let (mut files, policy) = Reloader::new(ListenerFiles {
                listener: name.clone(),
                config: Arc::clone(&current),
                node_tls,
                revocations: revocations.subscribe(),
            });
            files.load().map_err(|error| AccessError::Listener(name.clone(), error))?;
            other_files.push(Box::new(files));
            policies.insert(name.clone(), policy);
        }

        let access = Self {
            inter_node,
            violations: Arc::new(ViolationLog::new(clock::monotonic())),
            tokens: config.sasl.tokens.clone().map(Tokens::new).map(Arc::new),
            config: ArcSwap::new(base),
            policies,
            authorizer: ArcSwapOption::empty(),
            sources: Mutex::new(Sources { file, config: current, revocations, other_files }),
            last_reload: Mutex::default(),
        };
        access.reload();
        Ok(access)
    }

    /// Whether there are any files to reload.
    pub fn has_files(&self) -> bool {
        let config = self.config.load();
        let has_tls = !config.tls.is_empty() || config.controller_security.tls.is_some();
        has_tls || config.security_file.is_some() || self.inter_node.certificate().is_some()
    }

    /// Applies this broker's dynamic configs. Blocks on I/O.
    pub fn configure(&self, dynamic: DynamicConfigs) {
        self.sources.lock().file.files.dynamic = dynamic;
        self.reload();
    }

    /// Rereads all files and applies any changes. Blocks on I/O.
    pub fn reload(&self) {
        let mut sources = self.sources.lock();
        // Read the security file first, so that the other files of the same Secret are at least as new.
        let mut problems = Vec::from_iter(sources.file.reload());
        problems.extend(sources.revocations.reload());
        problems.extend(sources.other_files.iter_mut().filter_map(|files| files.reload()));

        if let Some(config) =
            sources.config.load_full().filter(|latest| !Arc::ptr_eq(latest, &self.config.load()))
        {
            self.inter_node.allow_plain_text(config.allows_plaintext_from_nodes);
            let authorizer = config
                .authorizer
                .as_ref()
                .map(|settings| Arc::new(Authorizer::from_config(settings, &self.violations)));
            self.authorizer.store(authorizer);
            self.config.store(config);
        }

        let mut last_reload = self.last_reload.lock();
        if problems.is_empty() {
            last_reload.applied_config_hash =
                sources.file.contents().and_then(|(text, _)| text.as_deref()).map(fingerprint);
        }
        last_reload.revocations = sources.revocations.fingerprint();
        last_reload.problems = problems;
    }

    /// Validates dynamic configs without applying them. Blocks on I/O.
    ///
    /// # Errors
    /// The configs are invalid, or clients might no longer accept a listener's certificate.
    pub fn check(&self, dynamic: &BTreeMap<Str, Str>) -> Result<(), AccessError> {
        let config = Arc::new(self.config().with_security(b"", dynamic)?);
        let candidate = Arc::new(ArcSwapOption::new(Some(Arc::clone(&config))));

        for (name, tls) in &config.tls {
            let files = ListenerFiles {
                listener: name.clone(),
                config: Arc::clone(&candidate),
                node_tls: None,
                revocations: watch::channel(Arc::default()).1,
            };

            let previous = self.policy(name).load_full();
            let result = files.read().and_then(|contents| {
                let policy = files.settings(&contents, previous.as_deref(), UnixTime::now())?;
                let leaves = policy.leaf().zip(previous.as_deref().and_then(ListenerPolicy::leaf));
                leaves.map_or(Ok(()), |(new, old)| new.check_can_replace(old, tls))
            });
            result.map_err(|error| AccessError::Listener(name.clone(), error))?;
        }
        Ok(())
    }

    /// The node's configuration, with the current security properties.
    pub fn config(&self) -> Arc<Config> {
        self.config.load_full()
    }

    /// A listener's authentication policy. An unknown listener has no policy, and accepts no clients.
    pub fn policy(&self, listener: &ListenerName) -> Reloadable<ListenerPolicy> {
        self.policies.get(listener).cloned().unwrap_or_default()
    }

    /// The current authorizer. Without one, every operation is allowed.
    #[inline]
    pub fn authorizer(&self) -> Guard<Option<Arc<Authorizer>>> {
        self.authorizer.load()
    }

    /// The revoked certificates. It waits for a reload in progress.
    pub fn revocations(&self) -> Arc<RevocationList> {
        Arc::clone(&self.sources.lock().revocations.subscribe().borrow())
    }

    /// Reports the settings in effect and the violations seen in permissive mode.
    pub fn report(&self) -> AccessReport {
        let AccessReport { applied_config_hash, revocations, problems, .. } = self.last_reload.lock().clone();
        AccessReport {
            applied_config_hash,
            revocations,
            problems,
            ..self.violations.report(clock::monotonic())
        }
    }
}

impl std::fmt::Debug for SecurityState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Access").field("policies", &self.policies).finish_non_exhaustive()
    }
}

/// The file at `ottla.security.config.path`. It overrides the static config, and dynamic configs override it.
struct SecurityFile {
    base: Arc<Config>,
    dynamic: DynamicConfigs,
}

impl SettingsFiles for SecurityFile {
    type Contents = (Option<Vec<u8>>, DynamicConfigs);
    type Settings = Config;
    type Error = ConfigErrors;

    fn title(&self) -> String {
        "security properties".to_owned()
    }

    fn read(&self) -> Result<Self::Contents, ConfigErrors> {
        let text = self.base.security_file.as_ref().map(|path| {
            let read_error = |reason: String| ConfigError::Read { path: path.as_path().into(), reason };
            let text = std::fs::read(path).map_err(|error| read_error(error.to_string()))?;
            // Editors truncate a file before they write it. That must not disable security.
            if text.is_empty() {
                Err(read_error("the file is empty: add a property or a comment".to_owned()))
            } else {
                Ok(text)
            }
        });
        Ok((text.transpose()?, Arc::clone(&self.dynamic)))
    }

    fn settings(
        &self,
        (text, dynamic): &Self::Contents,
        _: Option<&Config>,
        _: UnixTime,
    ) -> Result<Config, ConfigErrors> {
        self.base.with_security(text.as_deref().unwrap_or_default(), &**dynamic)
    }
}
