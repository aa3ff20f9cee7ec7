//! Maintains the certificates and the StatefulSet, and restarts the workers.

use super::{
    Blocker, ConnectLoop,
    access::is_of_cluster,
    observe::{AdmittedCluster, Pass},
};
use crate::{
    certificates::{CertificateError, Holder, RestAuthority},
    connector::status::is_assigned,
    host::ClusterLookup,
    json,
    kubernetes::{Kind, KubeError},
    workers::{
        access::{self, Login},
        budget,
        objects::{self, Owner, TemplateInput},
        pod::WorkerPod,
        properties::Properties,
        revision,
        rollout::Rollout,
        spec::{self, AppliedSpec},
    },
};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaConnect,
    conditions::Outcome,
    connect::{KafkaConnectSpec, names},
    reasons::connect::{CERTIFICATE_FAILED, CLUSTER_NOT_READY, USER_NOT_READY, WORKERS_STARTING},
};
use serde_json::{Value, json};
use tokio::time::Instant;

impl From<CertificateError> for Blocker {
    fn from(error: CertificateError) -> Self {
        Self::Problem(Outcome::degraded(CERTIFICATE_FAILED, error.to_string(), false))
    }
}

impl ConnectLoop {
    /// A restore waits for [these workers](crate::find_old_workers), and without Kafka a graceful shutdown
    /// only uses up the grace period. So this precedes the slow requests and the scale-down.
    pub(super) async fn kill_workers_of_deleted_cluster(
        &mut self,
        connect: &KafkaConnect,
    ) -> Result<(), KubeError> {
        let cluster_uid = match self.shared.host.cluster(&connect.cluster_namespace(), &connect.spec.cluster)
        {
            ClusterLookup::Found(cluster, _) => cluster.uid(),
            ClusterLookup::Missing => None,
            ClusterLookup::Unreadable => return Ok(()),
        };

        let is_due = |pod: &&WorkerPod| cluster_uid.as_ref() != Some(&pod.cluster_uid) && !pod.is_terminating;
        for pod in Vec::from_iter(self.observed.pods.values().filter(is_due).cloned()) {
            tracing::info!(
                pod = pod.name,
                namespace = self.key.namespace,
                "killing a Kafka Connect worker, because its KafkaCluster was deleted"
            );
            self.observed.mark_stale(Kind::Pod, &pod.name);
            self.kube.kill_pod(&pod.name, &pod.uid).await?;
        }
        Ok(())
    }

    pub(super) async fn run_workers(&mut self, pass: &Pass, blockers: &mut Vec<Blocker>) {
        let has_access = blockers.is_empty();
        let exists = self.observed.stateful_set().is_some();
        blockers.extend(pass.kafka.as_ref().err().cloned());
        blockers.extend(pass.spec.clone().err().map(Blocker::Problem));

        let mut storage_digest = None;
        if exists || (has_access && blockers.is_empty()) {
            match self.renew_certificates(pass).await {
                Ok(()) => storage_digest = self.apply_first_usable_spec(pass, blockers).await,
                Err(blocker) => blockers.push(blocker),
            }
        }

        // A pod is only deleted if its replacement can start.
        let result = match storage_digest {
            Some(storage_digest) => self.restart_workers(pass, &storage_digest).await,
            None => self.scale_down(pass).await,
        };
        blockers.extend(result.err());
        blockers.extend(self.maintain_budget(&pass.connect).await.err());
    }

    async fn maintain_budget(&mut self, connect: &KafkaConnect) -> Result<(), Blocker> {
        let Some(stateful_set) = self.observed.stateful_set() else { return Ok(()) };
        let name = names::workers(&self.key.name);
        let mut foreign = self.observed.foreign_budgets.iter();
        if foreign.any(|other| budget::is_replaced_by(other, &self.key.name, stateful_set)) {
            return self.delete(Kind::Budget, &name).await;
        }

        let replicas = json::parse::<usize>(stateful_set, "/spec/replicas").unwrap_or_default();
        let ready = self.observed.pods.values().filter(|pod| pod.ready_since.is_some()).count();
        self.unready_pods.update(ready < replicas);

        let live = self.observed.owned(Kind::Budget, &name);
        let desired = budget::build(connect, live, self.unready_pods.elapsed());
        self.apply(Kind::Budget, desired).await
    }

