//! Runs the actions of a combined history (a random test scenario that mixes many features). To settle is to
//! wait for convergence. A `Fact` is one statement in the manifests in Git. Error messages start with the
//! number of the violated invariant.

use super::{
    history::{Action, CombinedScenario, Edit, Fault, Origin},
    intent::ExpectedState,
    repository::{Fact, GATEWAY_DOMAIN, Repository, is_effective},
    resource::{
        PRINCIPALS,
        Resource::{self, *},
        TOPIC_OWNERS,
    },
};
use crate::simulation::{
    adoption::adopted_from_strimzi,
    api::{Actor, CLUSTERS, SECRETS, TOPICS, text},
    harness::{CheckResult, Harness},
    history::Step,
    manifests::{CLUSTER, NAMESPACE, Spec, key},
    play::{DesiredResources, ScenarioDriver, ensure},
    recovery::ExportFile,
    world::{SharedWorld, World},
};
use ottla_kubectl::restore::{RestoreOptions, SecretPolicy};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The state of the cluster's namespace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Running,
    Lost,
    /// It was lost, and the GitOps tool applies its manifests again.
    Recreated,
    Restoring,
}

struct SavedExport {
    file: ExportFile,
    expected: ExpectedState,
    is_from_backup: bool,
}

pub struct CombinedRun {
    pub driver: ScenarioDriver,
    pub world: SharedWorld,
    pub repository: Repository,
    pub expected: ExpectedState,
    pub phase: Phase,
    /// The CA keys at the start.
    pub ca_keys: BTreeMap<String, String>,
    /// False for a cluster migrated from Strimzi, which has no mTLS listener.
    has_mutual_tls: bool,
    export: Option<SavedExport>,
}

impl CombinedRun {
    pub fn new(history: &CombinedScenario) -> Self {
        let harness = start_harness(history);
        let world = harness.world.clone();
        for tenant in [Red, Blue, Ads] {
            harness.create_namespace(tenant.name());
        }
        world.lock().kube.allocates_cluster_ips = true;
        // These passwords are checked against Git (invariant 8), so exempt them from invariant 1.
        world.lock().invariants.revoked_tenant_users.extend(PRINCIPALS.map(|user| user.name().to_owned()));

        let mut repository = Repository::new(base_spec(history.origin, &world.lock()), history.has_gateway);
        if let Origin::Adopted { withdraws: revokes_access } = history.origin {
            repository.toggle(Fact::Has(RedJob));
            if revokes_access {
                repository.toggle(Fact::Has(Bob));
                repository.toggle(Fact::Writes(Ada));
            }
        }

        Self {
            driver: ScenarioDriver { harness, desired: DesiredResources::default() },
            world,
            has_mutual_tls: repository.has(RedJob),
            repository,
            expected: ExpectedState::default(),
            phase: Phase::Running,
            ca_keys: BTreeMap::new(),
            export: None,
        }
    }

    pub fn run_actions(&mut self, actions: &[Action]) -> CheckResult {
        self.settle()?;
        self.ca_keys = self.world.lock().ca_keys();

        for action in actions {
            self.world.lock().log(format!("STEP {action:?}"));
            self.run_action(*action)?;
        }

        self.world.lock().log("STEP the faults stop, and the cluster is restored and resumed".to_owned());
        self.run_action(Action::Restore)?;
        self.repository.is_hibernated = false;
        self.settle()
    }

    /// Updates the expected state that the simulation checks after each change to Kafka.
    pub fn publish_expected_state(&mut self) {
        self.expected.commit(&self.repository);
        self.world.lock().invariants.expected = Some(self.expected.clone());
    }

    fn run_action(&mut self, action: Action) -> CheckResult {
        let is_lost = matches!(self.phase, Phase::Lost | Phase::Recreated);
        let can_settle = !is_lost && !self.repository.is_hibernated;
        match action {
            Action::Commit(edit) => self.commit(edit),
            Action::Apply { order, pause } => self.sync(order, pause)?,
            Action::Wait(seconds) => self.driver.harness.run_for(seconds)?,
            Action::Inject(fault) => self.driver.run_step(fault_step(fault))?,
            Action::LoseTeamNamespace(tenant) => self.lose_tenant_namespace(tenant)?,
            Action::Settle if can_settle => self.settle()?,
            Action::Paste(copy) if can_settle => self.add_duplicate(copy)?,
            Action::PruneTopics(topic) if can_settle => self.prune_topics(topic.tenant())?,
            Action::Undelete(topic) if can_settle => self.restore_deleted_topic(topic)?,
            Action::MistypeParent if can_settle && self.repository.has_gateway => {
                self.set_invalid_parent_ref()?;
            }
            // The plugin is expected to reject an export while the spec is not in effect.
            Action::Export if !is_lost => {
                self.save_export().unwrap_or_else(|error| self.world.lock().log(error));
            }
            Action::LoseNamespace if can_settle || (!is_lost && self.export.is_some()) => {
                self.lose_namespace()?;
            }
            Action::LoseNamespaceAndExports if can_settle => self.lose_namespace_and_exports()?,
            Action::ResumeGitOps if self.phase == Phase::Lost => self.resume_gitops(),
            Action::Restore | Action::RestoreByCreate if is_lost => self.restore(action)?,
            _ => {}
        }
        Ok(())
    }

