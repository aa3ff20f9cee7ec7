//! Accepts only keys that every backend stores byte for byte, and that stay below a root directory.

use object_store::path::Path;

use crate::StoreError;
use crate::error::unavailable;

/// The directory backend keeps unfinished files in subdirectories with this name.
pub(crate) const STAGING: &str = ".ottla-staging";

pub(crate) const RULE: &str = "must not start with a slash, or contain a backslash, a control character, \
    or a path segment that is empty, \".\", \"..\" or \".ottla-staging\"";

pub(crate) fn parse(key: &str) -> Result<Path, StoreError> {
    // `Path::from` would percent-encode, `Path::parse` strips outer slashes, and Azure replaces backslashes.
    let storable = !key.contains('\\') && key.split('/').all(|part| !part.is_empty() && part != STAGING);
    Path::parse(key).ok().filter(|_| storable).ok_or_else(|| unavailable(format!("the key {RULE}")))
}

/// Checks that a name appended to `prefix` gives a valid key.
pub(crate) fn check_prefix(prefix: &str) -> Result<(), StoreError> {
    parse(&format!("{prefix}x")).map(drop)
}
