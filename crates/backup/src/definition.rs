//! The cluster's *definition*: what a restore needs besides the restore points. Brokers store its parts
//! without reading them, except for [`crate::protections`].
//!
//! Each version of a part is an object whose name has the first point that it applies to. Release 0.3.0
//! ignores these objects, so brokers of both releases can continue one backup.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use ottla_log::TimestampMs;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::catalog::PointId;
use crate::codec::encode;
use crate::error::BackupError;
use crate::listing::parse_sequence;
use crate::repository::Repository;

const DIRECTORY: &str = "definitions/";
const MAX_DIGEST_BYTES: usize = 64;

/// A part of the definition. The parts of one update are written in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DefinitionPart {
    /// The brokers' [`AclMode`](crate::protections::AclMode). Its name is the digest, and there is no
    /// content.
    Authorizer,
    /// The [`Protections`](crate::protections::Protections) of the spec, in JSON.
    Protections,
    /// The Kubernetes Secrets, encrypted by the operator. It is empty if the cluster has no keys.
    Secrets,
    /// The other Kubernetes objects.
    Resources,
}

/// A version of a part, to be stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartContent {
    /// Up to 64 letters and digits, which change with the content.
    pub digest: String,
    content: Base64,
}

/// Bytes that are text in JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Base64(pub Vec<u8>);

/// The Kubernetes objects of one definition, as the operator has encoded them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StoredDefinition {
    /// When the resources were stored.
    pub time: TimestampMs,
    /// [`DefinitionPart::Resources`].
    pub resources: Base64,
    /// [`DefinitionPart::Secrets`], unless it is empty.
    pub secrets: Option<Base64>,
}

/// What `kubectl ottla restore cluster` reads from a backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DefinitionBundle {
    /// The cluster that wrote the backup.
    pub cluster_id: String,
    /// The time of the restore point.
    pub point: TimestampMs,
    /// The definition of that point, unless it is the newest.
    pub at_point: Option<StoredDefinition>,
    /// The last definition.
    pub newest: StoredDefinition,
    /// About the choice of the point.
    pub warnings: Vec<String>,
}

/// A stored version of a part.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartVersion {
    /// The first point that it applies to.
    pub sequence: u64,
    /// When it was written. This orders the versions for one point.
    pub time: TimestampMs,
    /// The part.
    pub part: DefinitionPart,
    /// As in [`PartContent`].
    pub digest: String,
}

/// The version of each part that applies to one point.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Definition(pub BTreeMap<DefinitionPart, PartVersion>);

/// All stored versions, oldest first.
#[derive(Debug, Default)]
pub struct DefinitionHistory(Vec<PartVersion>);

impl DefinitionPart {
    const ALL: [Self; 4] = [Self::Authorizer, Self::Protections, Self::Secrets, Self::Resources];

    /// Its name in keys and in the status.
    pub fn name(self) -> &'static str {
        match self {
            Self::Authorizer => "authorizer",
            Self::Protections => "protections",
            Self::Secrets => "secrets",
            Self::Resources => "resources",
        }
    }
}

impl PartContent {
    /// A version with these bytes.
    pub fn new(digest: String, content: Vec<u8>) -> Self {
        Self { digest, content: Base64(content) }
    }

    /// Checks that the digest can be part of a key.
    ///
    /// # Errors
    /// It cannot.
    pub fn check(&self) -> Result<(), BackupError> {
        if is_digest(&self.digest) {
            return Ok(());
        }
        Err(BackupError::Refused(format!(
            "a part of the definition needs a digest of 1 to {MAX_DIGEST_BYTES} letters and digits"
        )))
    }

    /// Its bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.content.0
    }
}

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(&self.0, &STANDARD))
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        STANDARD.decode(String::deserialize(deserializer)?).map(Self).map_err(serde::de::Error::custom)
    }
}

impl PartVersion {
    fn name(&self) -> String {
        format!("{:012}_{:013}_{}_{}", self.sequence, self.time.0, self.part.name(), self.digest)
    }

    fn parse(name: &str) -> Option<Self> {
        let [sequence, time, part, digest] = Vec::from_iter(name.split('_')).try_into().ok()?;
        Some(Self {
            sequence: parse_sequence(sequence)?,
            time: TimestampMs(time.parse().ok()?),
            part: DefinitionPart::ALL.into_iter().find(|known| known.name() == part)?,
            digest: is_digest(digest).then(|| digest.to_owned())?,
        })
    }
}

impl Definition {
    /// The digest of a part, if it exists.
    pub fn digest(&self, part: DefinitionPart) -> Option<&str> {
        self.0.get(&part).map(|version| version.digest.as_str())
    }

    /// The digests by the names of the parts.
    pub fn digests(&self) -> BTreeMap<String, String> {
        self.0.values().map(|version| (version.part.name().to_owned(), version.digest.clone())).collect()
    }
}

impl DefinitionHistory {
    /// The definition of a point.
    pub fn at(&self, point: PointId) -> Definition {
        self.up_to(point.sequence)
    }

