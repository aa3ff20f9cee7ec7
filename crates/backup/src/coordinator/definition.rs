//! Stores the cluster's definition in step with its restore points.

use std::collections::BTreeMap;

use super::chain::Chain;
use super::{BackupCluster, BackupCoordinator};
use crate::catalog::PointId;
use crate::definition::{Definition, DefinitionPart, PartContent};
use crate::error::BackupError;

impl BackupCoordinator {
    /// Stores those of the `parts` that have changed, for the next point. Returns the resulting definition.
    ///
    /// # Errors
    /// A part is invalid, the store or the quorum is not available, or another cluster writes this backup.
    pub async fn update_definition(
        &mut self,
        cluster: &dyn BackupCluster,
        parts: &BTreeMap<DefinitionPart, PartContent>,
    ) -> Result<Definition, BackupError> {
        let mut chain = self.take_chain().await?;
        let result = self.write_parts(&mut chain, cluster, parts).await;
        self.return_chain(chain);
        result
    }

    async fn write_parts(
        &self,
        chain: &mut Chain,
        cluster: &dyn BackupCluster,
        parts: &BTreeMap<DefinitionPart, PartContent>,
    ) -> Result<Definition, BackupError> {
        // A copy of this cluster must not replace its definition.
        chain.writer_nonce(cluster, &self.repository).await?;

        // A write that fails may still take effect, so the store is listed again after it.
        let mut definition = match chain.definition.take() {
            Some(known) => known,
            None => self.repository.definitions().await?.newest(),
        };
        let next = PointId { sequence: chain.catalog.id().sequence + 1, time: cluster.now() };
        for (part, content) in parts {
            self.repository.write_definition(&mut definition, next, (*part, content)).await?;
        }
        Ok(chain.definition.insert(definition).clone())
    }
}