    async fn renew_certificates(&mut self, pass: &Pass) -> Result<(), Blocker> {
        let now = self.time();
        let name = self.key.name.clone();
        let secret = |name: &str, data: Value| Owner(&pass.connect).object(Kind::Secret, name, "data", data);

        let ca_name = names::ca_secret(&name);
        let stored = self.observed.owned(Kind::Secret, &ca_name);
        let authority = match stored.and_then(|stored| RestAuthority::read(stored, now)) {
            Some(authority) => authority,
            None => RestAuthority::issue(stored, now)?,
        };
        self.apply(Kind::Secret, secret(&ca_name, authority.data())).await?;

        let host = names::service_host(&name, &self.key.namespace);
        for (leaf_name, holder) in [
            (names::worker_secret(&name), Holder::Workers(&host)),
            (names::client_secret(&name), Holder::Client),
        ] {
            let stored = self.observed.owned(Kind::Secret, &leaf_name);
            let data = match stored.filter(|stored| authority.is_current(stored, holder, now)) {
                Some(current) => json!(current.get("data")),
                None => authority.issue_leaf(holder, now)?,
            };
            self.apply(Kind::Secret, secret(&leaf_name, data)).await?;
        }
        Ok(())
    }

    /// Applies the current spec, or the last valid one if that is rejected. Returns the digest of the storage
    /// that the applied template is for.
    async fn apply_first_usable_spec(&mut self, pass: &Pass, blockers: &mut Vec<Blocker>) -> Option<String> {
        let kafka = pass.kafka.as_ref().ok()?;
        let cluster = pass.cluster.as_deref()?;
        let storage_digest = storage_digest(pass, cluster, kafka)?;

        let mut checks = Vec::new();
        let mut is_applied = false;
        for spec in pass.specs() {
            match self.apply_spec(pass, spec, cluster, &storage_digest, &mut checks).await {
                Ok(()) => {
                    is_applied = true;
                    break;
                }
                Err(blocker @ Blocker::Transient(_)) => {
                    blockers.push(blocker);
                    return None;
                }
                Err(blocker) => blockers.push(blocker),
            }
        }

        blockers.extend(self.delete_other_download_checks(&checks).await.err());
        is_applied.then_some(storage_digest)
    }

    /// Adds the name of the pod that checks the spec's downloads, if it needs one, to `checks`.
    async fn apply_spec(
        &mut self,
        pass: &Pass,
        spec: &KafkaConnectSpec,
        cluster: &KafkaCluster,
        storage_digest: &str,
        checks: &mut Vec<String>,
    ) -> Result<(), Blocker> {
        let connect = &pass.connect;
        spec::validate(spec, connect.belongs_to_tenant(), &self.secrets.summaries)?;
        let login = self.choose_login(connect, spec, cluster)?;
        let client = self.client_properties(pass, &login, cluster).await?;

        let applied = AppliedSpec {
            // The number of workers is not part of the template, and always follows the current spec.
            spec: KafkaConnectSpec { replicas: 0, ..spec.clone() },
            user_secret: login.secret(connect),
            cluster_uid: cluster.uid().unwrap_or_default(),
        };
        let certificate = self.observed.owned(Kind::Secret, &names::worker_secret(&self.key.name));
        let input = TemplateInput {
            connect,
            applied: &applied,
            client: &client,
            secrets_digest: self.secrets_digest(&applied),
            certificate_digest: json::digest(&json!(certificate.and_then(|secret| secret.get("data")))),
            storage_digest: storage_digest.to_owned(),
            pod_user: self.shared.settings.pod_user,
            operator_image: &self.shared.settings.operator_image,
        };
        let stateful_set = objects::stateful_set(&input, pass.replicas());
        if let Some(check) = self.download_check(pass, &input, &stateful_set) {
            checks.push(json::name(&check).to_owned());
            self.run_download_check(&check).await?;
        }

        let has_acls = cluster.spec.authorization.is_some();
        let policy = objects::network_policy(connect, spec, &self.shared.settings, has_acls);
        self.apply(Kind::Service, objects::service(connect)).await?;
        self.apply(Kind::NetworkPolicy, policy).await?;

        let Some(stateful_set) = revision::assign(stateful_set, self.observed.stateful_set()) else {
            let message = "waiting for Kubernetes to report the revision of the workers' StatefulSet";
            return Err(Blocker::Transient(Outcome::progressing(WORKERS_STARTING, message)));
        };
        self.apply(Kind::StatefulSet, stateful_set).await
    }

