//! Reads and writes the ConfigMaps that store a [`DeletionRecord`], the list of topics to delete with their
//! `KafkaTopic`s.

use super::record::{Data, DeletionRecord, SHARD_COUNT};
use crate::{context::Context, write::WriteError};
use k8s_openapi::{api::core::v1::ConfigMap, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::{Api, Resource, ResourceExt};
use ottla_api::{KafkaCluster, names};

/// The ConfigMaps of one record. They are all in the cluster's namespace.
pub struct RecordMaps<'a> {
    pub cluster: &'a KafkaCluster,
    /// The namespace of the resources, unless it is the cluster's.
    pub tenant_namespace: Option<&'a str>,
    pub context: &'a Context,
}

impl RecordMaps<'_> {
    pub async fn read(&self) -> Result<DeletionRecord, kube::Error> {
        let namespace = self.cluster.namespace().unwrap_or_default();
        let api: Api<ConfigMap> = Api::namespaced(self.context.writer.client().clone(), &namespace);

        let mut maps = Vec::from_iter(api.get_opt(&self.name(0)).await?);
        if maps.first().is_some_and(DeletionRecord::has_shards) {
            for index in 1..=SHARD_COUNT {
                maps.extend(api.get_opt(&self.name(index)).await?);
            }
        }

        Ok(DeletionRecord::read(&maps))
    }

    /// Writes the ConfigMaps that differ. The first one comes last, because it refers to the others.
    pub async fn save(&self, before: &DeletionRecord, record: &DeletionRecord) -> Result<(), WriteError> {
        if before == record {
            return Ok(());
        }

        let before = before.data();
        let namespace = self.cluster.namespace().unwrap_or_default();
        let changed =
            record.data().into_iter().enumerate().filter(|(index, data)| before.get(*index) != Some(data));
        let (first, parts): (Vec<_>, Vec<_>) = changed.partition(|(index, _)| *index == 0);

        for changed in [parts, first] {
            let maps: Vec<_> = changed.into_iter().map(|(index, data)| self.map(index, data)).collect();
            self.context.writer.apply(&namespace, &maps, &[]).await?;
        }

        Ok(())
    }

    /// The name of the ConfigMap at `index`. The dot in a shard's name avoids collisions with the nodes'
    /// ConfigMaps.
    fn name(&self, index: usize) -> String {
        let cluster = self.cluster.name_any();
        let first = match self.tenant_namespace {
            Some(namespace) => names::tenant_topic_record(&cluster, namespace),
            None => names::topic_record(&cluster),
        };
        index.checked_sub(1).map_or_else(|| first.clone(), |part| format!("{first}.{part}"))
    }

    fn map(&self, index: usize, data: Data) -> ConfigMap {
        let mut labels = names::labels(&self.cluster.name_any());
        if index > 0 || self.tenant_namespace.is_some() {
            // The cluster's reconciliation reads all objects with this label, and these can be large or many.
            labels.remove(names::CLUSTER);
        }
        ConfigMap {
            metadata: ObjectMeta {
                name: Some(self.name(index)),
                namespace: self.cluster.namespace(),
                labels: Some(labels),
                owner_references: self.cluster.controller_owner_ref(&()).map(|o| vec![o]),
                ..ObjectMeta::default()
            },
            data: Some(data),
            ..ConfigMap::default()
        }
    }
}