    fn commit(&mut self, edit: Edit) {
        let repository = &mut self.repository;
        match edit {
            Edit::Add(RedJob) if !self.has_mutual_tls => {}
            Edit::Add(resource) => _ = repository.facts.insert(Fact::Has(resource)),
            Edit::Remove(resource) => _ = repository.facts.remove(&Fact::Has(resource)),
            Edit::ToggleWrite(user) => repository.toggle(Fact::Writes(user)),
            Edit::ToggleSharing => repository.toggle(Fact::Shared),
            Edit::ChangeRetention(topic) => *repository.retention_edits.entry(topic).or_default() += 1,
            Edit::ToggleReplicasTypo => repository.has_invalid_replication_factor ^= true,
            Edit::ToggleExtraBroker => repository.has_extra_broker ^= true,
            Edit::ToggleBalancing => repository.is_balancing ^= true,
            Edit::ToggleHibernation => repository.is_hibernated ^= true,
        }
        self.publish_expected_state();
    }

    fn add_duplicate(&mut self, duplicate: Resource) -> CheckResult {
        if !duplicate.original().is_some_and(|original| is_effective(original, &self.repository.facts)) {
            return Ok(());
        }
        self.settle()?;

        for resource in
            Resource::all().filter(|resource| *resource == duplicate || resource.tenant() == Some(duplicate))
        {
            self.commit(Edit::Add(resource));
        }
        self.settle()
    }

    /// Prunes a namespace's KafkaTopics. The topics must survive, so this bypasses [`Self::sync`], which
    /// would allow their deletion.
    fn prune_topics(&mut self, tenant: Option<Resource>) -> CheckResult {
        let owners = TOPIC_OWNERS.into_iter().filter(|topic| topic.tenant() == tenant);
        if owners.filter(|topic| is_effective(*topic, &self.repository.facts)).count() < 2 {
            return Ok(());
        }
        self.settle()?;

        for topic in
            Resource::all().filter(|resource| resource.kind() == TOPICS && resource.tenant() == tenant)
        {
            self.commit(Edit::Remove(topic));
            self.driver.remove(&topic.key());
        }
        self.settle()
    }

    fn restore_deleted_topic(&mut self, topic: Resource) -> CheckResult {
        if self.repository.has(topic) || topic.tenant().is_some_and(|tenant| !self.repository.has(tenant)) {
            return Ok(());
        }
        self.settle()?;

        let mut manifest = self.repository.manifest(topic);
        manifest["spec"]["restore"] = json!({});
        manifest["spec"].as_object_mut().unwrap().remove("readers");
        self.world.lock().kube.create(&topic.key(), manifest, Actor::User).unwrap();
        self.driver.harness.run_until(200, |world| {
            let object = world.kube.get(&topic.key()).unwrap();
            let reason = text(&object.condition("Ready")["reason"]);
            let has_ended = ["Ready", "TopicExists", "RestoreFailed"].contains(&reason);
            ensure(has_ended, format!("the undelete of {} is {reason:?}", topic.name()))
        })?;

        let is_restored = self.world.lock().kube.get(&topic.key()).unwrap().is_ready();
        if is_restored {
            self.commit(Edit::Add(topic));
            self.sync(0, 0)?;
        }
        self.driver.harness.run_for(2)
    }

    fn set_invalid_parent_ref(&mut self) -> CheckResult {
        self.settle()?;
        self.repository.has_invalid_parent_ref = true;
        self.sync(0, 0)?;

        for _ in 0..15 {
            self.driver.harness.run_for(1)?;
            let world = self.world.lock();
            for host in ["kafka", "b0"].map(|name| format!("{name}.{GATEWAY_DOMAIN}")) {
                ensure(world.gateway.forwarded_hosts.contains(&host), format!("7: {host} loses its route"))?;
            }
        }
        Ok(())
    }

    fn lose_tenant_namespace(&mut self, tenant: Resource) -> CheckResult {
        self.expected.on_tenant_namespace_lost(tenant);
        self.publish_expected_state();

        self.driver.delete_namespace(tenant.name())?;
        self.driver.harness.create_namespace(tenant.name());
        Ok(())
    }

