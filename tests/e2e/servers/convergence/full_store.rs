//! Deletions while the `NOSPACE` alarm is active.

use super::*;

const OBJECTS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: counts, namespace: shop}, spec: {hard: {configmaps: '9'}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: counted, namespace: shop}}
---
{apiVersion: v1, kind: Secret, metadata: {name: held, finalizers: [example.com/a, example.com/b]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle}
spec:
  replicas: 0
  selector: {matchLabels: {app: idle}}
  template: {metadata: {labels: {app: idle}}, spec: {containers: [{name: a, image: toolbox:v1}]}}
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_continue_while_the_store_exceeds_its_quota() {
    let site = Site::new();
    let quota = ["--quota-backend-bytes", "3000000"];
    let _servers = [
        site.server(1, None, &quota),
        site.server(2, Some(1), &quota),
    ];
    site.voters("s1", 2).await;
    site.deploy("s1").await;
    site.runs("s1", "s2", "bare").await;
    site.ask("s1", &["kv", "put", "other", "value"]);
    let kubectl = site.kubectl("s2");
    kubectl.apply(&format!("---{OBJECTS}"));
    kubectl.shows("get replicasets", "idle").await;
    let maps: Api<ConfigMap> = Api::default_namespaced(client(&site.kubeconfig("s1")).await);
    super::super::members::fill(&maps).await;

    let drop_finalizer =
        r#"patch secret held --type=json -p=[{"op":"remove","path":"/metadata/finalizers/0"}]"#;
    for line in [
        "delete pod bare --timeout=60s",
        "delete secret held --wait=false",
        drop_finalizer,
        drop_finalizer,
        "wait --for=delete secret/held --timeout=60s",
        "delete deployment idle --cascade=orphan --timeout=60s",
        "delete statefulset app --cascade=foreground --timeout=60s",
        "delete pvc data-app-0 --timeout=60s",
        "-n shop delete configmap counted",
        "delete namespace shop --timeout=60s",
    ] {
        kubectl
            .run(line, "")
            .unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    site.ask("s2", &["kv", "delete", "note"]);

    for line in ["create configmap more", "label configmap large-0 a=b"] {
        let error = kubectl.run(line, "").unwrap_err();
        assert!(error.contains("exceeded its quota"), "{line}: {error}");
    }
    assert_fails(
        &site.euston("s2", &["kv", "put", "a", "b"]),
        "exceeded its quota",
    );
}
