//! The audit log of a running cluster.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::users::{Kubectl, run, status};
use crate::cluster::{Cluster, binary};

const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitManagedFields: true
rules:
- {level: None, userGroups: [system:nodes]}
- {level: None, namespaces: [kube-system]}
- level: RequestResponse
";

const ADMISSION: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: colours}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [configmaps]}]
  validations: [{expression: "true"}, {expression: "object.data.colour != 'red'", message: not red}]
  auditAnnotations:
  - {key: colour, valueExpression: "'is ' + object.data.colour"}
  - {key: green, valueExpression: "object.data.colour == 'green' ? 'yes' : null"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: everywhere}
spec: {policyName: colours, validationActions: [Audit]}
"#;

/// The events of a log.
struct Events(Vec<Value>);

impl Events {
    fn read(path: &Path) -> Self {
        let text = std::fs::read_to_string(path).unwrap();
        Events(
            text.lines()
                .map(|line| serde_json::from_str(line).unwrap())
                .collect(),
        )
    }

    /// The last event that contains `pattern`.
    #[track_caller]
    fn find(&self, pattern: Value) -> &Value {
        let found = self.0.iter().rfind(|event| contains(event, &pattern));
        let same_verb = self.0.iter().filter(|e| e["verb"] == pattern["verb"]);
        let recent: Vec<_> = same_verb.rev().take(6).map(Value::to_string).collect();
        found.unwrap_or_else(|| panic!("no event contains {pattern}:\n{}", recent.join("\n")))
    }
}

/// A null in `pattern` stands for a missing field.
fn contains(value: &Value, pattern: &Value) -> bool {
    match pattern.as_object() {
        Some(fields) => fields
            .iter()
            .all(|(name, field)| contains(&value[name], field)),
        None => value == pattern,
    }
}

