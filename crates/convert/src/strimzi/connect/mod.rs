//! Converts a KafkaConnect with its KafkaConnectors, or a KafkaMirrorMaker2. The group, the storage topics
//! and the connectors' names are kept, so that each connector continues at its offsets.

mod address;
mod clients;
mod clusters;
mod connector;
mod environment;
mod mirror;
mod outbound;
mod plugins;
mod pods;
mod providers;
mod references;
mod telemetry;
mod workers;

use ottla_api::connect::names::{self as object_names, REST_PORT};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::document::Document;
use crate::field::Field;
use crate::output::{put, resource};
use crate::{Options, names};
use clusters::Clusters;
use workers::Workers;

/// The rest of the input.
pub struct Surroundings<'a> {
    pub documents: &'a [Document],
    /// Each Kafka, and its conversion.
    pub kafkas: Vec<(&'a Document, &'a Cluster)>,
    pub options: &'a Options,
}

pub fn convert(surroundings: &Surroundings<'_>) -> Vec<Value> {
    let of_kind =
        |kind: &'static str| surroundings.documents.iter().filter(move |document| document.kind() == kind);
    let runs = |connect: &Document, connector: &Document| {
        super::cluster_label(connector).text().is_some_and(|name| name == connect.name())
            && (connect.namespace() == connector.namespace()
                || [connect, connector].iter().any(|it| it.namespace().is_empty()))
    };

    let mut resources = Vec::new();
    for connect in of_kind("KafkaConnect") {
        let connectors =
            Vec::from_iter(of_kind("KafkaConnector").filter(|connector| runs(connect, connector)));
        resources.extend(convert_connect(connect, &connectors, surroundings));
    }
    for connector in of_kind("KafkaConnector")
        .filter(|connector| !of_kind("KafkaConnect").any(|connect| runs(connect, connector)))
    {
        let reason = "its KafkaConnect is not in the input: pass both files together";
        reject(&super::cluster_label(connector), reason);
    }
    for mirror_maker in of_kind("KafkaMirrorMaker2") {
        resources.extend(mirror::convert(mirror_maker, surroundings));
    }
    resources
}

fn convert_connect(
    document: &Document,
    connectors: &[&Document],
    surroundings: &Surroundings<'_>,
) -> Vec<Value> {
    let root = document.root();
    let spec = root.at("spec");
    let Some(clusters) = find_clusters(document, &spec, surroundings) else {
        for connector in connectors.iter() {
            connector.skip("its KafkaConnect is not converted");
        }
        return Vec::new();
    };
    let mut workers = Workers::convert(document, &spec, "connect-cluster", clusters, surroundings);

    if workers.is_rest_managed {
        report_rest_managed(&spec, &workers);
    }

    let mut resources = Vec::new();
    for connector in connectors {
        if workers.is_rest_managed {
            connector.root().report_changed(
                "takes effect, although Strimzi ignored it: its KafkaConnect lacks \
                 strimzi.io/use-connector-resources",
            );
        }
        resources.extend(connector::convert(connector, &mut workers));
    }

    resources.insert(0, workers.finish());
    resources
}

/// The connectors of such workers are only in their config topic, where nothing converts them.
fn report_rest_managed(spec: &Field<'_>, workers: &Workers<'_>) {
    spec.report_changed(&format!(
        "connectors that were created through the REST API are not converted: check them for Strimzi's \
         addresses, classes and config providers, such as strimzisecrets. The API moves from \
         http://{}-connect-api:8083 to https://{}:{REST_PORT}, and needs spec.allowFrom and the client \
         certificate in Secret {}",
        spec.document.name(),
        object_names::workers(&workers.name),
        object_names::client_secret(&workers.name),
    ));

    if workers.derives_acls {
        spec.at("authentication").report(
            crate::Outcome::Unsupported,
            "without strimzi.io/use-connector-resources, the connectors have no resources from which the \
             operator could derive ACLs. Add the workers' KafkaUser to the input. Otherwise, on a cluster \
             with ACLs, these connectors fail, or drop their records with errors.tolerance: all",
        );
    }
}

/// Rejects workers of a cluster that is not converted. `connection` has their address.
fn find_clusters<'a>(
    document: &'a Document,
    connection: &Field<'_>,
    surroundings: &Surroundings<'a>,
) -> Option<Clusters<'a>> {
    let address = connection.at("bootstrapServers");
    let clusters = Clusters::find(&address, document.namespace(), surroundings);
    if clusters.is_none() {
        let reason = "is not the address of a Kafka in the input, and Ottla runs workers only for its own \
            clusters. Add that Kafka. If Ottla already runs the cluster at this address, convert without any \
            Kafka and pass --kafka NAME. Otherwise the whole resource is omitted";
        reject(&address, reason);
    }
    clusters
}

/// Reports an error about `field`. With `--allow-drop` for it, the whole object is left out.
fn reject(field: &Field<'_>, reason: &str) {
    field.document.findings.take();
    field.document.root().consume();
    field.report(crate::Outcome::Unsupported, reason);
}

/// A KafkaConnector for the connector with this name.
fn connector_resource(name: &str, connector_name: &str, mut spec: Value, workers: &Workers<'_>) -> Value {
    let name = names::resource(name);
    put(&mut spec, "connect", workers.name.as_str());
    put(&mut spec, "connectorName", Some(connector_name).filter(|connector_name| *connector_name != name));
    resource("KafkaConnector", &name, &workers.namespace, spec)
}
