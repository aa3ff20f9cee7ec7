//! Reloads settings when their files change, such as the files of a mounted Secret.
//!
//! Files are compared by content, because Kubernetes updates a Secret by swapping a symlink, which a file
//! watch would miss. If the new files are invalid, the previous settings stay in effect.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::pki_types::UnixTime;
use tracing::{info, warn};

/// The settings for new connections. Empty until the files were valid once.
pub type InForce<S> = Arc<ArcSwapOption<S>>;

/// Files with keys, certificates or properties.
pub(super) trait Files: Send + 'static {
    /// What is in them.
    type Contents: PartialEq + Send;
    /// What it comes to.
    type Settings: Send + Sync;
    /// Why they have no effect.
    type Error: std::fmt::Display;

    /// What they are, for the log: "certificates of this node".
    fn title(&self) -> String;

    /// Reads them. Blocks.
    fn read(&self) -> Result<Self::Contents, Self::Error>;

    /// The settings that they come to now, in place of the `former` ones.
    fn settings(
        &self,
        contents: &Self::Contents,
        former: Option<&Self::Settings>,
        now: UnixTime,
    ) -> Result<Self::Settings, Self::Error>;
}

/// A [`Reloading`] of any files.
pub(super) trait Reload: Send {
    /// Puts the files into force if they are new and valid. Returns why they have no effect. Blocks.
    fn reload(&mut self) -> Option<String>;
}

/// Keeps the settings in force up to date with the files.
pub(super) struct Reloading<F: Files> {
    pub(super) files: F,
    in_force: InForce<F::Settings>,
    contents: Option<F::Contents>,
    /// Why the files had no effect when they were last read, and whether that was logged.
    failure: Option<(String, bool)>,
}

impl<F: Files> Reloading<F> {
    /// Nothing is in force yet.
    pub(super) fn new(files: F) -> (Self, InForce<F::Settings>) {
        let in_force: InForce<F::Settings> = Arc::default();
        (Self { files, in_force: Arc::clone(&in_force), contents: None, failure: None }, in_force)
    }

    /// What the files held when they last took effect.
    pub(super) fn contents(&self) -> Option<&F::Contents> {
        self.contents.as_ref()
    }

    /// Puts the files into force. Returns whether they were new. Blocks.
    ///
    /// # Errors
    /// They have no effect.
    pub(super) fn load(&mut self) -> Result<bool, F::Error> {
        let contents = self.files.read()?;
        if self.contents.as_ref() == Some(&contents) {
            return Ok(false);
        }
        let settings = self.files.settings(&contents, self.in_force.load().as_deref(), UnixTime::now())?;
        self.in_force.store(Some(Arc::new(settings)));
        self.contents = Some(contents);
        Ok(true)
    }

    /// Logs a failure only when it occurs twice in a row: the first reading may have met the files while they
    /// were being replaced.
    fn note_failure(&mut self, why: String) {
        let before = self.failure.take().filter(|(before, _)| *before == why);
        if let Some((_, false)) = before {
            let remains = if self.contents.is_some() {
                "the previous version stays in effect"
            } else {
                "no version is in effect yet"
            };
            warn!(%why, "failed to load the {}; {remains}. Correct the files or settings; they are reloaded \
                automatically", self.files.title());
        }
        self.failure = Some((why, before.is_some()));
    }
}

impl<F: Files> Reload for Reloading<F> {
    fn reload(&mut self) -> Option<String> {
        match self.load() {
            Ok(is_new) => {
                if is_new {
                    info!("loaded the {}", self.files.title());
                }
                self.failure = None;
            }
            Err(error) => self.note_failure(error.to_string()),
        }
        self.failure.as_ref().map(|(why, _)| format!("{}: {why}", self.files.title()))
    }
}