#[tokio::test]
async fn requests_are_recorded_as_the_policy_says_without_credentials() {
    let Some(kubectl) = Kubectl::find() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let (policy, log) = (
        dir.path().join("policy.yaml"),
        dir.path().join("logs/audit.log"),
    );
    std::fs::write(&policy, POLICY).unwrap();
    let cluster = Cluster::start(&[
        &format!("--audit-policy-file={}", policy.display()),
        &format!("--audit-log-path={}", log.display()),
    ]);
    let admin = |line: &str, input: &str| kubectl.run(&cluster.kubeconfig(), line, input);
    admin("create --validate=false -f -", ADMISSION).unwrap();
    admin("create configmap paint --from-literal=colour=blue", "").unwrap();
    admin(r#"patch configmap paint -p {"data":{"colour":"red"}}"#, "").unwrap();
    admin(
        "create secret generic login --from-literal=password=hunter22",
        "",
    )
    .unwrap();
    admin("get secret login -o yaml", "").unwrap();
    let mistyped = r#"{"metadata":{"name":"bad"},"stringData":"hunter22"}"#;
    let error = admin(
        "create --raw /api/v1/namespaces/default/secrets -f -",
        mistyped,
    );
    assert!(error.unwrap_err().contains("hunter22"));
    admin("create serviceaccount robot", "").unwrap();
    let token = admin("create token robot", "").unwrap();
    admin("get secrets --as=bob", "").unwrap_err();
    let watch = "/api/v1/namespaces/default/pods?timeoutSeconds=1&watch=1";
    admin(&format!("get --raw {watch}"), "").unwrap();
    cluster.push_guests(&["hello"]);
    assert_eq!(status(&cluster, &token, "GET", "/version").await, 200);
    assert_eq!(status(&cluster, "wrong", "GET", "/api/v1/nodes").await, 401);
    let metrics = admin("get --raw /metrics", "").unwrap();
    assert!(metrics.contains("apiserver_audit_error_total{plugin=\"log\"} 0"));
    assert!(cluster.interrupt().0);

    let text = std::fs::read_to_string(&log).unwrap();
    for secret in ["hunter22", "aHVudGVyMjI", &token] {
        assert!(!text.contains(secret), "{secret}");
    }
    assert_eq!(log.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let events = Events::read(&log);
    assert!(
        !events
            .0
            .iter()
            .any(|e| e["objectRef"]["namespace"] == "kube-system")
    );
    let created = events.find(json!({
        "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "RequestResponse", "stage": "ResponseComplete",
        "verb": "create", "user": {"username": "kubernetes-admin"}, "sourceIPs": ["127.0.0.1"],
        "objectRef": {"resource": "configmaps", "namespace": "default", "name": "paint", "apiVersion": "v1"},
        "responseStatus": {"code": 201},
        "requestObject": {"data": {"colour": "blue"}},
        "responseObject": {"metadata": {"name": "paint", "managedFields": null}},
        "annotations": {"authorization.k8s.io/decision": "allow"},
    }));
    events.find(
        json!({"stage": "RequestReceived", "auditID": created["auditID"], "responseStatus": null}),
    );
    let patched = events.find(json!({
        "verb": "patch", "requestObject": {"data": {"colour": "red"}}, "responseStatus": {"code": 200},
        "annotations": {"colours/colour": "is red", "colours/green": null},
    }));
    let failures = &patched["annotations"]["validation.policy.admission.k8s.io/validation_failure"];
    assert_eq!(
        serde_json::from_str::<Value>(failures.as_str().unwrap()).unwrap(),
        json!([{"message": "not red", "policy": "colours", "binding": "everywhere", "expressionIndex": 1, "validationActions": ["Audit"]}])
    );
    events.find(json!({"verb": "get", "level": "Metadata", "objectRef": {"resource": "secrets", "name": "login"}}));
    events.find(json!({
        "verb": "list", "user": {"username": "kubernetes-admin"}, "impersonatedUser": {"username": "bob"},
        "responseStatus": {"code": 403, "reason": "Forbidden"},
        "annotations": {"authorization.k8s.io/decision": "forbid"},
    }));
    for stage in ["ResponseStarted", "ResponseComplete"] {
        events.find(json!({"verb": "watch", "requestURI": watch, "stage": stage, "responseStatus": {"code": 200}}));
    }
    events.find(json!({"verb": "put", "requestURI": "/v2/hello/manifests/v1", "responseStatus": {"code": 201}}));
    events
        .find(json!({"verb": "list", "user": {"username": null}, "responseStatus": {"code": 401}}));
    let version = events
        .find(json!({"verb": "get", "user": {"username": "system:serviceaccount:default:robot"}}));
    let reason = version["annotations"]["authorization.k8s.io/reason"].to_string();
    assert!(
        reason.contains("RBAC: allowed by ClusterRoleBinding"),
        "{reason}"
    );
}

#[test]
fn invalid_settings_stop_the_start_and_create_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let policy = POLICY.replace("RequestResponse", "Everything");
    std::fs::write(dir.path().join("bad.yaml"), policy).unwrap();
    let oidc = "--oidc-client-id=a --oidc-issuer-url=https://127.0.0.1:1";
    for (flags, message) in [
        (
            "--audit-log-path=log --audit-policy-file=bad.yaml",
            "bad.yaml: rules[2].level",
        ),
        (
            "--audit-log-path=log --audit-policy-file=missing",
            "audit policy missing",
        ),
        ("--audit-policy-file=bad.yaml", "--audit-log-path"),
        (
            "--admission-control-config-file=bad.yaml",
            "admission configuration bad.yaml: unknown field",
        ),
        ("--audit-log-path=bad.yaml/log", "audit log bad.yaml/log"),
        (
            &format!("{oidc} --oidc-ca-file=bad.yaml"),
            "--oidc-ca-file bad.yaml",
        ),
        (
            "--max-requests-inflight=0 --max-mutating-requests-inflight=0",
            "both be 0",
        ),
    ] {
        let mut command = Command::new(binary());
        command.current_dir(&dir).args(["dev", "--data-dir=data"]);
        let error = run(command.args(flags.split(' ')), "").unwrap_err();
        assert!(error.contains(message), "{flags}: {error}");
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1, "{flags}");
    }
}
