//! The three commands of an in-place migration: adopt the nodes, roll back, and commit. The state is in
//! `spec.adoption`, and every step is idempotent, so a command resumes when it is run again.

mod admission_policy;
mod commit;
mod drift;
mod members;
mod nodes;
mod prepare;
mod probe;
mod state;

use ottla_api::cluster::AdoptedNodeState;
use serde_json::{Value, json};

use crate::error::{AdoptionError, Result, fail_precondition};
use crate::json::{self, merged};
use crate::kinds::PODS;
use crate::plan::{AdoptionPlan, ReversibleChange};
use crate::platform::Platform;

const POLL_SECONDS: u32 = 2;
/// Interval between progress messages during a long wait.
const PROGRESS_SECONDS: i64 = 20;

/// How long a [`Procedure`] waits, in seconds.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Timeout of each step.
    pub timeout: u32,
    /// Delay after each node, so that its old address expires from the DNS caches of clients and nodes.
    pub dns_cache_delay: u32,
}

/// Executes a plan.
pub struct Procedure<'a> {
    /// Access to Kubernetes and Kafka.
    pub platform: &'a dyn Platform,
    /// A stored plan, or a new one from preflight.
    pub plan: &'a AdoptionPlan,
    /// Timeouts and delays.
    pub timing: Timing,
}

/// The reason to keep waiting, or `None` if the condition is met.
type WaitReason = Result<Option<String>>;

impl Procedure<'_> {
    /// Adopts up to `limit` more nodes, and returns how many are left.
    ///
    /// # Errors
    /// A step failed. A node that does not recover is rolled back first.
    pub fn adopt(&self, limit: usize) -> Result<usize> {
        self.prepare()?;

        let progress = self.progress()?;
        let remaining: Vec<_> =
            self.plan.nodes.iter().filter(|node| progress.state(node) != AdoptedNodeState::Adopted).collect();
        for node in remaining.iter().take(limit) {
            if progress.state(node) == AdoptedNodeState::Returning {
                self.roll_back_node(node)?;
            }
            self.adopt_node(node)?;
        }

        Ok(remaining.len().saturating_sub(limit))
    }

    /// Rolls back all nodes, and restores the old objects.
    ///
    /// # Errors
    /// A step failed, or the commit has begun.
    pub fn roll_back(&self) -> Result<()> {
        if let Some(progress) = self.progress_if_created()? {
            progress.require_migrating()?;
            let migrated_nodes =
                self.plan.nodes.iter().rev().filter(|node| progress.state(node) != AdoptedNodeState::Source);
            migrated_nodes.into_iter().try_for_each(|node| self.roll_back_node(node))?;
        }
        self.finish_rollback()
    }

    /// Polls until `check` returns `None`. Failed requests are retried.
    fn wait_until(&self, goal: &str, check: impl Fn() -> WaitReason) -> Result<()> {
        let start = self.platform.now();
        let mut last_report = start;
        loop {
            let reason = match check() {
                Ok(None) => return Ok(()),
                Ok(Some(reason)) | Err(AdoptionError::Request(reason)) => reason,
                Err(error) => return Err(error),
            };

            let now = self.platform.now();
            if now - start >= self.timing.timeout.into() {
                return Err(AdoptionError::Timeout { goal: goal.to_owned(), obstacle: reason });
            }
            if now - last_report >= PROGRESS_SECONDS {
                self.platform.print_progress(&format!("  waiting until {goal}: {reason}"));
                last_report = now;
            }

            self.platform.sleep(POLL_SECONDS);
        }
    }

    fn wait_for_deletion(&self, kind: &str, name: &str) -> Result<()> {
        let check = || Ok(self.platform.get(kind, name)?.map(|_| "it still exists".to_owned()));
        self.wait_until(&format!("{kind}/{name} is deleted"), check)
    }

    fn create_if_missing(&self, kind: &str, object: &Value) -> Result<()> {
        match self.platform.get(kind, json::name(object))? {
            Some(_) => Ok(()),
            None => self.platform.create(kind, object),
        }
    }

    /// Patches an old object, bypassing the admission policy. Skips a no-op patch. Returns whether the object
    /// exists.
    fn patch_if_changed(&self, kind: &str, name: &str, patch: &Value) -> Result<bool> {
        let Some(object) = self.platform.get(kind, name)? else { return Ok(false) };
        if merged(&object, patch) != object {
            let mut fields = json::entries(patch, "");
            let mut metadata = json::entries(patch, "/metadata");
            let mut annotations = json::entries(patch, "/metadata/annotations");
            if kind != PODS {
                annotations.insert(
                    admission_policy::POLICY_BYPASS_ANNOTATION.to_owned(),
                    json::at(&object, "/metadata/resourceVersion").clone(),
                );
                metadata.insert("annotations".to_owned(), annotations.into());
            }
            fields.insert("metadata".to_owned(), metadata.into());

            self.platform.patch(kind, name, &json!(fields))?;
        }
        Ok(true)
    }

    fn apply(&self, changes: &[ReversibleChange]) -> Result<()> {
        changes.iter().try_for_each(|change| {
            if self.patch_if_changed(&change.kind, &change.name, &change.apply)? {
                Ok(())
            } else {
                fail_precondition(format!(
                    "{}/{} was deleted: restore it, or roll back",
                    change.kind, change.name
                ))
            }
        })
    }

    fn undo(&self, changes: &[ReversibleChange]) -> Result<()> {
        changes
            .iter()
            .rev()
            .try_for_each(|change| self.patch_if_changed(&change.kind, &change.name, &change.undo).map(drop))
    }
}