    /// The last definition that was written, even if its point never was.
    pub fn newest(&self) -> Definition {
        self.up_to(u64::MAX)
    }

    /// The first definition with resources, which stands in for that of the points before it.
    pub fn first_with_resources(&self) -> Option<Definition> {
        let first = self.0.iter().find(|version| version.part == DefinitionPart::Resources)?;
        Some(self.up_to(first.sequence))
    }

    fn up_to(&self, sequence: u64) -> Definition {
        let earlier = self.0.iter().take_while(|version| version.sequence <= sequence);
        Definition(earlier.map(|version| (version.part, version.clone())).collect())
    }
}

impl Repository {
    /// Lists the versions of the definition.
    ///
    /// # Errors
    /// The store failed.
    pub async fn definitions(&self) -> Result<DefinitionHistory, BackupError> {
        self.definitions_up_to(u64::MAX).await
    }

    /// The content of a part. `None` if the definition lacks it.
    ///
    /// # Errors
    /// The store failed, or the object is damaged.
    pub async fn read_definition(
        &self,
        definition: &Definition,
        part: DefinitionPart,
    ) -> Result<Option<Vec<u8>>, BackupError> {
        match definition.0.get(&part) {
            Some(version) => self.read(&self.definition_key(version)).await.map(Some),
            None => Ok(None),
        }
    }

    /// The definitions for the restore of a point.
    ///
    /// # Errors
    /// The store failed, or the backup has no resources.
    pub async fn definition_bundle(&self, point: PointId) -> Result<DefinitionBundle, BackupError> {
        let history = self.definitions().await?;
        let newest = history.newest();
        let own = Some(history.at(point)).filter(|own| own.0.contains_key(&DefinitionPart::Resources));
        let at_point = match own.or_else(|| history.first_with_resources()) {
            Some(earlier) if earlier != newest => Some(self.stored_definition(&earlier).await?),
            _ => None,
        };

        Ok(DefinitionBundle {
            cluster_id: self.cluster_id.clone(),
            point: point.time,
            at_point,
            newest: self.stored_definition(&newest).await?,
            warnings: Vec::new(),
        })
    }

    async fn stored_definition(&self, definition: &Definition) -> Result<StoredDefinition, BackupError> {
        let version = definition.0.get(&DefinitionPart::Resources).ok_or_else(|| {
            BackupError::Refused(format!(
                "the backup of cluster {} has no Kubernetes resources, because it is from release 0.3.0, an \
                 import or a server. Restore it from an export, or with spec.restore",
                self.cluster_id
            ))
        })?;

        let secrets = self.read_definition(definition, DefinitionPart::Secrets).await?;
        Ok(StoredDefinition {
            time: version.time,
            resources: Base64(self.read(&self.definition_key(version)).await?),
            secrets: secrets.filter(|part| !part.is_empty()).map(Base64),
        })
    }

    /// Stores a part for the point `next`, unless `current` has it, and adds it to `current`.
    pub(crate) async fn write_definition(
        &self,
        current: &mut Definition,
        next: PointId,
        (part, content): (DefinitionPart, &PartContent),
    ) -> Result<(), BackupError> {
        if current.digest(part) == Some(&content.digest) {
            return Ok(());
        }

        content.check()?;
        let previous = current.0.get(&part).filter(|previous| previous.sequence >= next.sequence);
        let version = PartVersion {
            sequence: previous.map_or(next.sequence, |previous| previous.sequence),
            time: next
                .time
                .max(TimestampMs(previous.map_or(0, |previous| previous.time.0.saturating_add(1)))),
            part,
            digest: content.digest.clone(),
        };
        self.write(&self.definition_key(&version), encode(&content.content.0)).await?;
        current.0.insert(part, version);
        Ok(())
    }

    /// The keys of the versions that no point from `oldest` on needs.
    pub(crate) async fn expired_definitions(&self, oldest: PointId) -> Result<Vec<String>, BackupError> {
        let history = self.definitions_up_to(oldest.sequence).await?;
        let needed = history.at(oldest);
        let expired = history.0.iter().filter(|version| needed.0.get(&version.part) != Some(version));
        Ok(expired.map(|version| self.definition_key(version)).collect())
    }

    async fn definitions_up_to(&self, sequence: u64) -> Result<DefinitionHistory, BackupError> {
        let mut versions = Vec::new();
        let mut after = self.key(&format!("{DIRECTORY}0"));
        loop {
            let mut page = self.page(DIRECTORY, after, PartVersion::parse).await?;
            page.end_at(|version| version.sequence > sequence);

            let next = page.continues_after();
            versions.append(&mut page.items);
            let Some(last) = next else { return Ok(DefinitionHistory(versions)) };
            after = self.definition_key(&last);
        }
    }

    fn definition_key(&self, version: &PartVersion) -> String {
        self.key(&format!("{DIRECTORY}{}", version.name()))
    }
}

fn is_digest(text: &str) -> bool {
    (1..=MAX_DIGEST_BYTES).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}
