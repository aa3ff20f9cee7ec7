//! Keeps the operator away from nodes of releases before 0.3.0, which it cannot change safely.
//!
//! A node does not report its version, so only its image can tell. An image with another name, or with a tag
//! such as `latest`, may be any release and counts as supported.

use super::{Invalid, ValidatedCluster};
use crate::cluster::observe::{Observed, deployed};
use ottla_api::KafkaClusterSpec;

const IMAGE_NAME: &str = "ottla-broker";
const UNSUPPORTED_TAGS: [&str; 4] = ["0.1.0", "0.1.1", "0.1.2", "0.2.0"];

/// Checks the image of each pod. For a node without a pod, checks the image that it would start with.
///
/// # Errors
/// A node is known to run a release before 0.3.0.
pub fn check_deployed(observed: &Observed) -> Result<(), Invalid> {
    for (node, deployed) in deployed::nodes(observed) {
        if let Some(image) = deployed.image.filter(|image| is_unsupported(image)) {
            return Err(Invalid::UnsupportedRelease { node, image });
        }
    }
    Ok(())
}

/// Checks the images that `spec` asks for. After the first restart, [`check_deployed`] would block a revert.
///
/// # Errors
/// A node would run a release before 0.3.0.
pub fn check_desired(spec: &KafkaClusterSpec, cluster: &ValidatedCluster) -> Result<(), Invalid> {
    for node in &cluster.nodes {
        let (field, image) = match node.container().and_then(|container| container.image.as_ref()) {
            Some(image) => (format!("spec.nodePools[{}]", node.pool), image),
            None if spec.version.is_some() => ("spec.version".to_owned(), &cluster.image),
            None => ("spec.image".to_owned(), &cluster.image),
        };
        if is_unsupported(image) {
            let reason = format!("the image {image} is older than Ottla 0.3.0; use 0.3.0 or later");
            return Err(Invalid::Spec { field, reason });
        }
    }
    Ok(())
}

fn is_unsupported(image: &str) -> bool {
    let without_digest = image.split_once('@').map_or(image, |(rest, _)| rest);
    let without_registry = without_digest.rsplit_once('/').map_or(without_digest, |(_, rest)| rest);
    without_registry
        .split_once(':')
        .is_some_and(|(name, tag)| name == IMAGE_NAME && UNSUPPORTED_TAGS.contains(&tag))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, observed_running, validated};
    use ottla_api::names;
    use serde_json::{Value, json};

    const OLD: &str = "ottla-broker:0.2.0";
    const SUPPORTED: &str = "ottla-broker:0.3.0";

    fn running(image: &str) -> Observed {
        observed_running(&cluster(|spec| {
            spec["nodePools"][0]["replicas"] = json!(3);
            spec["image"] = json!(image);
        }))
    }

    #[test]
    fn only_ottlas_image_with_the_tag_of_an_old_release_is_unsupported() {
        for image in [OLD, "registry.example:5000/team/ottla-broker:0.1.0", "ottla-broker:0.2.0@sha256:00"] {
            assert!(is_unsupported(image), "{image}");
        }

        for image in [
            SUPPORTED,
            "ottla-broker:0.10.0",
            "ottla-broker:latest",
            "ottla-broker",
            "ottla-broker@sha256:00",
            "registry.example/our-kafka:0.1.0",
            "quay.io/strimzi/kafka:0.2.0",
        ] {
            assert!(!is_unsupported(image), "{image}");
        }
    }

    #[test]
    fn one_old_pod_is_enough_even_if_its_template_is_upgraded() {
        let mut observed = running(SUPPORTED);
        assert!(check_deployed(&observed).is_ok());

        observed.pods[1] = running(OLD).pods.remove(1);
        let message = check_deployed(&observed).unwrap_err().to_string();
        assert!(message.starts_with("node 1 runs ottla-broker:0.2.0"), "{message}");
        assert!(message.contains("Reinstall operator 0.3.0"), "{message}");
    }

    #[test]
    fn a_hibernated_node_counts_with_its_template() {
        let mut observed = running(OLD);
        observed.pods.clear();
        assert!(check_deployed(&observed).is_err());
    }

    #[test]
    fn a_spec_cannot_ask_for_an_old_release() {
        let problem = |change: &dyn Fn(&mut Value)| {
            let resource = cluster(change);
            let desired = validated(&resource, &Observed::default()).unwrap();
            check_desired(&resource.spec, &desired).err().map(|error| error.to_string())
        };

        assert_eq!(problem(&|spec| spec["image"] = json!(SUPPORTED)), None);
        assert!(problem(&|spec| spec["image"] = json!(OLD)).unwrap().starts_with("spec.image: "));
        assert!(problem(&|spec| spec["version"] = json!("0.1.0")).unwrap().starts_with("spec.version: "));

        let overrides = json!({"spec": {"containers": [{"name": names::BROKER_CONTAINER, "image": OLD}]}});
        let message = problem(&|spec| spec["nodePools"][0]["podOverrides"] = overrides.clone()).unwrap();
        assert!(message.starts_with("spec.nodePools[main]: "), "{message}");
    }
}
