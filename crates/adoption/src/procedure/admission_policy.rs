//! The ValidatingAdmissionPolicy that protects an adoption (an in-place migration from Strimzi or Bitnami).
//!
//! It lets either the old pod or the new pod mount a PVC, never both, because `ReadWriteOnce` still allows
//! two pods on one Kubernetes node. Until the adoption is committed, it also rejects changes to the old
//! objects, such as an unpause or a `helm upgrade`. Afterwards it keeps reapplied old
//! manifests from reclaiming the PVCs and Services, and from deleting the Services and Secrets that clients
//! use.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Procedure;
use crate::error::Result;
use crate::json;
use crate::kinds::{
    ADMISSION_BINDINGS, ADMISSION_POLICIES, CLUSTERS, NAMESPACES, PVCS, SECRETS, SERVICES, STATEFUL_SETS,
};
use crate::plan::{ADOPTED_BY, AdoptionPlan, CLUSTER_LABEL, PAUSE_ANNOTATION, PlannedNode};
use crate::platform::CascadePolicy;

/// An update that changes this annotation bypasses the policy, which prevents accidents and is not access
/// control.
pub(super) const POLICY_BYPASS_ANNOTATION: &str = "ottla.dev/adoption-write";
const KEEPS_SELECTOR: &str = "request.kind.kind == 'Pod' || request.operation == 'DELETE' || \
    (request.operation == 'UPDATE' && dyn(object).spec.?selector == dyn(oldObject).spec.?selector)";
const API_VERSION: &str = "admissionregistration.k8s.io/v1";

impl Procedure<'_> {
    pub(super) fn create_admission_policy(&self) -> Result<()> {
        let name = name(self.plan);
        // The policy and its binding are garbage-collected with the namespace.
        let owners = self.platform.get(NAMESPACES, self.plan.namespace())?.map(|namespace| {
            json!({"apiVersion": "v1", "kind": "Namespace", "name": json::name(&namespace), "uid": json::at(&namespace, "/metadata/uid")})
        });
        let metadata = json!({"name": name, "ownerReferences": Vec::from_iter(owners)});
        let object =
            |kind, spec| json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": spec});

        self.create_if_missing(
            ADMISSION_POLICIES,
            &object("ValidatingAdmissionPolicy", spec(self.plan, 0, true)),
        )?;

        let binding = json!({"policyName": name, "validationActions": ["Deny"]});
        self.create_if_missing(ADMISSION_BINDINGS, &object("ValidatingAdmissionPolicyBinding", binding))
    }

    /// Reserves the PVCs of the first `adopted_count` nodes for Ottla's pods and the rest for the old pods.
    /// Waits until the policy is enforced for `node`.
    pub(super) fn restrict_pvc_access(&self, node: &PlannedNode, adopted_count: usize) -> Result<()> {
        let name = name(self.plan);
        self.platform.patch(
            ADMISSION_POLICIES,
            &name,
            &json!({"spec": spec(self.plan, adopted_count, true)}),
        )?;

        let (key, value) = if self.plan.nodes.iter().take(adopted_count).any(|other| other.id == node.id) {
            self.plan.source.pod_label()
        } else {
            (CLUSTER_LABEL, self.plan.name().to_owned())
        };
        let forbidden_pod = probe_pod(node, &json!({key: value}));
        self.wait_until("the admission policy protects the PVCs", || {
            match self.platform.dry_run(&forbidden_pod) {
                Err(error) if error.to_string().contains(&name) => Ok(None),
                result => result.map(|()| Some("a second pod could still mount them".to_owned())),
            }
        })
    }

    /// Keeps only the rules for the case that the old manifests are applied again.
    pub(super) fn relax_admission_policy(&self) -> Result<()> {
        self.platform.patch(
            ADMISSION_POLICIES,
            &name(self.plan),
            &json!({"spec": spec(self.plan, usize::MAX, false)}),
        )
    }

    pub(super) fn delete_admission_policy(&self) -> Result<()> {
        let delete = |kind| self.platform.delete(kind, &name(self.plan), CascadePolicy::Delete);
        [ADMISSION_BINDINGS, ADMISSION_POLICIES].into_iter().try_for_each(delete)
    }

    /// Retries the deletion, because a policy change takes a moment to propagate.
    pub(super) fn delete_and_wait(&self, kind: &str, name: &str, dependents: CascadePolicy) -> Result<()> {
        self.wait_until(&format!("{kind}/{name} is deleted"), || {
            self.platform.delete(kind, name, dependents).map(|()| None)
        })?;
        self.wait_for_deletion(kind, name)
    }
}

fn name(plan: &AdoptionPlan) -> String {
    format!("ottla-adoption.{}.{}", plan.namespace(), plan.name())
}

/// The operations on an old object that the policy matches.
fn operations(kind: &str, is_migrating: bool) -> &'static [&'static str] {
    match kind {
        CLUSTERS | PVCS if is_migrating => &["DELETE"],
        _ if is_migrating => &["UPDATE", "DELETE"],
        SERVICES => &["UPDATE", "DELETE"],
        SECRETS => &["DELETE"],
        _ if kind == STATEFUL_SETS || kind.ends_with(".strimzi.io") => &["CREATE"],
        _ => &[],
    }
}

