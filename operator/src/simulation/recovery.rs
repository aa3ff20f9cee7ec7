//! The steps of a disaster recovery. The export and the restore are those of the kubectl plugin.

use super::{
    api::{
        Actor, CLUSTERS, CONFIG_MAPS, Key, OBJECT_STORES, PODS, PVCS, SECRETS, TENANTS, TOPICS, USERS, text,
    },
    harness::CheckResult,
    invariants::is_available,
    manifests::{self, BACKUP_STORE, CLUSTER, NAMESPACE, key},
    play::{ScenarioDriver, ensure},
    world::World,
};
use crate::{
    certificates::{self, CertificateAuthority},
    clock,
};
use ottla_api::names;
use ottla_backup::definition::{Base64, DefinitionBundle, DefinitionPart, StoredDefinition};
use ottla_definition::{
    combine::Access,
    encoding::PrivateKeys,
    export,
    stored::{SecretSource, restorable},
};
use ottla_kubectl::restore::{self, RestoreOptions, RestoreStep};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const EXPORTED_KINDS: [&str; 6] = [TOPICS, USERS, TENANTS, OBJECT_STORES, SECRETS, CONFIG_MAPS];

/// The output of `kubectl ottla backup export`.
#[derive(Clone)]
pub struct ExportFile {
    pub items: Vec<Value>,
    pub warnings: Vec<String>,
}

impl ScenarioDriver {
    pub fn enable_backup(&mut self) -> CheckResult {
        self.desired.spec.has_backup = true;
        self.converge()?;
        self.harness.run_until(600, |world| world.check_condition("BackupCurrent"))?;
        self.converge()
    }

    /// Runs `kubectl ottla backup export`.
    pub fn export(&self) -> Result<ExportFile, String> {
        let mut world = self.harness.world.lock();
        let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).ok_or("the cluster is missing")?;
        let objects = world.objects_of(&EXPORTED_KINDS);
        let plan = export::plan(&cluster, &objects, clock::now()).map_err(|error| error.to_string())?;

