//! Builds the CronJob for restore drills, which are test restores that verify the backup. Without a schedule,
//! the CronJob is suspended and only serves as the Job template for `kubectl ottla backup`.

use super::stateful_set;
use crate::{
    cluster::spec::{ValidatedCluster, quantity},
    context::PodIds,
    digest::digest,
};
use k8s_openapi::{
    api::{
        batch::v1::{
            CronJob, CronJobSpec, JobSpec, JobTemplateSpec, PodFailurePolicy,
            PodFailurePolicyOnPodConditionsPattern, PodFailurePolicyRule,
        },
        core::v1::{
            Container, EmptyDirVolumeSource, EnvVar, PodSpec, PodTemplateSpec, ResourceRequirements, Volume,
            VolumeMount,
        },
    },
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::ObjectMeta},
};
use ottla_api::names;
use ottla_api::object_store::mounts;
use serde_json::json;

/// A drill that hangs must fail, because it blocks the next ones.
const DEADLINE_SECONDS: i64 = 24 * 3600;
/// Stores the metadata and internal topics of the drill's temporary broker. Other records stay in the object
/// store.
const SCRATCH_VOLUME: &str = "drill";
const SCRATCH_PATH: &str = "/drill";

/// `None` if the cluster has no store for backups.
pub fn build(cluster: &ValidatedCluster, ids: PodIds) -> Option<CronJob> {
    cluster.backup.stores().next()?;

    let drill = cluster.backup.backup.as_ref().and_then(|backup| backup.spec.drill.as_ref());
    let mut args = vec!["verify".to_owned(), format!("--cluster-id={}", cluster.cluster_id)];
    let max_bytes = drill.and_then(|drill| quantity::bytes(&Quantity(drill.max_size.clone()?)));
    args.extend(max_bytes.map(|bytes| format!("--max-bytes={bytes}")));

    let job = JobSpec {
        template: template(cluster, args, ids)?,
        backoff_limit: Some(0),
        active_deadline_seconds: Some(DEADLINE_SECONDS),
        pod_failure_policy: Some(retry_after_eviction()),
        ..JobSpec::default()
    };

    Some(CronJob {
        metadata: super::metadata(cluster, names::drill(&cluster.name), names::labels(&cluster.name)),
        spec: CronJobSpec {
            schedule: drill.map_or("@yearly", |drill| &drill.schedule).to_owned(),
            time_zone: Some("Etc/UTC".to_owned()),
            suspend: Some(drill.is_none()),
            concurrency_policy: Some("Forbid".to_owned()),
            successful_jobs_history_limit: Some(1),
            job_template: JobTemplateSpec { metadata: Some(job_metadata(cluster)), spec: Some(job) },
            ..CronJobSpec::default()
        }
        .into(),
        status: None,
    })
}

/// With the cluster's usual labels, a drill's pod would count as a Kafka node.
fn job_metadata(cluster: &ValidatedCluster) -> ObjectMeta {
    let labels = [(names::DRILL_OF, cluster.name.clone()), (names::BACKUP_LOCATION, location_label(cluster))];
    ObjectMeta {
        labels: Some(labels.map(|(key, value)| (key.to_owned(), value)).into()),
        ..ObjectMeta::default()
    }
}

/// Selects the drill Jobs of the current backup location. Results for an earlier location do not apply.
pub fn selector(cluster: &ValidatedCluster) -> String {
    format!("{}={}", names::BACKUP_LOCATION, location_label(cluster))
}

fn location_label(cluster: &ValidatedCluster) -> String {
    digest(&json!(
        cluster.backup.backup.as_ref().map(|backup| backup.store.backup_location(cluster.cluster_id))
    ))
}

fn retry_after_eviction() -> PodFailurePolicy {
    let evicted = PodFailurePolicyOnPodConditionsPattern {
        type_: "DisruptionTarget".to_owned(),
        status: "True".to_owned(),
    };
    let rule = PodFailurePolicyRule {
        action: "Ignore".to_owned(),
        on_pod_conditions: Some(vec![evicted]),
        on_exit_codes: None,
    };
    PodFailurePolicy { rules: vec![rule] }
}