    async fn client_properties(
        &mut self,
        pass: &Pass,
        login: &Login,
        cluster: &KafkaCluster,
    ) -> Result<Properties, Blocker> {
        let secret_name = login.secret(&pass.connect);
        let secret = secret_name.as_ref().and_then(|name| self.secrets.summaries.get(name));
        let properties = login.client_properties(cluster, secret);

        if let Login::Provided(name) = login {
            if self.observed.get(Kind::User, name).is_none() {
                self.observed.read(&self.kube, Kind::User, name).await?;
            }
            if !self.observed.get(Kind::User, name).is_some_and(|user| is_of_cluster(user, &pass.connect)) {
                let message =
                    format!("spec.user: this namespace has no KafkaUser {name} for that cluster; create it");
                return Err(Outcome::degraded(USER_NOT_READY, message, false).into());
            }
        }

        properties.ok_or_else(|| match (login, secret_name) {
            (Login::Anonymous(_), _) | (_, None) => Outcome::progressing(
                CLUSTER_NOT_READY,
                "waiting for the address and the CA of the cluster's listener",
            )
            .into(),
            (_, Some(name)) => {
                let message = format!(
                    "waiting for the credentials and the address in Secret {name}; see KafkaUser {name}"
                );
                Outcome::progressing(USER_NOT_READY, message).into()
            }
        })
    }

    /// Without a usable template, workers can only be stopped.
    async fn scale_down(&mut self, pass: &Pass) -> Result<(), Blocker> {
        let Some(stateful_set) = self.observed.stateful_set() else { return Ok(()) };
        let cluster_and_applied = pass.cluster.as_ref().zip(pass.applied.as_ref());
        let is_other_cluster = cluster_and_applied
            .is_some_and(|(cluster, applied)| cluster.uid().as_ref() != Some(&applied.cluster_uid));
        let replicas = if is_other_cluster { 0 } else { pass.replicas() };
        if json::parse::<u16>(stateful_set, "/spec/replicas").is_some_and(|current| current <= replicas) {
            return Ok(());
        }

        let name = json::name(stateful_set).to_owned();
        let change = json!({"metadata": {"uid": json::uid(stateful_set)}, "spec": {"replicas": replicas}});
        let result = self.kube.patch(Kind::StatefulSet, &name, &change).await;
        Ok(self.observed.record(Kind::StatefulSet, &name, result)?)
    }

    async fn restart_workers(&mut self, pass: &Pass, storage_digest: &str) -> Result<(), Blocker> {
        if self.next_restarts(pass, storage_digest).is_empty() {
            return Ok(());
        }

        // Decide again on the current pods, because the watch may not have reported a lost worker yet.
        self.observed.mark_kind_stale(Kind::Pod);
        self.observed.refresh(&self.kube).await?;
        for pod in self.next_restarts(pass, storage_digest) {
            tracing::info!(
                pod = pod.name,
                namespace = self.key.namespace,
                "restarting a Kafka Connect worker"
            );
            self.observed.mark_stale(Kind::Pod, &pod.name);
            self.kube.delete(Kind::Pod, &pod.name, &pod.uid).await?;
        }
        Ok(())
    }

    fn next_restarts(&self, pass: &Pass, storage_digest: &str) -> Vec<WorkerPod> {
        let Some(revision) = self.observed.revision() else { return Vec::new() };
        let pods = self.observed.pods.values();
        let hanging = pods.clone().find(|pod| self.monitor.is_hanging(pod, Instant::now()));
        if let Some(pod) = hanging.filter(|_| pods.clone().all(|pod| !pod.is_terminating)) {
            return vec![pod.clone()];
        }

        // A corrected proxy or a new operator changes the template, but not its revision.
        let hash = self.observed.stateful_set().and_then(revision::template_hash).unwrap_or_default();
        let stuck = Vec::from_iter(pods.clone().filter(|pod| pod.needs_template(hash)).cloned());
        if !stuck.is_empty() {
            return stuck;
        }

        let workers = self.monitor.workers(pods);
        let are_tasks_assigned = pass
            .connectors()
            .is_some_and(|listing| listing.details.values().all(|connector| is_assigned(&connector.status)));

        let rollout = Rollout {
            connect: &self.key.name,
            workers: &workers,
            replicas: pass.replicas(),
            revision: &revision,
        };
        rollout.next_restarts(storage_digest, are_tasks_assigned, self.time()).into_iter().cloned().collect()
    }
}

/// Changes when the cluster or a storage topic is restored or created again. `None` unless all topics are
/// usable.
fn storage_digest(pass: &Pass, cluster: &KafkaCluster, kafka: &AdmittedCluster) -> Option<String> {
    let mut topic_ids = Vec::new();
    for (field, topic) in pass.connect.storage_topics().by_field() {
        let facts = kafka.view.topic(topic)?;
        access::check_storage_topic(field, topic, &facts).ok()?;
        topic_ids.push(facts.id);
    }
    Some(json::digest(&json!([cluster.uid(), topic_ids])))
}