        let patch = json!({"metadata": {"annotations": {names::SECRETS_EXPORTED: plan.digest}}});
        world.kube.patch(&cluster.key, Actor::User, &patch).unwrap();
        Ok(ExportFile { items: plan.items, warnings: plan.warnings })
    }

    /// What `kubectl ottla restore cluster --store --key` gets from the backup with the newest definition.
    pub fn read_backup(&self) -> Result<ExportFile, String> {
        let world = self.harness.world.lock();
        let backups = world.clusters.values().map(|kafka| &kafka.backup);
        let backup = backups.max_by_key(|backup| backup.definition_time).ok_or("there is no backup")?;
        let part = |part| backup.definition.get(&part).map(|content| Base64(content.bytes().to_vec()));

        let newest = StoredDefinition {
            time: backup.definition_time,
            resources: part(DefinitionPart::Resources).ok_or("the backup has no definition")?,
            secrets: part(DefinitionPart::Secrets),
        };
        let bundle = DefinitionBundle { newest, ..DefinitionBundle::default() };
        let keys = PrivateKeys::parse(manifests::BACKUP_PRIVATE_KEY).unwrap();
        let restored = restorable(&bundle, &SecretSource::Backup(&keys), Access::NeverWider)
            .map_err(|error| error.to_string())?;
        Ok(ExportFile { items: restored.items, warnings: restored.warnings })
    }

    /// Like [`Self::lose_namespace_now`], once a running cluster has backed up its latest change.
    pub fn lose_namespace(&mut self) -> CheckResult {
        self.harness.run_until(120, |world| {
            let is_behind = world.kafka().is_some_and(|kafka| is_available(kafka) && !kafka.is_backed_up());
            ensure(!is_behind, "the backup is behind")
        })?;
        self.lose_namespace_now()
    }

    /// Deletes the cluster's namespace with its volumes, and creates an empty one.
    pub fn lose_namespace_now(&mut self) -> CheckResult {
        self.delete_namespace(NAMESPACE)?;
        self.end_faults()?;
        self.harness.run_for(2)?;
        self.harness.create_namespace(NAMESPACE);

        self.desired.spec.restore = None;
        let mut world = self.harness.world.lock();
        world.invariants.has_lost_namespace = true;
        world.invariants.secrets.clear();
        Ok(())
    }

    /// Deletes the `KafkaCluster` and its PVCs before a restore.
    pub fn discard_cluster(&mut self) -> CheckResult {
        self.end_faults()?;
        self.remove(&key(CLUSTERS, CLUSTER));
        self.harness.run_for(10)?;

        let mut world = self.harness.world.lock();
        world.invariants.has_lost_namespace = true;
        for pvc in world.kube.list(PVCS, NAMESPACE) {
            world.invariants.lost_volumes.insert(text(&pvc["spec"]["volumeName"]).to_owned());
            world.kube.delete(&pvc.key, Actor::User).unwrap();
        }
        drop(world);

        self.harness.run_until(200, |world| {
            let mut objects = world.kube.all().filter(|object| object.key.namespace == NAMESPACE);
            let remaining = objects.find(|object| object.is_terminating() || object.key.kind == PODS);
            remaining.map_or(Ok(()), |object| Err(format!("{} is still there", object.key)))
        })
    }

    /// Runs `kubectl ottla restore cluster` without flags.
    pub fn restore(&mut self, exported: &ExportFile) -> CheckResult {
        self.restore_with(exported, &RestoreOptions::default())
    }

    /// Runs `kubectl ottla restore cluster`. Returns its error message if it rejects the restore.
    pub fn restore_with(&mut self, exported: &ExportFile, options: &RestoreOptions) -> CheckResult {
        let mut world = self.harness.world.lock();
        let existing_objects =
            [world.objects_of(&EXPORTED_KINDS), world.objects_of(&[CLUSTERS, PVCS])].concat();
        let plan =
            restore::plan(&exported.items, &existing_objects, options).map_err(|error| error.to_string())?;

        for step in plan.steps {
            let written = match step {
                RestoreStep::Create(object) => world.kube.create(&key_of(&object), object, Actor::User),
                RestoreStep::Replace(object) => {
                    world.kube.update(&key_of(&object), Actor::User, |stored| *stored = object)
                }
            };
            world.accept_restored(&written.unwrap().key);
        }
        drop(world);

        self.use_restored_spec();
        Ok(())
    }

    /// Runs `kubectl create`, which skips the objects that exist.
    pub fn create_all(&mut self, items: &[Value]) {
        for item in items {
            let mut world = self.harness.world.lock();
            if let Ok(created) = world.kube.create(&key_of(item), item.clone(), Actor::User) {
                world.accept_restored(&created.key);
            }
        }
        self.use_restored_spec();
    }

    pub fn await_restored(&mut self) -> CheckResult {
        self.harness.run_until(400, |world| {
            world.check_condition("Restored")?;
            world.check_condition("Ready")
        })
    }

    fn use_restored_spec(&mut self) {
        let cluster = self.harness.world.lock().kube.get(&key(CLUSTERS, CLUSTER));
        self.desired.spec.restore = cluster.and_then(|cluster| cluster["spec"].get("restore").cloned());
        self.desired.spec.is_hibernated = false;
    }
}

