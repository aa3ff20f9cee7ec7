//! Reloads settings when their files change, such as the files of a mounted Secret.
//!
//! Files are compared by content, because Kubernetes updates a Secret by swapping a symlink, which a file
//! watch would miss. If the new files are invalid, the previous settings stay in effect.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::pki_types::UnixTime;
use tracing::{info, warn};

/// The current settings for new connections. Empty until the first successful load.
pub type Reloadable<S> = Arc<ArcSwapOption<S>>;

/// Files with keys, certificates or properties.
pub(super) trait SettingsFiles: Send + 'static {
    /// The raw contents, which are compared to detect changes.
    type Contents: PartialEq + Send;
    /// The settings built from the contents.
    type Settings: Send + Sync;
    type Error: std::fmt::Display;

    /// A description for log messages, such as "certificates of this node".
    fn title(&self) -> String;

    /// Reads the files. Blocks on I/O.
    fn read(&self) -> Result<Self::Contents, Self::Error>;

    /// Builds the settings that will replace `previous`.
    fn settings(
        &self,
        contents: &Self::Contents,
        previous: Option<&Self::Settings>,
        now: UnixTime,
    ) -> Result<Self::Settings, Self::Error>;
}

/// A type-erased [`Reloader`].
pub(super) trait Reload: Send {
    /// Applies the files if they have changed and are valid. Returns the error message, if any. Blocks on
    /// I/O.
    fn reload(&mut self) -> Option<String>;
}

/// Keeps the current settings in sync with their files.
pub(super) struct Reloader<F: SettingsFiles> {
    pub(super) files: F,
    current: Reloadable<F::Settings>,
    contents: Option<F::Contents>,
    /// The error of the last reload, and whether it has been logged.
    failure: Option<(String, bool)>,
}

impl<F: SettingsFiles> Reloader<F> {
    /// The returned settings stay empty until the first load.
    pub(super) fn new(files: F) -> (Self, Reloadable<F::Settings>) {
        let current: Reloadable<F::Settings> = Arc::default();
        (Self { files, current: Arc::clone(&current), contents: None, failure: None }, current)
    }

    /// The contents from the last successful load.
    pub(super) fn contents(&self) -> Option<&F::Contents> {
        self.contents.as_ref()
    }

    /// Reads and applies the files. Returns whether they had changed. Blocks on I/O.
    ///
    /// # Errors
    /// The files are unreadable or invalid. The previous settings stay in effect.
    pub(super) fn load(&mut self) -> Result<bool, F::Error> {
        let contents = self.files.read()?;
        if self.contents.as_ref() == Some(&contents) {
            return Ok(false);
        }

        let settings = self.files.settings(&contents, self.current.load().as_deref(), UnixTime::now())?;
        self.current.store(Some(Arc::new(settings)));
        self.contents = Some(contents);
        Ok(true)
    }

    /// Logs a failure only when it occurs twice in a row, because the first read may have raced with an
    /// update.
    fn record_failure(&mut self, why: String) {
        let before = self.failure.take().filter(|(previous_failure, _)| *previous_failure == why);
        if let Some((_, false)) = before {
            let consequence = if self.contents.is_some() {
                "the previous version stays in effect"
            } else {
                "no version is in effect yet"
            };
            warn!(%why, "failed to load the {}; {consequence}. Correct the files or settings; they are reloaded \
                automatically", self.files.title());
        }

        self.failure = Some((why, before.is_some()));
    }
}

impl<F: SettingsFiles> Reload for Reloader<F> {
    fn reload(&mut self) -> Option<String> {
        match self.load() {
            Ok(is_new) => {
                if is_new {
                    info!("loaded the {}", self.files.title());
                }
                self.failure = None;
            }
            Err(error) => self.record_failure(error.to_string()),
        }

        self.failure.as_ref().map(|(why, _)| format!("{}: {why}", self.files.title()))
    }
}
