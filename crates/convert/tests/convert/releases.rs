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
    let conversion = converted(FLUX);
    check(&conversion, "/0/metadata", "{name: events-kafka, namespace: shop}");
    check(&conversion, "/0/spec/nodePools/0/replicas", "2");
    assert_eq!(converted(ARGO).resources, conversion.resources);
    assert_eq!(
        converted(&ARGO.replace("source:\n   ", "sources:\n  - ref: a\n  -")).resources,
        conversion.resources
    );

    let conversion = converted(&format!("{ARGO}      valuesObject: {{replicaCount: 5}}"));
    check(&conversion, "/0/spec/nodePools/0/replicas", "5");

    let conversion = converted_with(FLUX, &Options { chart_version: Some(31), ..Options::default() });
    check(&conversion, "/0/spec/nodePools/0/replicas", "3");
    check(&converted(&FLUX.replace("{replicaCount: 2}", "")), "/0/spec/nodePools/0/replicas", "1");
}

#[test]
fn external_values_require_allow_drop() {
    convert_with_allow_drop(&format!("{FLUX}  valuesFrom: [{{kind: Secret, name: a}}]"), "spec.valuesFrom");
    for key in ["valueFiles", "parameters", "fileParameters"] {
        convert_with_allow_drop(&format!("{ARGO}      {key}: [a]"), &format!("spec.source.helm.{key}"));
    }
    let conversion = convert_with_allow_drop(
        &FLUX.replace("replicaCount: 2", "kafka: {kraft: {enabled: true}}"),
        "spec.chart.spec.chart",
    );
    check(&conversion, "/0/spec/listeners/0/authentication/type", "sasl");
}

#[test]
fn unclear_releases_are_rejected() {
    for (text, message) in [
        (FLUX.replace("23.x", "23.x || 24.x"), "version is unclear"),
        (ARGO.replace("replicaCount: 2", "a: ["), "invalid YAML"),
        (ARGO.replace("replicaCount: 2", "text"), "one mapping"),
        (format!("{FLUX}---\n{UMBRELLA}"), "cannot be combined"),
    ] {
        let conversion = try_convert(&[file(text)]).unwrap();
        assert!(
            conversion.resources.is_empty() && conversion.report().contains(message),
            "{}",
            conversion.report()
        );
    }
    assert!(matches!(
        try_convert(&[file(FLUX.replace("kafka", "kafka-ui"))]),
        Err(ConvertError::NothingFound)
    ));
}
