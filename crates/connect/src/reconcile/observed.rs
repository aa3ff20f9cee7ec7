//! A loop's copy of its Kubernetes objects. It comes from direct reads and from the responses to writes, so
//! it never goes back in time.

use crate::{
    json,
    kubernetes::{Kind, KubeError, Kubernetes},
    resource::Parsed,
    workers::{download_check, objects::belongs_to, pod::WorkerPod, revision},
};
use kube::api::ListParams;
use ottla_api::{
    KafkaConnect, KafkaConnector,
    connect::names::{self, CONNECT},
    names::FIELD_MANAGER,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

type ObjectKey = (Kind, String);

pub struct Observed {
    /// The name of the `KafkaConnect`.
    name: String,
    pub connect: Option<Parsed<KafkaConnect>>,
    pub connectors: BTreeMap<String, Parsed<KafkaConnector>>,
    pub pods: BTreeMap<String, WorkerPod>,
    /// The namespace's PodDisruptionBudgets that the operator has not created, as of the last resync.
    pub foreign_budgets: Vec<Value>,
    /// The other objects, including foreign ones with a name that the workers need.
    objects: BTreeMap<ObjectKey, Value>,
    resource_versions: BTreeMap<ObjectKey, String>,
    stale: BTreeSet<ObjectKey>,
    /// The kinds to list again.
    stale_kinds: BTreeSet<Kind>,
}

impl Observed {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            connect: None,
            connectors: BTreeMap::new(),
            pods: BTreeMap::new(),
            foreign_budgets: Vec::new(),
            objects: BTreeMap::new(),
            resource_versions: BTreeMap::new(),
            stale: BTreeSet::new(),
            stale_kinds: BTreeSet::new(),
        }
    }

    /// The object with this name, even if the operator has not created it.
    pub fn get(&self, kind: Kind, name: &str) -> Option<&Value> {
        self.objects.get(&(kind, name.to_owned()))
    }

    /// The object with this name, if it belongs to the `KafkaConnect`.
    pub fn owned(&self, kind: Kind, name: &str) -> Option<&Value> {
        self.get(kind, name).filter(|object| belongs_to(object, &self.name))
    }

    pub fn stateful_set(&self) -> Option<&Value> {
        self.owned(Kind::StatefulSet, &names::workers(&self.name))
    }

    /// The StatefulSet's revision for new pods. `None` until its controller has seen the current template.
    pub fn revision(&self) -> Option<String> {
        revision::current(self.stateful_set()?)
    }

    /// The names of the connectors that have a resource.
    pub fn connector_names(&self) -> BTreeSet<String> {
        self.connectors.values().map(|parsed| parsed.resource.connector_name()).collect()
    }

    /// The names of the pods that check downloads.
    pub fn download_checks(&self) -> Vec<String> {
        self.objects.keys().filter(|(kind, _)| *kind == Kind::Pod).map(|(_, name)| name.clone()).collect()
    }

    pub fn mark_stale(&mut self, kind: Kind, name: &str) {
        self.stale.insert((kind, name.to_owned()));
    }

    pub fn mark_kind_stale(&mut self, kind: Kind) {
        self.stale_kinds.insert(kind);
    }

    /// Notes a watch event. One for a version that is already known, as after a write, causes no read.
    pub fn note_change(&mut self, key: ObjectKey, resource_version: Option<&String>) {
        if self.resource_versions.get(&key) != resource_version {
            self.stale.insert(key);
        }
    }

    pub fn mark_all_stale(&mut self) {
        let name = self.name.clone();
        self.mark_stale(Kind::Connect, &name);
        self.stale_kinds.extend([Kind::Connector, Kind::Pod, Kind::Budget]);
        self.stale.extend(self.objects.keys().cloned());

        for kind in [Kind::User, Kind::StatefulSet, Kind::Service, Kind::NetworkPolicy, Kind::Budget] {
            self.mark_stale(kind, &names::workers(&name));
        }
        for field in ["configs", "offsets", "status"] {
            self.mark_stale(Kind::Topic, &names::storage_topic(&name, field));
        }
    }

    /// Reads everything that is marked as stale.
    pub async fn refresh(&mut self, kube: &Kubernetes) -> Result<(), KubeError> {
        while let Some(&kind) = self.stale_kinds.first() {
            match kind {
                Kind::Budget => self.list_foreign_budgets(kube).await?,
                _ => self.list(kube, kind).await?,
            }
            self.stale_kinds.remove(&kind);
        }
        while let Some((kind, name)) = self.stale.first().cloned() {
            self.read(kube, kind, &name).await?;
        }
        Ok(())
    }

    pub async fn read(&mut self, kube: &Kubernetes, kind: Kind, name: &str) -> Result<(), KubeError> {
        let object = kube.get(kind, name).await?;
        self.stale.remove(&(kind, name.to_owned()));
        match object {
            Some(object) => self.store(kind, &object),
            None => self.remove(kind, name),
        }
        Ok(())
    }

    /// Stores the response to a write. After a failure, the write may or may not have happened.
    pub fn record(
        &mut self,
        kind: Kind,
        name: &str,
        result: Result<Value, KubeError>,
    ) -> Result<(), KubeError> {
        match &result {
            Ok(object) => self.store(kind, object),
            Err(_) => self.mark_stale(kind, name),
        }
        result.map(drop)
    }

    pub fn remove(&mut self, kind: Kind, name: &str) {
        let key = (kind, name.to_owned());
        self.resource_versions.remove(&key);
        self.objects.remove(&key);
        match kind {
            Kind::Connect => self.connect = None,
            Kind::Connector => drop(self.connectors.remove(name)),
            Kind::Pod => drop(self.pods.remove(name)),
            _ => {}
        }
    }

    async fn list_foreign_budgets(&mut self, kube: &Kubernetes) -> Result<(), KubeError> {
        let selector =
            ListParams::default().labels(&format!("app.kubernetes.io/managed-by!={FIELD_MANAGER}"));
        let mut budgets = Vec::new();
        let mut visit = |budget: &Value| {
            budgets.push(
                serde_json::json!({"metadata": {"name": json::name(budget)}, "spec": budget.get("spec")}),
            );
        };
        kube.list(Kind::Budget, selector, &mut visit).await?;

        self.foreign_budgets = budgets;
        Ok(())
    }

    async fn list(&mut self, kube: &Kubernetes, kind: Kind) -> Result<(), KubeError> {
        let selector = match kind {
            Kind::Connector => ListParams::default().fields(&format!("spec.connect={}", self.name)),
            _ => ListParams::default().labels(&format!("{CONNECT}={}", self.name)),
        };
        let known = self.resource_versions.keys().filter(|(other, _)| *other == kind);
        let mut deleted: BTreeSet<_> = known.map(|(_, name)| name.clone()).collect();

        let mut visit = |object: &Value| {
            deleted.remove(json::name(object));
            self.store(kind, object);
        };
        kube.list(kind, selector, &mut visit).await?;

        for name in deleted.iter() {
            self.remove(kind, name);
        }
        self.stale.retain(|(other, _)| *other != kind);
        Ok(())
    }

    fn store(&mut self, kind: Kind, object: &Value) {
        let name = json::name(object).to_owned();
        self.remove(kind, &name);

        match kind {
            Kind::Connect => self.connect = Parsed::connect(object),
            Kind::Connector if json::text(object, "/spec/connect") != self.name => return,
            Kind::Connector => {
                self.connectors.extend(Parsed::connector(object).map(|parsed| (name.clone(), parsed)));
            }
            Kind::Pod if !belongs_to(object, &self.name) => return,
            Kind::Pod if !download_check::is_check(object) => {
                self.pods.extend(WorkerPod::read(object, &self.name).map(|pod| (name.clone(), pod)));
            }
            _ => {
                let mut object = object.clone();
                json::set(&mut object, &["metadata", "managedFields"], Value::Null);
                self.objects.insert((kind, name.clone()), object);
            }
        }
        self.resource_versions.insert((kind, name), json::resource_version(object).to_owned());
    }
}