impl World {
    /// Creates the backup's `KafkaObjectStore` and its Secret, unless they exist.
    pub fn create_backup_store(&mut self) {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "data": {
            "access-key-id": certificates::bytes("id"), "secret-access-key": certificates::bytes("key")}});
        drop(self.kube.create(&key(SECRETS, BACKUP_STORE), secret, Actor::User));

        let spec = json!({"s3": {"bucket": "backups", "endpoint": "http://store"},
            "credentials": {"secret": BACKUP_STORE}});
        let store = manifests::resource("KafkaObjectStore", &spec);
        drop(self.kube.create(&key(OBJECT_STORES, BACKUP_STORE), store, Actor::User));
    }

    /// Fails unless this condition of the `KafkaCluster` is true.
    pub fn check_condition(&self, type_: &str) -> CheckResult {
        let cluster = self.kube.get(&key(CLUSTERS, CLUSTER)).ok_or("the cluster is missing")?;
        let condition = cluster.condition(type_);
        ensure(condition["status"] == "True", format!("{type_} is {condition}"))
    }

    /// The private keys of the cluster's CAs, by Secret.
    pub fn ca_keys(&self) -> BTreeMap<String, String> {
        let read = |name: String| {
            let ca = CertificateAuthority::read(&self.kube.get(&key(SECRETS, &name))?.secret())?;
            Some((name, ca.current.key))
        };
        let secrets = [names::cluster_ca_secret(CLUSTER), names::clients_ca_secret(CLUSTER)];
        secrets.into_iter().filter_map(read).collect()
    }

    /// Exempts a restored Secret from the check that keys and passwords never change.
    fn accept_restored(&mut self, key: &Key) {
        if key.kind == SECRETS {
            self.invariants.secrets.remove(&key.name);
        }
    }

    /// The objects in the cluster's namespace, as `kubectl get` prints them.
    fn objects_of(&self, kinds: &[&str]) -> Vec<Value> {
        let mut objects = Vec::new();
        for stored in kinds.iter().flat_map(|kind| self.kube.list(kind, NAMESPACE)) {
            let mut object = Value::clone(&stored);
            // The modeled API server also accepts objects without their type.
            let core = [(SECRETS, "Secret"), (CONFIG_MAPS, "ConfigMap"), (PVCS, "PersistentVolumeClaim")];
            if let Some((_, kind)) = core.iter().find(|(plural, _)| stored.key.kind == *plural) {
                object["apiVersion"] = json!("v1");
                object["kind"] = json!(kind);
            }
            objects.push(object);
        }
        objects
    }
}

fn key_of(object: &Value) -> Key {
    key(&format!("{}s", text(&object["kind"]).to_lowercase()), text(&object["metadata"]["name"]))
}

mod tests {
    //! Restores after a hibernation, and after a GitOps tool has started an empty cluster.

    use super::*;
    use crate::simulation::{
        history::{History, Step},
        run_script,
        tenants::secret_text,
    };
    use ottla_kubectl::restore::SecretPolicy;

    /// The CA keys and a password, on which clients depend.
    fn credentials(driver: &ScenarioDriver) -> (BTreeMap<String, String>, Option<String>) {
        let world = driver.harness.world.lock();
        (world.ca_keys(), secret_text(&world, &key(SECRETS, "ada"), "password"))
    }

    /// Lets GitOps recreate the lost cluster empty and deletes it again. Then runs `first_try`, and restores
    /// with `--replace-secrets`.
    fn restore_after_empty_recreation(
        first_try: impl FnOnce(&mut ScenarioDriver, &ExportFile) -> CheckResult + Send,
    ) {
        run_script(0, &History { replicas: 1, is_secured: true, steps: Vec::new() }, |driver| {
            driver.enable_backup()?;
            let exported = driver.export()?;
            ensure(exported.warnings.is_empty(), exported.warnings.join("; "))?;
            let original = credentials(driver);
            driver.lose_namespace()?;

            driver.apply();
            driver.await_reason_of(&key(CLUSTERS, CLUSTER), "BackupExists")?;
            let start_empty = json!({"spec": {"backup": {"startEmpty": true}}});
            driver
                .harness
                .world
                .lock()
                .kube
                .patch(&key(CLUSTERS, CLUSTER), Actor::User, &start_empty)
                .unwrap();
            driver.await_reason_of(&key(CLUSTERS, CLUSTER), "Ready")?;
            driver.converge()?;
            ensure(driver.restore(&exported).is_err(), "the restore ignores a running cluster")?;
            driver.discard_cluster()?;

            let replaced = credentials(driver);
            ensure(replaced != original, "the empty cluster has the old credentials")?;
            first_try(driver, &exported)?;
            ensure(credentials(driver) == replaced, "a Secret is replaced without the flag")?;

            let options = RestoreOptions { secrets: SecretPolicy::Replace, ..RestoreOptions::default() };
            driver.restore_with(&exported, &options)?;
            driver.await_restored()?;
            driver.converge()?;
            ensure(credentials(driver) == original, "clients need new credentials")?;

            let secrets = driver.harness.world.lock().kube.list(SECRETS, NAMESPACE);
            let cas = secrets.iter().filter_map(|object| CertificateAuthority::read(&object.secret()));
            let stored_keys: Vec<_> = cas.map(|ca| ca.current.key).collect();
            ensure(
                replaced.0.values().all(|key| stored_keys.contains(key)),
                "the key of a replaced CA is lost",
            )
        });
    }

