//! ValidatingAdmissionPolicies, as seen by their authors and by the clients that they apply to.

use euston_tests::control_plane::ControlPlane;
use euston_tests::samples::sample;
use kube::Client;
use serde_json::{Value, json};

use crate::raw::{self, RawResponse};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// A policy about Deployments, and what binds it.
async fn bind(client: &Client, name: &str, spec: Value, binding: Value) {
    let mut policy = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy",
        "metadata": { "name": name },
        "spec": { "matchConstraints": { "resourceRules": [{
            "apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"],
            "resources": ["deployments", "deployments/scale"],
        }]}},
    });
    fill(&mut policy["spec"], spec);
    let path = format!("{GROUP}/validatingadmissionpolicies");
    let made = raw::json(client, "POST", &path, &policy).await;
    assert_eq!(made.status, 201, "{made:?}");
    assert_eq!(made.body["status"]["observedGeneration"], 1, "{made:?}");
    let mut bound = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": { "name": format!("{name}-here") },
        "spec": { "policyName": name, "validationActions": ["Deny"] },
    });
    fill(&mut bound["spec"], binding);
    let path = format!("{GROUP}/validatingadmissionpolicybindings");
    let made = raw::json(client, "POST", &path, &bound).await;
    assert_eq!(made.status, 201, "{made:?}");
}

/// Sets fields.
fn fill(object: &mut Value, fields: Value) {
    let fields = fields.as_object().cloned().unwrap_or_default();
    for (name, value) in fields {
        object[name] = value;
    }
}

async fn deploy(client: &Client, name: &str, replicas: i32) -> RawResponse {
    let mut deployment = sample("Deployment", name);
    deployment["spec"]["replicas"] = json!(replicas);
    raw::json(client, "POST", DEPLOYMENTS, &deployment).await
}

fn check(answer: &RawResponse, status: u16, says: &str) {
    assert_eq!(answer.status.as_u16(), status, "{answer:?}");
    assert!(answer.message().contains(says), "{says}: {answer:?}");
}

#[tokio::test]
async fn a_policy_holds_from_the_moment_it_is_bound() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let limits = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "limits" }, "data": { "max": "5" } });
    raw::json(
        client,
        "POST",
        "/api/v1/namespaces/default/configmaps",
        &limits,
    )
    .await;
    bind(
        client,
        "few",
        json!({
            "paramKind": { "apiVersion": "v1", "kind": "ConfigMap" },
            "variables": [{ "name": "max", "expression": "int(params.data.max)" }],
            "matchConditions": [{ "name": "people", "expression": "!request.userInfo.username.startsWith('robot')" }],
            "validations": [{
                "expression": "object.spec.replicas <= variables.max",
                "messageExpression": "'at most ' + string(variables.max) + ' in ' + namespaceObject.metadata.name",
            }],
        }),
        json!({ "paramRef": { "name": "limits", "parameterNotFoundAction": "Deny" } }),
    )
    .await;

    let refused = deploy(client, "many", 6).await;
    check(
        &refused,
        422,
        "deployments.apps \"many\" is forbidden: ValidatingAdmissionPolicy 'few' with binding 'few-here' denied request: at most 5 in default",
    );
    assert_eq!(refused.reason(), "Invalid");
    check(&deploy(client, "some", 5).await, 201, "");
    let more = json!({ "spec": { "replicas": 6 } });
    for path in ["some", "some/scale"] {
        let path = format!("{DEPLOYMENTS}/{path}");
        let refused = raw::json(client, "PATCH", &path, &more).await;
        check(&refused, 422, "at most 5 in default");
    }
    // Users and objects that the policy does not match.
    let robot = plane.api.client("robot-1", &["system:masters"]);
    check(&deploy(&robot, "robots", 6).await, 201, "");
    let set = sample("ReplicaSet", "set");
    let sets = DEPLOYMENTS.replace("deployments", "replicasets");
    check(&raw::json(client, "POST", &sets, &set).await, 201, "");

    // The current parameters apply, and a request is denied if required ones are missing.
    let limits = "/api/v1/namespaces/default/configmaps/limits";
    raw::json(client, "PATCH", limits, &json!({ "data": { "max": "9" } })).await;
    check(&deploy(client, "nine", 9).await, 201, "");
    raw::send(client, "DELETE", limits, "", "").await;
    let lost = deploy(client, "lost", 1).await;
    check(&lost, 422, "failed to configure binding: no params found");

    let policy = format!("{GROUP}/validatingadmissionpolicies/few");
    raw::send(client, "DELETE", &policy, "", "").await;
    check(&deploy(client, "free", 99).await, 201, "");
}

