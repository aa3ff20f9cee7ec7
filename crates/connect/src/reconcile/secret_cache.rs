//! Keeps the summaries of the workers' Secrets current.

use crate::{
    host::Host,
    kubernetes::{Kind, KubeError, Kubernetes},
    redaction::{Redactor, SecretPattern},
    secrets::{self, MAX_PATTERNS, SecretSummaries, SecretSummary},
    workers::spec::is_object_name,
};
use std::collections::BTreeSet;

#[derive(Default)]
pub struct SecretCache {
    pub summaries: SecretSummaries,
    /// Includes replaced values, because a failure's stack trace outlives them.
    patterns: BTreeSet<SecretPattern>,
    /// Whether replaced values are among the patterns.
    has_old_patterns: bool,
}

impl SecretCache {
    /// Reads the Secrets that may have changed, and forgets all others.
    pub async fn refresh(
        &mut self,
        names: &BTreeSet<String>,
        namespace: &str,
        kube: &Kubernetes,
        host: &dyn Host,
    ) -> Result<(), KubeError> {
        if self.patterns.len() > MAX_PATTERNS && self.has_old_patterns {
            *self = Self::default();
        }
        let before = self.summaries.len();
        self.summaries.retain(|name, _| names.contains(name));
        self.has_old_patterns |= self.summaries.len() < before;

        for name in names.iter().filter(|name| is_object_name(name)) {
            let known = self.summaries.get(name);
            if known.is_some_and(|summary| host.is_secret_at(namespace, name, &summary.resource_version)) {
                continue;
            }

            let secret = kube.get(Kind::Secret, name).await?;
            let summary = secret.as_ref().map(SecretSummary::of);
            let digest = summary.as_ref().map(|summary| &summary.digest);
            self.has_old_patterns |= known.is_some_and(|known| Some(&known.digest) != digest);
            if self.patterns.len() <= MAX_PATTERNS {
                self.patterns.extend(secret.iter().flat_map(secrets::patterns));
            }

            self.summaries.remove(name);
            self.summaries.extend(summary.map(|summary| (name.clone(), summary)));
        }
        Ok(())
    }

    /// `are_known` tells whether the workers have no other confidential values than those of these Secrets.
    pub fn redactor(&self, are_known: bool) -> Redactor<'_> {
        Redactor {
            patterns: Some(&self.patterns).filter(|patterns| are_known && patterns.len() <= MAX_PATTERNS),
        }
    }
}
