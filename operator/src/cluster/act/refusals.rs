//! Collects the writes that the API server rejects during one reconciliation, such as for a quota or an
//! admission policy. A refused object stops only the nodes that depend on it. Drains, certificates and
//! dynamic settings go on.

use crate::{
    cluster::{observe::Observed, spec::ValidatedCluster},
    write::WriteError,
};
use kube::Resource;
use ottla_api::{ids::NodeId, names, reasons::Reason};
use std::collections::BTreeMap;

/// The refusals of one reconciliation. The default tolerates none.
#[derive(Clone, Debug, Default)]
pub struct Refusals {
    is_tolerant: bool,
    all: Vec<Refusal>,
}

/// Something that the spec asks for, and that cannot be had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason of `Degraded`.
    pub reason: Reason,
    /// The object, and the API server's own words.
    pub message: String,
    /// The nodes that are neither created nor changed meanwhile.
    pub dependents: Dependents,
}

/// The nodes that depend on an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependents {
    /// No node.
    None,
    /// The node that the object belongs to.
    Node(NodeId),
    /// Every node.
    All,
}

impl Dependents {
    /// The node in the object's labels, or all nodes for an object that they share.
    pub fn of<K: Resource>(object: &K) -> Self {
        names::pool_and_id(object).map_or(Self::All, |(_, id)| Self::Node(id))
    }
}

impl Refusals {
    /// A new cluster tolerates no refusal, because its first nodes start with the IDs on each other's PVCs.
    pub fn for_cluster(observed: &Observed) -> Self {
        Self { is_tolerant: !observed.stateful_sets.is_empty(), all: Vec::new() }
    }

    /// Returns the result of a write, or records its rejection and returns `None`.
    ///
    /// # Errors
    /// The write failed for another reason, or refusals are not tolerated.
    pub fn tolerate<T>(
        &mut self,
        result: Result<T, WriteError>,
        dependents: Dependents,
    ) -> Result<Option<T>, WriteError> {
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let Some(message) = error.rejection_message().filter(|_| self.is_tolerant) else { return Err(error) };

        self.record(Refusal { reason: error.reason(), message, dependents });
        Ok(None)
    }

    /// Returns the objects that were applied, and records the others. `results` has the same order.
    ///
    /// # Errors
    /// As [`Self::tolerate`].
    pub fn tolerate_each<K>(
        &mut self,
        objects: &[K],
        results: Vec<Result<K, WriteError>>,
        dependents: impl Fn(&K) -> Dependents,
    ) -> Result<Vec<K>, WriteError> {
        let mut applied = Vec::new();
        for (object, result) in objects.iter().zip(results) {
            applied.extend(self.tolerate(result, dependents(object))?);
        }
        Ok(applied)
    }

    /// Adds a refusal, unless it is known.
    pub fn record(&mut self, refusal: Refusal) {
        if !self.all.contains(&refusal) {
            self.all.push(refusal);
        }
    }

    /// The message of the first refusal that a node depends on.
    pub fn blocker_of(&self, node: NodeId) -> Option<&str> {
        let blocks =
            |refusal: &&Refusal| [Dependents::All, Dependents::Node(node)].contains(&refusal.dependents);
        self.all.iter().find(blocks).map(|refusal| refusal.message.as_str())
    }

    /// The nodes that depend on a refused object, each with the refusal.
    pub fn blocked_nodes(&self, cluster: &ValidatedCluster) -> BTreeMap<NodeId, String> {
        let entry = |id| Some((id, self.blocker_of(id)?.to_owned()));
        cluster.nodes.iter().filter_map(|node| entry(node.id)).collect()
    }

    /// The reason and the message for the status: the first refusal, and how many others there are.
    pub fn summary(&self) -> Option<(Reason, String)> {
        let (first, others) = self.all.split_first()?;
        let suffix = match others.len() {
            0 => String::new(),
            1 => "; 1 other object is not applied".to_owned(),
            count => format!("; {count} other objects are not applied"),
        };
        Some((first.reason, format!("{}{suffix}", first.message)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, observed_running};

    fn name_taken(name: &str) -> Result<(), WriteError> {
        Err(WriteError::NameTaken { kind: "Service".to_owned(), name: name.to_owned() })
    }

    #[test]
    fn only_a_running_cluster_tolerates_a_rejection_and_none_tolerates_a_timeout() {
        let mut new = Refusals::for_cluster(&Observed::default());
        assert!(new.tolerate(name_taken("a"), Dependents::None).is_err());

        let mut running = Refusals::for_cluster(&observed_running(&cluster(|_| {})));
        let timeout = WriteError::Deadline { kind: "Service".to_owned(), name: "a".to_owned() };
        assert!(running.tolerate::<()>(Err(timeout), Dependents::None).is_err());
        assert_eq!(running.summary(), None);
        assert_eq!(running.tolerate(name_taken("a"), Dependents::None).unwrap(), None);
        assert_eq!(running.summary().unwrap().0, "NameTaken");
    }

    #[test]
    fn a_refusal_blocks_only_its_dependents() {
        let mut refusals = Refusals::for_cluster(&observed_running(&cluster(|_| {})));
        refusals.tolerate(name_taken("a"), Dependents::None).unwrap();
        refusals.tolerate(name_taken("b"), Dependents::Node(NodeId(1))).unwrap();
        assert_eq!(refusals.blocker_of(NodeId(0)), None);
        assert!(refusals.blocker_of(NodeId(1)).unwrap().starts_with("Service b"));

        refusals.tolerate(name_taken("c"), Dependents::All).unwrap();
        assert!(refusals.blocker_of(NodeId(0)).unwrap().starts_with("Service c"));
        assert!(refusals.summary().unwrap().1.ends_with("; 2 other objects are not applied"));
    }
}
