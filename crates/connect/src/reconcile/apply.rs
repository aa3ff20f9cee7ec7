//! Writes the objects of a `KafkaConnect`, but only those that differ, and never a foreign one.

use super::{Blocker, ConnectLoop};
use crate::{
    json,
    kubernetes::Kind,
    workers::objects::{DESIRED_DIGEST, belongs_to},
};
use ottla_api::conditions::Outcome;
use ottla_api::reasons::connect::{NAME_TAKEN, WORKERS_STARTING};
use serde_json::{Value, json};

impl ConnectLoop {
    pub(super) async fn apply(&mut self, kind: Kind, mut desired: Value) -> Result<(), Blocker> {
        let name = json::name(&desired).to_owned();
        let subject = format!("{} {name}", kind.resource().kind);
        let digest = json::digest(&desired);
        json::set(&mut desired, &["metadata", "annotations", DESIRED_DIGEST], digest.clone().into());

        let was_known = self.observed.get(kind, &name).is_some();
        if !was_known {
            self.observed.read(&self.kube, kind, &name).await?;
        }

        if let Some(live) = self.observed.get(kind, &name) {
            if !belongs_to(live, &self.key.name) {
                return Err(name_taken(&subject).into());
            }
            // `desired` may have been built on the assumption that it does not exist.
            if !was_known || json::is_terminating(live) {
                let message = format!("{subject} is being created or deleted");
                return Err(Blocker::Transient(Outcome::progressing(WORKERS_STARTING, message)));
            }
            if json::annotation(live, DESIRED_DIGEST) == Some(&digest)
                && self.is_unchanged(kind, live, &desired)
            {
                return Ok(());
            }
            json::set(&mut desired, &["metadata", "uid"], json::uid(live).into());
        }

        let result = self.kube.apply(kind, &desired).await;
        if let Ok(stored) = &result {
            self.applied_digests.insert((kind, name.clone()), content_digest(stored));
        }
        Ok(self.observed.record(kind, &name, result)?)
    }

    /// Deletes the object, if it belongs to the `KafkaConnect`.
    pub(super) async fn delete(&mut self, kind: Kind, name: &str) -> Result<(), Blocker> {
        let Some(object) = self.observed.owned(kind, name).filter(|object| !json::is_terminating(object))
        else {
            return Ok(());
        };

        let result = self.kube.delete(kind, name, json::uid(object)).await;
        self.observed.mark_stale(kind, name);
        Ok(result?)
    }

    /// The API server rewrites some values, such as `1000m` to `1`. Such an object is applied once after each
    /// start of the operator, which changes nothing.
    fn is_unchanged(&self, kind: Kind, live: &Value, desired: &Value) -> bool {
        let last_applied = self.applied_digests.get(&(kind, json::name(live).to_owned()));
        json::includes(live, desired) || last_applied.is_some_and(|digest| *digest == content_digest(live))
    }
}

pub(super) fn name_taken(subject: &str) -> Outcome {
    let message = format!(
        "{subject} exists and does not belong to this KafkaConnect, which needs that name; check what uses it \
         before you delete it, or give the KafkaConnect another name"
    );
    Outcome::degraded(NAME_TAKEN, message, false)
}

fn content_digest(object: &Value) -> String {
    let parts = ["/spec", "/data", "/metadata/labels", "/metadata/annotations", "/metadata/ownerReferences"];
    json::digest(&json!(parts.map(|pointer| object.pointer(pointer))))
}