    fn save_export(&mut self) -> CheckResult {
        let file = self.driver.export().map_err(|error| format!("5: the export is refused: {error}"))?;
        self.export = Some(SavedExport { file, expected: self.expected.clone(), is_from_backup: false });
        Ok(())
    }

    fn lose_namespace(&mut self) -> CheckResult {
        if self.export.is_none() {
            self.settle()?;
            self.save_export()?;
        }

        // Neither an adoption nor an earlier restore belongs in the manifest of the next cluster.
        let export = self.export.as_ref().unwrap();
        self.repository.base_spec = cluster_spec(&export.file);
        self.repository.base_spec.as_object_mut().unwrap().remove("restore");
        self.repository.is_hibernated = false;

        self.expected.on_cluster_namespace_lost(&export.expected);
        self.publish_expected_state();
        self.phase = Phase::Lost;
        self.driver.lose_namespace_now()
    }

    /// The definition is read afterward, because the deletion must not damage it.
    fn lose_namespace_and_exports(&mut self) -> CheckResult {
        if self.phase != Phase::Running {
            self.settle()?;
        }
        let expected = self.expected.clone();
        self.expected.on_cluster_namespace_lost(&expected);
        self.publish_expected_state();
        self.phase = Phase::Lost;
        self.driver.lose_namespace_now()?;

        let file = self.driver.read_backup().map_err(|error| format!("5: {error}"))?;
        self.repository.base_spec = cluster_spec(&file);
        self.repository.base_spec.as_object_mut().unwrap().remove("restore");
        self.export = Some(SavedExport { file, expected, is_from_backup: true });
        Ok(())
    }

    fn resume_gitops(&mut self) {
        self.expected.start_empty_cluster();
        self.phase = Phase::Recreated;
    }

    fn restore(&mut self, method: Action) -> CheckResult {
        let SavedExport { file, is_from_backup, .. } = self.export.take().unwrap();
        let mut options = RestoreOptions { is_from_backup, ..RestoreOptions::default() };
        let cluster = self.world.lock().kube.get(&key(CLUSTERS, CLUSTER));
        let is_held = cluster.is_some_and(|cluster| cluster.condition("Ready")["reason"] == "BackupExists");
        if self.phase == Phase::Recreated && !is_held {
            self.driver.discard_cluster()?;
            options.secrets = SecretPolicy::Replace;
        }

        if method == Action::RestoreByCreate && self.phase != Phase::Recreated {
            self.driver.create_all(&file.items);
        } else {
            self.driver
                .restore_with(&file, &options)
                .map_err(|error| format!("5: the restore is refused: {error}"))?;
        }

        self.repository.base_spec = cluster_spec(&file);
        self.phase = Phase::Restoring;
        Ok(())
    }
}

fn start_harness(history: &CombinedScenario) -> Harness {
    let Origin::Adopted { withdraws: revokes_access } = history.origin else {
        let harness = Harness::new(history.seed);
        harness.create_namespace(NAMESPACE);
        return harness;
    };

    adopted_from_strimzi(history.seed, |world| {
        if revokes_access {
            let no_acls = json!({"spec": {"authorization": {"acls": []}}});
            world.kube.patch(&key("strimzi-kafkausers", Ada.name()), Actor::User, &no_acls).unwrap();
            for kind in ["strimzi-kafkausers", SECRETS] {
                world.kube.delete(&key(kind, Bob.name()), Actor::User).unwrap();
            }
        }
    })
}

fn base_spec(origin: Origin, world: &World) -> Value {
    let secured = |replicas| Spec { replicas, is_secured: true, ..Spec::default() }.manifest()["spec"].take();
    match origin {
        Origin::Adopted { .. } => world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap()["spec"].clone(),
        Origin::ThreeNodes => secured(3),
        Origin::OneNode => {
            // A topic with two replicas would block the removal of the extra broker.
            let mut spec = secured(1);
            for topics in ["default", "offsets.topic", "transaction.state.log"] {
                spec["config"][format!("{topics}.replication.factor")] = json!("1");
            }
            spec
        }
    }
}

fn cluster_spec(file: &ExportFile) -> Value {
    file.items.iter().find(|item| item["kind"] == "KafkaCluster").unwrap()["spec"].clone()
}

fn fault_step(fault: Fault) -> Step {
    match fault {
        Fault::Crash { after_writes, seconds } => Step::Crash { after_writes, down_seconds: seconds },
        Fault::StaleCache { kind_of, seconds } => Step::StaleCache { kind: kind_of.kind(), seconds },
        Fault::RejectWrites { seconds } => Step::RejectWrites { seconds },
        Fault::Partition { seconds } => Step::Partition { seconds },
        Fault::DropWatches => Step::DropWatches,
        Fault::KillBroker => Step::KillProcess(0),
    }
}
