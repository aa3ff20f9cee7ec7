//! Converts the values of Bitnami's Kafka chart. A value that is not set has the chart's default.

mod authorization;
mod entities;
mod external;
mod formats;
mod layout;
mod listeners;
mod network_policy;
mod pools;
mod properties;
mod release;

use serde_json::{Value, json};

use crate::cluster::{Cluster, METRICS_MESSAGE, RELEASE_MESSAGE};
use crate::field::Field;
use crate::output::put;
use crate::{Options, names, pods};
use layout::Chart;
pub use layout::{merge, recognizes};
pub use release::{Release, releases};

pub fn convert(release: &Release, options: &Options) -> Vec<Value> {
    let chart = Chart::new(&release.values, options.chart_version.or(release.version));
    let mut cluster = Cluster {
        name: cluster_name(&chart, release, options),
        namespace: options
            .namespace
            .clone()
            .or(chart.at("namespaceOverride").text())
            .or(release.namespace.clone())
            .unwrap_or_default(),
        ..Cluster::default()
    };

    let sources = pools::convert(&chart, &mut cluster);
    listeners::convert(&chart, &mut cluster);
    properties::convert(&chart, &sources, &mut cluster);
    rack(&chart, &mut cluster);
    report_components(&chart);

    let mut resources = vec![cluster.finish(&chart.values, &chart.values)];
    resources.extend(entities::users(&chart, &cluster));
    resources.extend(entities::topics(&chart.at("provisioning"), &cluster));
    for resource in &mut resources {
        put(resource, "metadata.labels", pods::labels(&chart.at("commonLabels")));
        put(resource, "metadata.annotations", pods::labels(&chart.at("commonAnnotations")));
    }
    resources
}

fn cluster_name(chart: &Chart<'_>, release: &Release, options: &Options) -> String {
    let field = chart.at("fullnameOverride").or(chart.at("nameOverride"));
    if let Some(name) = &options.cluster {
        field.report_dropped("--kafka sets the name");
        return names::cluster(&chart.values, name);
    }

    if let Some(release) = release.name.as_ref().filter(|_| !chart.at("fullnameOverride").is_set()) {
        let suffix = field.text().unwrap_or_else(|| "kafka".to_owned());
        let name = if release.contains(&suffix) { release.clone() } else { format!("{release}-{suffix}") };
        return names::cluster(&field, &name);
    }

    let name = field.text().unwrap_or_else(|| {
        field.report_changed("not set, so the cluster is named kafka. Pass --kafka NAME for another name");
        "kafka".to_owned()
    });
    names::cluster(&field, &name)
}

fn rack(chart: &Chart<'_>, cluster: &mut Cluster) {
    let current = chart.at("brokerRackAwareness");
    let legacy = chart.at("brokerRackAssignment");
    if current.at("enabled").is_true() || legacy.is_set() {
        let message = "the rack is the zone label of the Kubernetes node";
        legacy.or(current).report(crate::Outcome::Changed, message);
        put(&mut cluster.spec, "rack", json!({"topologyKey": "topology.kubernetes.io/zone"}));
    }
}

fn report_components(chart: &Chart<'_>) {
    let values = &chart.values;
    values.report_all_dropped(&["image", "interBrokerProtocolVersion"], RELEASE_MESSAGE);
    chart.global("security").report_dropped(RELEASE_MESSAGE);
    chart.global("compatibility").report_dropped("see docs/operations/platforms.md");
    values.at("metrics").report_dropped(METRICS_MESSAGE);

    let identity = ["clusterId", "existingKraftSecret", "kraft.clusterId", "kraft.existingClusterIdSecret"];
    values.report_all_dropped(
        &identity,
        "a new cluster gets a new ID. To keep the ID and the data, see docs/operations/adopt.md",
    );

    let logging = ["log4j", "log4j2", "existingLog4jConfigMap", "existingLog4j2ConfigMap"];
    values.report_all_dropped(&logging, "Ottla has other logger names and no Log4j: set spec.loggers");

    let helpers = [
        "volumePermissions",
        "defaultInitContainers",
        "externalAccess.autoDiscovery",
        "rbac",
        "usePasswordFiles",
        "serviceAccount.automountServiceAccountToken",
        "allowPlaintextListener",
    ];
    values.report_all_dropped(&helpers, "only the chart's own scripts need it");

    values.at("extraDeploy").report_dropped("apply these objects yourself, and check their selectors");
    report_container(values);
}

/// Settings that exist both at the top level and for each role.
fn report_container(source: &Field<'_>) {
    source.at("heapOpts").report_dropped(pods::JVM_MESSAGE);
    let probes = [
        "livenessProbe",
        "readinessProbe",
        "startupProbe",
        "customLivenessProbe",
        "customReadinessProbe",
        "customStartupProbe",
    ];
    source.report_all_dropped(&probes, pods::PROBES_MESSAGE);

    source.report_all_dropped(
        &["extraVolumes", "extraVolumeMounts", "sidecars", "initContainers", "automountServiceAccountToken"],
        pods::POD_EXTRAS_MESSAGE,
    );
    source.report_all_dropped(
        &["pdb", "updateStrategy", "podManagementPolicy"],
        "the operator controls restarts and evictions",
    );
    source.at("logPersistence").report_dropped("nodes write their logs to the container's output");
    source.at("autoscaling").report_dropped("pools have a fixed size. See docs/operations/scaling.md");
}
