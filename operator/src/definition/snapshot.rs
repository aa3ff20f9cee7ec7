//! A cluster's definition at one time. Its Secrets are known by their versions, and read only to store them.

use super::{
    DefinitionError,
    read::{self, Objects},
};
use crate::{
    context::{Context, definition::DefinitionSource},
    triggers::ClusterKey,
};
use kube::api::ListParams;
use ottla_api::json::{name, secret_text};
use ottla_api::{export, names};
use ottla_backup::{
    definition::{DefinitionPart, PartContent},
    protections::Protections,
};
use ottla_client::admin::{REVOCATION_FILE, RevocationList, fingerprint};
use ottla_definition::{
    collect::Resources,
    encoding::{PublicKeys, SecretsWriter, pack},
    portable::to_portable,
    secrets::{SecretReferences, USER_OF},
};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

/// The digest of the empty part that a cluster without public keys has in place of its Secrets.
const NO_SECRETS: &str = "none";

/// The digest of each part, by its name.
pub type Digests = BTreeMap<String, String>;
type Parts = BTreeMap<DefinitionPart, PartContent>;

pub struct Snapshot {
    pub source: Arc<DefinitionSource>,
    protections: PartContent,
    resources: PartContent,
    secrets: SecretVersions,
}

struct SecretVersions {
    names: BTreeSet<String>,
    digest: String,
    missing: Option<String>,
}

impl Snapshot {
    pub async fn read(
        key: &ClusterKey,
        source: Arc<DefinitionSource>,
        context: &Context,
    ) -> Result<Self, DefinitionError> {
        let Resources { lines, secrets: references, .. } =
            read::resources(key, &source.cluster, context).await?;
        let json = lines.join("\n");
        drop(lines);
        let resources = PartContent::new(fingerprint(json.as_bytes()), pack(&json)?);
        drop(json);

        // Secrets come last, so that no resource lacks one that was created before it.
        let api = Objects::secrets(key, context.writer.client());
        let secrets = SecretVersions::read(&api, &key.name, references, &source.public_keys).await?;
        let protections = read_protections(&api, &key.name, &source).await?;
        Ok(Self { source, protections, resources, secrets })
    }

    pub fn missing_secret(&self) -> Option<DefinitionError> {
        self.secrets.missing.clone().map(DefinitionError::MissingSecret)
    }

    /// Whether the backup has all parts that may be stored.
    pub fn is_in(&self, stored: &Digests) -> bool {
        self.differences(stored).is_empty()
    }

    pub async fn parts_missing_from(
        &self,
        stored: &Digests,
        key: &ClusterKey,
        context: &Context,
    ) -> Result<Parts, DefinitionError> {
        let mut parts = Parts::new();
        for part in self.differences(stored) {
            let content = match part {
                DefinitionPart::Secrets => {
                    PartContent::new(self.secrets.digest.clone(), self.encrypt(key, context).await?)
                }
                DefinitionPart::Resources => self.resources.clone(),
                DefinitionPart::Protections | DefinitionPart::Authorizer => self.protections.clone(),
            };
            parts.insert(part, content);
        }
        Ok(parts)
    }

    /// While a Secret is missing, the last complete definition stays. The protections still follow the spec,
    /// so that a restore of that definition cannot open the cluster.
    fn differences(&self, stored: &Digests) -> Vec<DefinitionPart> {
        let mut wanted = vec![(DefinitionPart::Protections, &self.protections.digest)];
        if self.secrets.missing.is_none() {
            wanted.push((DefinitionPart::Secrets, &self.secrets.digest));
            wanted.push((DefinitionPart::Resources, &self.resources.digest));
        }
        wanted.retain(|(part, digest)| stored.get(part.name()) != Some(digest));
        wanted.into_iter().map(|(part, _)| part).collect()
    }

    async fn encrypt(&self, key: &ClusterKey, context: &Context) -> Result<Vec<u8>, DefinitionError> {
        let Some(keys) = PublicKeys::parse(&self.source.public_keys).map_err(io::Error::other)? else {
            return Ok(Vec::new());
        };
        let mut writer = SecretsWriter::new(&keys)?;
        let mut unread = self.secrets.names.clone();

        let api = Objects::secrets(key, context.writer.client());
        let of_users = ListParams::default().labels(&format!("{USER_OF}={}", key.name));
        api.for_each(of_users, |secret| {
            if unread.remove(name(secret)) {
                writer.add(&to_portable(secret))?;
            }
            Ok(())
        })
        .await?;

        for name in unread {
            let secret = api.get(&name).await?.ok_or(DefinitionError::MissingSecret(name))?;
            writer.add(&to_portable(&secret))?;
        }
        Ok(writer.finish()?)
    }
}

impl SecretVersions {
    async fn read(
        api: &Objects,
        cluster: &str,
        references: SecretReferences,
        keys: &[String],
    ) -> Result<Self, kube::Error> {
        let mut versions = BTreeMap::new();
        api.for_each_metadata(|secret| {
            let name = secret.name.unwrap_or_default();
            let is_of_user = secret.labels.unwrap_or_default().get(USER_OF).is_some_and(|it| it == cluster);
            if is_of_user || export::is_ca_or_truststore(cluster, &name) || references.all.contains(&name) {
                versions.insert(name, [secret.uid, secret.resource_version]);
            }
        })
        .await?;

        let mut required = export::ca_secrets(cluster).into_iter().chain(references.required);
        let missing = required.find(|name| !versions.contains_key(name));
        // The digest is not secret, so it must not depend on a password.
        let digest = fingerprint(json!([versions, keys]).to_string().as_bytes());
        let digest = if keys.is_empty() { NO_SECRETS.to_owned() } else { digest };
        Ok(Self { names: versions.into_keys().collect(), digest, missing })
    }
}

async fn read_protections(
    api: &Objects,
    cluster: &str,
    source: &DefinitionSource,
) -> Result<PartContent, DefinitionError> {
    let name = names::clients_ca_secret(cluster);
    let ca = api.get(&name).await?.ok_or(DefinitionError::MissingSecret(name))?;
    let list = RevocationList::parse(&secret_text(&ca, REVOCATION_FILE).unwrap_or_default()).0;
    let revoked = list.subjects.into_iter().filter(|(_, entry)| entry.issued_before > 0);
    let revocations =
        revoked.map(|(subject, entry)| (subject, (entry.issued_before, entry.expires))).collect();

    let json = json!(Protections { revocations, ..source.protections.clone() }).to_string();
    Ok(PartContent::new(fingerprint(json.as_bytes()), json.into_bytes()))
}

pub fn has_secrets(stored: &Digests) -> bool {
    stored.get(DefinitionPart::Secrets.name()).is_some_and(|digest| digest != NO_SECRETS)
}
