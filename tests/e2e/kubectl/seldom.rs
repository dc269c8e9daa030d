//! Rarely used features of kubectl.

use super::steps::Step;

const MAP: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: { name: seldom-a, labels: { part: seldom } }
data: { a: b }
"#;

/// Instead of the one before.
const OTHER: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: { name: seldom-b, labels: { part: seldom } }
"#;

const POLICY: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: { name: seldom }
spec:
  matchConstraints: { resourceRules: [{ apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps] }] }
  validations: [{ expression: "!object.metadata.name.endsWith('-forbidden')", message: "not this one" }]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: { name: seldom }
spec: { policyName: seldom, validationActions: [Deny] }
"#;

pub const STEPS: &[Step] = &[
    ("apply -f - --server-side", MAP, true, "serverside-applied"),
    (
        "apply -f - --server-side --field-manager=other --force-conflicts",
        MAP,
        true,
        "serverside-applied",
    ),
    ("apply -f -", MAP, true, "configmap/seldom-a configured"),
    (
        "apply -f - --prune -l part=seldom --prune-allowlist=core/v1/ConfigMap",
        OTHER,
        true,
        "configmap/seldom-a pruned",
    ),
    (
        "replace --force -f -",
        OTHER,
        true,
        "configmap/seldom-b replaced",
    ),
    ("get configmaps -A --chunk-size=2", "", true, "seldom-b"),
    ("label configmap seldom-b --list", "", true, "part=seldom"),
    ("annotate configmap seldom-b a=b", "", true, "annotated"),
    ("annotate configmap seldom-b --list", "", true, "a=b"),
    (
        "create deployment seldom --image=hello:v1 --replicas=0",
        "",
        true,
        "created",
    ),
    (
        "set resources deployment/seldom --limits=memory=64Mi",
        "",
        true,
        "resource requirements updated",
    ),
    (
        "set serviceaccount deployment/seldom default",
        "",
        true,
        "serviceaccount updated",
    ),
    (
        "get deployment seldom --subresource=scale",
        "",
        true,
        "DESIRED",
    ),
    (
        "patch deployment seldom --subresource=scale --type=merge -p {\"spec\":{\"replicas\":0}}",
        "",
        true,
        "scale.autoscaling/seldom patched",
    ),
    ("delete deployment seldom", "", true, "deleted"),
    (
        "cluster-info dump --namespaces=kube-public",
        "",
        true,
        "\"kind\": \"NodeList\"",
    ),
    ("get --raw /readyz?verbose", "", true, "[+]etcd ok"),
    ("get --raw /livez/ping", "", true, "ok"),
    ("get --raw /metrics", "", true, "apiserver_request_total{"),
    (
        "delete namespace default",
        "",
        false,
        "namespaces \"default\" is forbidden: this namespace may not be deleted",
    ),
    // The Service `kubernetes` is recreated.
    ("delete service kubernetes -n default", "", true, "deleted"),
    (
        "wait --for=create service/kubernetes -n default --timeout=50s",
        "",
        true,
        "condition met",
    ),
    // A policy applies as soon as it is created.
    (
        "apply -f -",
        POLICY,
        true,
        "validatingadmissionpolicybinding.admissionregistration.k8s.io/seldom created",
    ),
    (
        "create configmap seldom-forbidden",
        "",
        false,
        "ValidatingAdmissionPolicy 'seldom' with binding 'seldom' denied request: not this one",
    ),
    ("create configmap seldom-allowed", "", true, "created"),
    ("delete -f -", POLICY, true, "deleted"),
    ("create configmap seldom-forbidden", "", true, "created"),
    (
        "delete configmap seldom-b seldom-allowed seldom-forbidden",
        "",
        true,
        "deleted",
    ),
];