/// The pod has a broker's identity and placement, but none of its volumes or certificates.
fn template(cluster: &ValidatedCluster, args: Vec<String>, ids: PodIds) -> Option<PodTemplateSpec> {
    let node = cluster.brokers().next()?;
    let pod = stateful_set::build(cluster, node, "", ids, None).spec?.template.spec?;
    let broker = pod.containers.into_iter().find(|container| container.name == names::BROKER_CONTAINER)?;

    let spec = PodSpec {
        containers: vec![container(cluster, broker, args)],
        restart_policy: Some("Never".to_owned()),
        termination_grace_period_seconds: Some(1),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        service_account_name: pod.service_account_name,
        security_context: pod.security_context,
        image_pull_secrets: pod.image_pull_secrets,
        node_selector: pod.node_selector,
        tolerations: pod.tolerations,
        host_aliases: pod.host_aliases,
        dns_policy: pod.dns_policy,
        dns_config: pod.dns_config,
        ..PodSpec::default()
    };

    let mut metadata = job_metadata(cluster);
    metadata.labels.get_or_insert_default().extend(node.pods.labels.clone());
    metadata.annotations = Some(node.pods.annotations.clone()).filter(|annotations| !annotations.is_empty());

    let mut template = PodTemplateSpec { metadata: Some(metadata), spec: Some(spec) };
    for (purpose, store) in cluster.backup.stores() {
        mounts::apply(&mut template, purpose, store, stateful_set::secret_mode(ids));
    }
    add_scratch_directory(template.spec.as_mut()?);
    Some(template)
}

/// Adds the directory in which the drill starts a broker.
fn add_scratch_directory(pod: &mut PodSpec) {
    pod.volumes.get_or_insert_default().push(Volume {
        name: SCRATCH_VOLUME.to_owned(),
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    });

    for container in &mut pod.containers {
        container.volume_mounts.get_or_insert_default().push(VolumeMount {
            name: SCRATCH_VOLUME.to_owned(),
            mount_path: SCRATCH_PATH.to_owned(),
            ..VolumeMount::default()
        });
        container.env.get_or_insert_default().push(EnvVar {
            name: "OTTLA_DRILL_DIRECTORY".to_owned(),
            value: Some(SCRATCH_PATH.to_owned()),
            value_from: None,
        });
    }
}

/// A drill loads the same index as a broker that restores the backup.
fn memory_limit(broker: &Container) -> String {
    let limit = broker.resources.as_ref().and_then(|resources| resources.limits.as_ref()?.get("memory"));
    limit
        .filter(|limit| quantity::bytes(limit) > Some(2 << 30))
        .map_or("2Gi", |limit| limit.0.as_str())
        .to_owned()
}

fn container(cluster: &ValidatedCluster, broker: Container, args: Vec<String>) -> Container {
    let memory_limit = memory_limit(&broker);
    let variable = |(key, value): (String, String)| EnvVar {
        name: format!("KAFKA_{}", key.to_uppercase().replace('.', "_")),
        value: Some(value),
        value_from: None,
    };
    let is_tuning =
        |key: &str| cluster.backup.stores().any(|(purpose, _)| key.starts_with(purpose.property_prefix()));
    let tuning = cluster.config.clone().into_iter().filter(|(key, _)| is_tuning(key));
    let proxies = broker.env.into_iter().flatten().filter(|env| env.name.to_uppercase().ends_with("_PROXY"));

    let amounts = |cpu: &str, memory: &str| {
        Some(
            [("cpu", cpu), ("memory", memory)]
                .map(|(name, amount)| (name.to_owned(), Quantity(amount.to_owned())))
                .into(),
        )
    };

    Container {
        name: names::DRILL_CONTAINER.to_owned(),
        image: broker.image,
        image_pull_policy: broker.image_pull_policy,
        command: Some(["ottla-tools", "backup"].map(str::to_owned).into()),
        args: Some(args),
        env: Some(cluster.backup.store_properties().chain(tuning).map(variable).chain(proxies).collect()),
        resources: Some(ResourceRequirements {
            requests: amounts("100m", "256Mi"),
            limits: amounts("1", &memory_limit),
            claims: None,
        }),
        security_context: broker.security_context,
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    }
}