fn spec(plan: &AdoptionPlan, adopted_count: usize, is_migrating: bool) -> Value {
    let mut protected_objects = plan.write_protected_objects.clone();
    protected_objects
        .extend([(CLUSTERS.to_owned(), plan.name().to_owned()), (SECRETS.to_owned(), plan.secret_name())]);
    protected_objects.retain(|(kind, _)| !operations(kind, is_migrating).is_empty());

    let kinds: BTreeSet<_> = protected_objects.iter().map(|(kind, _)| kind.as_str()).collect();
    let rule = |kind: &str| {
        let (plural, group) = kind.split_once('.').unwrap_or((kind, ""));
        json!({
            "apiGroups": [group],
            "apiVersions": ["*"],
            "resources": [plural, format!("{plural}/scale")],
            "operations": operations(kind, is_migrating),
            "resourceNames": Vec::from_iter(protected_objects.iter().filter(|object| object.0 == kind).map(|object| &object.1)),
        })
    };
    let pods =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]});

    let pvc_names = |nodes: &[PlannedNode]| {
        json!(Vec::from_iter(nodes.iter().flat_map(|node| &node.pvc_names))).to_string()
    };
    let (adopted, old) = plan.nodes.split_at(adopted_count.min(plan.nodes.len()));

    json!({
        "failurePolicy": "Fail",
        "matchConstraints": {
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": plan.namespace()}},
            "resourceRules": Vec::from_iter(kinds.into_iter().map(rule).chain([pods])),
        },
        "variables": [{"name": "adopted", "expression": pvc_names(adopted)}, {"name": "old", "expression": pvc_names(old)}],
        "validations": validations(plan, is_migrating),
    })
}

fn validations(plan: &AdoptionPlan, is_migrating: bool) -> Value {
    let forbid_mounts = |(key, value): (&str, String), claims| {
        format!(
            "request.kind.kind != 'Pod' || object.metadata.?labels[?'{key}'].orValue('') != {} || \
             !object.spec.?volumes.orValue([]).exists(v, has(v.persistentVolumeClaim) && \
             v.persistentVolumeClaim.claimName in variables.{claims})",
            json!(value)
        )
    };

    let annotation = |object, key| format!("{object}.metadata.?annotations[?'{key}'].orValue('')");
    let [bypass, old_bypass] =
        ["object", "oldObject"].map(|object| annotation(object, POLICY_BYPASS_ANNOTATION));
    let [pause, old_pause] = ["object", "oldObject"].map(|object| annotation(object, PAUSE_ANNOTATION));
    let unchanged = format!(
        "request.operation == 'CREATE' || namespaceObject.status.phase == 'Terminating' || \
         (request.operation == 'UPDATE' && (!({bypass} in ['', {old_bypass}]) || ({pause} == {old_pause} && \
         dyn(object).?spec == dyn(oldObject).?spec && dyn(object).?data == dyn(oldObject).?data)))"
    );

    let cluster = plan.name();
    let source = &plan.source;
    let (unchanged, message) = if is_migrating {
        (
            unchanged,
            format!("{source} is being adopted. First run kubectl ottla adopt with --commit or --rollback"),
        )
    } else {
        (
            KEEPS_SELECTOR.to_owned(),
            format!("KafkaCluster {cluster} has replaced {source}. Remove its old manifests"),
        )
    };

    // Objects with an owner are exempt, or their owner could not be deleted. The source's objects have none,
    // because the commit orphans them.
    let is_not_in_use = format!(
        "request.operation != 'DELETE' || namespaceObject.status.phase == 'Terminating' || \
         has(oldObject.metadata.ownerReferences) || {} == ''",
        annotation("oldObject", ADOPTED_BY)
    );

    json!([
        {
            "expression": forbid_mounts(source.pod_label(), "adopted"),
            "message": format!("KafkaCluster {cluster} has adopted this PVC. Delete this policy only if that cluster is gone"),
        },
        {
            "expression": forbid_mounts((CLUSTER_LABEL, cluster.to_owned()), "old"),
            "message": format!("this PVC still belongs to {source}"),
        },
        {"expression": unchanged, "message": message},
        {
            "expression": is_not_in_use,
            "message": format!("clients of KafkaCluster {cluster} may use this. To delete it, first remove its annotation {ADOPTED_BY}"),
        },
    ])
}

/// A pod for a dry run. It meets the restricted Pod Security Standard, which is checked first.
fn probe_pod(node: &PlannedNode, labels: &Value) -> Value {
    let security = json!({
        "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "runAsNonRoot": true,
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("{}-fence-check", node.name), "labels": labels},
        "spec": {
            "containers": [{"name": "check", "image": "unused", "securityContext": security}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": node.pvc_names.first()}}],
        },
    })
}
