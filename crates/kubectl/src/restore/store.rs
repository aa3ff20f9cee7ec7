//! The store that `kubectl ottla restore cluster --store` names. Unlike the definition, it is the user's own.

use std::path::Path;

use anyhow::{Context as _, bail};
use ottla_api::json::{kind, name, text};
use ottla_definition::portable::to_portable;
use serde_json::Value;

use super::file;
use crate::kubectl::Kubectl;
use crate::object::{SECRET, STORE, kind_and_name};

pub struct StoreSettings {
    /// The `KafkaObjectStore`.
    pub resource: Value,
    /// The Secrets in its file.
    secrets: Vec<Value>,
    /// The namespace that its file names.
    pub namespace: Option<String>,
}

impl StoreSettings {
    /// `argument` is a file, or the name of a `KafkaObjectStore` in the namespace.
    pub fn read(kubectl: &Kubectl, argument: &str) -> anyhow::Result<Self> {
        if Path::new(argument).exists() && !Path::new(argument).is_dir() {
            let bytes = std::fs::read(argument).with_context(|| format!("failed to read {argument}"))?;
            let objects =
                file::decode(argument, bytes).with_context(|| format!("failed to read {argument}"))?;
            return Self::from_objects(argument, &objects);
        }

        let missing = || format!("--store: {argument} is neither a file nor a {STORE} in the namespace");
        let resource =
            kubectl.get(&format!("kafkaobjectstores.ottla.dev/{argument}")).with_context(missing)?;
        Ok(Self {
            resource: to_portable(&resource.with_context(missing)?),
            secrets: Vec::new(),
            namespace: None,
        })
    }

    fn from_objects(file_name: &str, objects: &[Value]) -> anyhow::Result<Self> {
        let stores = Vec::from_iter(objects.iter().filter(|object| kind(object) == STORE));
        let [store] = stores[..] else {
            bail!("{file_name} has {} {STORE}s; pass a file with one, and with its Secrets", stores.len());
        };

        let mut references = ottla_definition::secrets::SecretReferences::default();
        references.add(store);
        let mut secrets = Vec::new();
        for secret in objects.iter().filter(|it| kind(it) == SECRET && references.all.contains(name(it))) {
            let mut secret = to_portable(secret);
            file::normalize_data(&mut secret).map_err(anyhow::Error::msg)?;
            secrets.push(secret);
        }

        let namespace = Some(text(store, "/metadata/namespace").to_owned()).filter(|name| !name.is_empty());
        Ok(Self { resource: to_portable(store), secrets, namespace })
    }

    /// A Secret that the store refers to, from its file or else from the namespace.
    pub fn secret(&self, kubectl: &Kubectl, reference: &str) -> anyhow::Result<Value> {
        if let Some(secret) = self.secrets.iter().find(|secret| name(secret) == reference) {
            return Ok(secret.clone());
        }
        kubectl.get(&format!("secret/{reference}"))?.with_context(|| {
            format!(
                "{} needs Secret {reference}; add it to the file, or create it",
                kind_and_name(&self.resource)
            )
        })
    }

    /// Puts the store and its Secrets first among `items`, in place of those with their names.
    pub fn add_to(&self, items: &mut Vec<Value>) {
        let own = Vec::from_iter(self.secrets.iter().chain([&self.resource]).cloned());
        let titles = Vec::from_iter(own.iter().map(kind_and_name));
        items.retain(|item| !titles.contains(&kind_and_name(item)));
        items.splice(..0, own);
    }
}
