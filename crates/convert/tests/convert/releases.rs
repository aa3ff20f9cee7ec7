use super::*;

const FLUX: &str = "apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: events, namespace: shop}
spec:
  chart: {spec: {chart: kafka, version: 23.x}}
  values: {replicaCount: 2}
";
const ARGO: &str = "apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: events, namespace: argocd}
spec:
  destination: {namespace: shop}
  source:
    chart: kafka
    targetRevision: 23.0.7
    helm:
      values: 'replicaCount: 2'
";

#[test]
fn a_release_provides_values_version_name_and_namespace() {
    let it = converted(FLUX);
    check(&it, "/0/metadata", "{name: events-kafka, namespace: shop}");
    check(&it, "/0/spec/nodePools/0/replicas", "2");
    assert_eq!(converted(ARGO).resources, it.resources);
    assert_eq!(converted(&ARGO.replace("source:\n   ", "sources:\n  - ref: a\n  -")).resources, it.resources);

    let it = converted(&format!("{ARGO}      valuesObject: {{replicaCount: 5}}"));
    check(&it, "/0/spec/nodePools/0/replicas", "5");

    let it = converted_with(FLUX, &Options { chart_version: Some(31), ..Options::default() });
    check(&it, "/0/spec/nodePools/0/replicas", "3");
    check(&converted(&FLUX.replace("{replicaCount: 2}", "")), "/0/spec/nodePools/0/replicas", "1");
}

#[test]
fn values_from_elsewhere_need_approval() {
    waived(&format!("{FLUX}  valuesFrom: [{{kind: Secret, name: a}}]"), "spec.valuesFrom");
    for key in ["valueFiles", "parameters", "fileParameters"] {
        waived(&format!("{ARGO}      {key}: [a]"), &format!("spec.source.helm.{key}"));
    }
    let it =
        waived(&FLUX.replace("replicaCount: 2", "kafka: {kraft: {enabled: true}}"), "spec.chart.spec.chart");
    check(&it, "/0/spec/listeners/0/authentication/type", "sasl");
}

#[test]
fn unclear_releases_are_rejected() {
    for (text, message) in [
        (FLUX.replace("23.x", "23.x || 24.x"), "version is unclear"),
        (ARGO.replace("replicaCount: 2", "a: ["), "invalid YAML"),
        (ARGO.replace("replicaCount: 2", "text"), "one mapping"),
        (format!("{FLUX}---\n{UMBRELLA}"), "cannot be combined"),
    ] {
        let it = attempt(&[file(text)]).unwrap();
        assert!(it.resources.is_empty() && it.report().contains(message), "{}", it.report());
    }
    assert!(matches!(attempt(&[file(FLUX.replace("kafka", "kafka-ui"))]), Err(ConvertError::NothingFound)));
}
