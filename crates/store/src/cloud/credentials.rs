//! Supplies credentials to `object_store`. Files are read for every attempt, so a rotation applies at once.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::CredentialProvider;

use super::classify;
use super::last_token::bridge_outages;
use crate::config::Secret;
use crate::error::{denied, unavailable};
use crate::limits::blocking;
use crate::{StoreConfigError, StoreError};

const MAX_FILE_BYTES: u64 = 4 << 20;
/// `object_store` stops using a token this long before it expires.
const LIBRARY_REFRESH_MARGIN: Duration = Duration::from_secs(300);

pub(super) type Provider<C> = Arc<dyn CredentialProvider<Credential = C>>;

/// Creates a provider that calls `load` with `state` for every attempt.
pub(super) fn provider<S, C, F>(state: S, load: fn(Arc<S>) -> F) -> Provider<C>
where
    S: Send + Sync + 'static,
    F: Future<Output = Result<Arc<C>, StoreError>> + Send + 'static,
{
    Arc::new(Loader { state: Arc::new(state), load })
}

/// Wraps a token provider of the library, so that its failures are not mistaken for those of the store.
pub(super) fn delegate<C: Send + Sync + 'static>(inner: &Provider<C>) -> Provider<C> {
    let inner = Arc::clone(inner);
    let load = move || {
        let inner = Arc::clone(&inner);
        async move { inner.get_credential().await.map_err(classify::object_store_error) }
    };
    bridge_outages(LIBRARY_REFRESH_MARGIN, load)
}

/// A provider that always fails, for a workload identity that the platform did not inject. It lets the broker
/// start and serve local records.
pub(super) fn missing<C: Send + Sync + 'static>(cause: &StoreConfigError) -> Provider<C> {
    provider(denied(cause.without_prefix()), |error| std::future::ready(Err(StoreError::clone(&error))))
}

struct Loader<S, F> {
    state: Arc<S>,
    load: fn(Arc<S>) -> F,
}

impl<S, F> fmt::Debug for Loader<S, F> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("[hidden]")
    }
}

#[async_trait]
impl<S, C, F> CredentialProvider for Loader<S, F>
where
    S: Send + Sync,
    F: Future<Output = Result<Arc<C>, StoreError>> + Send,
{
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        (self.load)(Arc::clone(&self.state)).await.map_err(|error| {
            let message = format!("failed to get credentials: {error}");
            let error = if classify::is_outage(&error) { unavailable(message) } else { denied(message) };
            object_store::Error::Generic { store: "credentials", source: Box::new(error) }
        })
    }
}

pub(super) async fn read(secret: &Secret) -> Result<String, StoreError> {
    let path = match secret {
        Secret::Inline(value) => return Ok(value.clone()),
        Secret::File(path) => path.clone(),
    };
    blocking(move || match read_text(&path) {
        Ok(text) if text.is_empty() => Err(denied(format!("{} is empty", path.display()))),
        // The value may be the secret itself, in the wrong property.
        Err(error)
            if !path.parent().is_some_and(|directory| directory.parent().is_some() && directory.is_dir()) =>
        {
            Err(denied(format!("cannot read a credentials file: {error}; check the paths in the properties")))
        }
        outcome => outcome.map_err(|error| denied(format!("{}: {error}", path.display()))),
    })
    .await
}

/// Reads a file without its byte order mark and surrounding whitespace.
pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let text = io::read_to_string(File::open(path)?.take(MAX_FILE_BYTES))?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

/// Rejects a value that cannot be sent in a header.
pub(super) fn single_line(name: &str, value: String) -> Result<String, StoreError> {
    if value.contains(char::is_control) {
        return Err(denied(format!("the {name} contains a line break or another control character")));
    }
    Ok(value)
}