    #[test]
    fn restore_command_rejects_conflicting_ca_secrets() {
        restore_after_empty_recreation(|driver, exported| {
            let error = driver.restore(exported).err().unwrap_or_default();
            ensure(error.contains("--replace-secrets"), format!("the refusal is {error:?}"))
        });
    }

    #[test]
    fn no_node_starts_if_existing_cas_differ_from_the_export() {
        restore_after_empty_recreation(|driver, exported| {
            driver.create_all(&exported.items);
            driver.harness.run_for(40)?;

            let world = driver.harness.world.lock();
            let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
            let degraded = cluster.condition("Degraded");
            ensure(degraded["reason"] == "RestoreRefused", format!("Degraded is {degraded}"))?;
            ensure(world.kube.list(PODS, NAMESPACE).is_empty(), "a node starts with the wrong CAs")
        });
    }

    #[test]
    fn an_old_export_neither_shortens_a_retention_nor_rotates_a_ca() {
        run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
            let topic = key(TOPICS, "ledger");
            let with_limit = |bytes: &str| json!({"config": {"retention.bytes": bytes}});
            let limit = |world: &World| {
                world.kafka().unwrap().image.configs.topic("ledger")["retention.bytes"].to_string()
            };
            driver.apply_resource(&topic, "KafkaTopic", with_limit("100"));
            driver.enable_backup()?;
            let exported = driver.export()?;

            driver.apply_resource(&topic, "KafkaTopic", with_limit("900"));
            driver.run_step(Step::RotateCa)?;
            driver.converge()?;
            driver.harness.run_for(120)?;
            let rotated = driver.harness.world.lock().ca_keys();
            driver.discard_cluster()?;
            driver.remove(&topic);

            driver.restore(&exported)?;
            driver.await_restored()?;
            driver.await_reason_of(&topic, "ConfigWithheld")?;
            let edit = json!({"spec": {"config": {"segment.bytes": "2000000"}}});
            driver.harness.world.lock().kube.patch(&topic, Actor::User, &edit).unwrap();
            driver.harness.run_for(120)?;
            ensure(limit(&driver.harness.world.lock()) == "900", "the exported limit is applied")?;
            ensure(driver.harness.world.lock().ca_keys() == rotated, "a CA is rotated")?;

            let patch = json!({"metadata": {"annotations": {ottla_api::user::EXPORTED_AT: null}}});
            driver.harness.world.lock().kube.patch(&topic, Actor::User, &patch).unwrap();
            driver.await_reason_of(&topic, "Ready")?;
            ensure(limit(&driver.harness.world.lock()) == "100", "the exported limit is still withheld")
        });
    }

    #[test]
    fn hibernation_creates_a_final_restore_point() {
        run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
            driver.desired.spec.backup_interval = Some("30m");
            driver.enable_backup()?;
            let exported = driver.export()?;
            driver.run_step(Step::ApplyTopic(0))?;
            driver.converge()?;

            driver.run_step(Step::ToggleHibernation)?;
            driver.apply();
            driver.harness.run_until(200, |world| ensure(world.sandboxes.is_empty(), "a pod still runs"))?;

            driver.lose_namespace_now()?;
            driver.restore(&exported)?;
            driver.await_restored()?;
            let world = driver.harness.world.lock();
            ensure(world.kafka().unwrap().image.partition("orders", 1).is_some(), "the new partition is lost")
        });
    }
}