#[tokio::test]
async fn a_policy_says_how_it_denies_and_what_becomes_of_errors() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let labelled = "object.metadata.labels.team != ''";
    let warn = json!({ "validationActions": ["Warn", "Audit"] });
    let validation = json!({ "validations": [{ "expression": labelled, "message": "a team, please" }], "failurePolicy": "Ignore" });
    bind(client, "polite", validation, warn.clone()).await;
    // An error of the expression is ignored, as the policy says.
    let made = deploy(client, "none", 1).await;
    check(&made, 201, "");
    assert_eq!(made.header("warning"), "");
    let mut deployment = sample("Deployment", "blank");
    deployment["metadata"]["labels"] = json!({ "team": "" });
    let made = raw::json(client, "POST", DEPLOYMENTS, &deployment).await;
    check(&made, 201, "");
    assert_eq!(
        made.header("warning"),
        "299 - \"Validation failed for ValidatingAdmissionPolicy 'polite' with binding 'polite-here': a team, please\""
    );
    let strict = json!({ "validations": [{ "expression": labelled, "reason": "Forbidden" }] });
    bind(client, "strict", strict, json!({})).await;
    let refused = deploy(client, "other", 1).await;
    let error = format!("expression '{labelled}' resulted in error: no such key: ");
    check(&refused, 422, &error);
    deployment["metadata"]["name"] = json!("another");
    let refused = raw::json(client, "POST", DEPLOYMENTS, &deployment).await;
    check(&refused, 403, &format!("failed expression: {labelled}"));

    // A policy cannot block changes to policies, so that an administrator cannot be locked out.
    let all = json!({
        "matchConstraints": { "resourceRules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"] }] },
        "validations": [{ "expression": "false" }],
    });
    bind(client, "wall", all, json!({})).await;
    let map = sample("ConfigMap", "a");
    let maps = "/api/v1/namespaces/default/configmaps";
    check(
        &raw::json(client, "POST", maps, &map).await,
        422,
        "failed expression: false",
    );
    let gone = format!("{DEPLOYMENTS}/none");
    check(
        &raw::send(client, "DELETE", &gone, "", "").await,
        422,
        "failed expression: false",
    );
    let policy = format!("{GROUP}/validatingadmissionpolicies/wall");
    check(&raw::send(client, "DELETE", &policy, "", "").await, 200, "");
    check(&raw::json(client, "POST", maps, &map).await, 201, "");
}

#[tokio::test]
async fn a_policy_is_asked_about_evictions_bindings_and_tokens() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let here = "/api/v1/namespaces/default";
    for name in ["kept", "free"] {
        for (kind, plural) in [("Pod", "pods"), ("ServiceAccount", "serviceaccounts")] {
            let object = sample(kind, name);
            let made = raw::json(client, "POST", &format!("{here}/{plural}"), &object).await;
            check(&made, 201, "");
        }
    }
    let about = json!({
        "matchConstraints": { "resourceRules": [{
            "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
            "resources": ["pods/binding", "pods/eviction", "serviceaccounts/token"],
        }]},
        "validations": [{ "expression": "object.metadata.name != 'kept'" }],
    });
    bind(client, "keep", about, json!({})).await;
    for (below, body) in [
        (
            "pods/NAME/binding",
            json!({ "apiVersion": "v1", "kind": "Binding", "target": { "kind": "Node", "name": "n" } }),
        ),
        (
            "pods/NAME/eviction",
            json!({ "apiVersion": "policy/v1", "kind": "Eviction" }),
        ),
        (
            "serviceaccounts/NAME/token",
            json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {} }),
        ),
    ] {
        for (name, status, says) in [("kept", 422, "denied request"), ("free", 201, "")] {
            let mut body = body.clone();
            body["metadata"] = json!({ "name": name });
            let path = format!("{here}/{}", below.replace("NAME", name));
            check(&raw::json(client, "POST", &path, &body).await, status, says);
        }
    }
}

/// A policy that changes Deployments, and what binds it.
async fn change(client: &Client, name: &str, spec: Value) -> RawResponse {
    let mut policy = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicy",
        "metadata": { "name": name },
        "spec": {
            "matchConstraints": { "resourceRules": [{
                "apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["deployments"],
            }]},
            "reinvocationPolicy": "IfNeeded",
        },
    });
    fill(&mut policy["spec"], spec);
    let path = format!("{GROUP}/mutatingadmissionpolicies");
    let made = raw::json(client, "POST", &path, &policy).await;
    let bound = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicyBinding",
        "metadata": { "name": name }, "spec": { "policyName": name },
    });
    let path = format!("{GROUP}/mutatingadmissionpolicybindings");
    check(&raw::json(client, "POST", &path, &bound).await, 201, "");
    made
}

#[tokio::test]
async fn policies_change_what_is_written() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    // The example from Kubernetes' documentation: a sidecar as an apply configuration.
    let sidecar = "Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{
        initContainers: [Object.spec.template.spec.initContainers{name: 'proxy', image: 'proxy:v1', restartPolicy: 'Always'}]
    }}}}";
    let made = change(
        client,
        "sidecar",
        json!({
            "matchConditions": [{
                "name": "none-yet", "expression": "!object.spec.template.spec.?initContainers.orValue([]).exists(c, c.name == 'proxy')",
            }],
            "mutations": [{ "patchType": "ApplyConfiguration", "applyConfiguration": { "expression": sidecar } }],
        }),
    )
    .await;
    check(&made, 201, "");
    assert_eq!(made.header("warning"), "");
    let patch = "[JSONPatch{op: 'add', path: '/metadata/labels', value: {'by': variables.who}}]";
    let made = change(
        client,
        "who",
        json!({
            "variables": [{ "name": "who", "expression": "authorizer.path('/metrics').check('get').allowed() ? 'admin' : 'user'" }],
            "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": patch } }],
        }),
    )
    .await;
    check(&made, 201, "");
    let deployed = deploy(client, "web", 1).await;
    check(&deployed, 201, "");
    assert_eq!(
        deployed.body["metadata"]["labels"]["by"], "admin",
        "{deployed:?}"
    );
    let pod = &deployed.body["spec"]["template"]["spec"];
    assert_eq!(pod["initContainers"][0]["name"], "proxy", "{deployed:?}");
    // What was added gets its defaults like everything else.
    assert_eq!(pod["initContainers"][0]["terminationMessagePolicy"], "File");

    let wrong = json!({ "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": "[JSONPatch{op: 'remove', path: '/spec/none'}]" } }] });
    check(&change(client, "wrong", wrong).await, 201, "");
    let says = "MutatingAdmissionPolicy 'wrong' with binding 'wrong' denied request: ";
    check(&deploy(client, "other", 1).await, 422, says);
    let unclear = json!({ "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": "[Nothing{}]" } }] });
    let refused = change(client, "unclear", unclear).await;
    check(&refused, 422, "undeclared reference to 'Nothing'");
}
