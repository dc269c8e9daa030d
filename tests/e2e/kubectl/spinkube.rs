//! SpinApps and RuntimeClasses without an operator.

use super::session::{Session, spin_project};

const SHOP: &str = "
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata: { name: shop }
spec:
  image: shop:v1
  executor: containerd-shim-spin
  replicas: 2
  podLabels: { tier: web }
  resources: { limits: { cpu: 1, memory: 128Mi }, requests: { cpu: 10m } }
  checks: { readiness: { httpGet: { path: /.well-known/spin/health }, initialDelaySeconds: 0, periodSeconds: 1 } }
  variables: [{ name: token, valueFrom: { secretKeyRef: { name: shop, key: token } } }]
  runtimeConfig:
    keyValueStores: [{ name: user_data, type: spin }]
    sqliteDatabases:
      - { name: unused, type: libsql, options: [{ name: token, valueFrom: { secretKeyRef: { name: shop, key: token } } }] }
";

const EXECUTOR: &str = "
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinAppExecutor
metadata: { name: custom }
spec:
  createDeployment: true
  deploymentConfig: { runtimeClassName: wasmtime, installDefaultCACerts: true }
";

/// Like an older spin-operator's, it prunes parts of the status.
const USER_DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: spinapps.core.spinkube.dev }
spec:
  group: core.spinkube.dev
  scope: Namespaced
  names: { kind: SpinApp, plural: spinapps, shortNames: [mine] }
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: { status: {} }
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec: { type: object, x-kubernetes-preserve-unknown-fields: true }
            status: { type: object, required: [readyReplicas], properties: { readyReplicas: { type: integer } } }
";

const PROXY: &str = "get --raw /api/v1/namespaces/default/services/shop/proxy";
const CONDITIONS: &str = "get spinapp shop -o jsonpath={.status.conditions}";
const READY: &str = "get spinapp shop -o jsonpath={.status.readyReplicas}";

fn app(fields: &str) -> String {
    let head = "apiVersion: core.spinkube.dev/v1alpha1\nkind: SpinApp\nmetadata: { name: shop }";
    format!("{head}\nspec: {{ image: 'hello:v1', {fields} }}")
}

#[test]
fn a_spinapp_runs_follows_its_secret_and_is_cleaned_up() {
    let manifest = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&manifest, SHOP).unwrap();
    let Some(session) = Session::start(&["--nodes", "2", "-f", manifest.path().to_str().unwrap()])
    else {
        return;
    };
    let project = spin_project(&session.cluster.dir);
    let pushed = session.cluster.push(project.to_str().unwrap(), "shop:v1");
    assert!(pushed.status.success(), "{pushed:?}");
    session.prints(CONDITIONS, "InvalidRuntimeConfig");
    session.prints(
        "create secret generic shop --from-literal token=oat",
        "created",
    );
    session.prints(
        "wait spinapp/shop --for condition=Available --timeout 100s",
        "met",
    );
    session.prints(
        "get spinapps",
        "shop   2       2         containerd-shim-spin",
    );
    session.prints(
        "get pods -l tier=web,core.spinkube.dev/app-name=shop",
        "Running",
    );
    session.prints(&format!("{PROXY}/token"), "<oat>");
    session.prints(&format!("{PROXY}/bake?bucket=user_data"), "2");

    session.prints(
        r#"patch deployment shop -p {"spec":{"revisionHistoryLimit":0}}"#,
        "patched",
    );
    session.prints(
        r#"patch secret shop -p {"stringData":{"token":"rye"}}"#,
        "patched",
    );
    session.prints(&format!("{PROXY}/token"), "<rye>");
    session.prints(
        "get secrets -l core.spinkube.dev/app-name -o go-template={{.items|len}}",
        "1",
    );
    session.prints("delete service shop --wait=false", "deleted");
    session.prints("get service shop", "ClusterIP");
    session.prints("delete spinapp shop", "deleted");
    session.prints(
        "get deploy,svc,secrets -l core.spinkube.dev/app-name",
        "No resources",
    );
}

#[test]
fn mistakes_are_reported_and_executors_and_definitions_can_be_replaced() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    session.cluster.push_guests(&["hello"]);
    session.prints("get spinapps,spinappexecutors", "No resources");
    for (manifest, message) in [
        (
            app("replicas: 2, enableAutoscaling: true"),
            "mutually exclusive",
        ),
        (app("replica: 2"), "unknown field"),
        (app("").replace("shop", &"s".repeat(53)), "metadata.name"),
    ] {
        session.expect("apply -f -", &manifest, (false, message));
    }
    session.prints("create service clusterip shop --tcp 81", "created");
    session.apply(&app(
        "executor: custom, volumes: [{ name: a, emptyDri: {} }]",
    ));
    session.prints(CONDITIONS, "MissingExecutor");
    session.apply(EXECUTOR);
    session.prints("events --for spinapp/shop", "NotOwned");
    session.prints("delete service shop", "deleted");
    session.prints(CONDITIONS, "emptyDri");
    session.apply(&app("enableAutoscaling: true"));
    session.prints("get pods -o jsonpath=<{..runtimeClassName}>", "<wasmtime>");
    session.prints("scale deployment shop --replicas 2", "scaled");
    session.prints(READY, "2");

    session.apply(USER_DEFINITION);
    session.apply(&app("replicas: 1"));
    session.prints(READY, "1");
    let session = session.restart(&[]);
    session.apply(&app("replicas: 3"));
    session.prints(READY, "3");
    session.prints(
        "get crd spinapps.core.spinkube.dev -o jsonpath={.spec.names}",
        "mine",
    );
    session.apply(&EXECUTOR.replace("createDeployment: true", "createDeployment: false"));
    session.prints("get deployments", "No resources");
}

#[test]
fn the_usual_runtime_classes_are_implicit_and_can_be_created() {
    let Some(session) = Session::start(&[]) else {
        return;
    };
    session.cluster.push_guests(&["counter"]);
    let run = |name: &str, class: &str| {
        format!(
            r#"run {name} --image counter:v1 --restart Never --overrides {{"spec":{{"runtimeClassName":"{class}"}}}} -- 1"#
        )
    };
    for (class, handler) in [
        ("wasm", "wasm"),
        ("wasmtime", "wasmtime"),
        ("wasmtime-spin-v2", "spin"),
    ] {
        session.prints(&run(class, class), "created");
        session.prints(&format!("get pod {class}"), "Completed");
        let own = format!(
            "apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {{name: {class}}}\nhandler: {handler}\noverhead: {{podFixed: {{cpu: 7m}}}}"
        );
        session.expect("create -f -", &own, (true, "created"));
    }
    session.prints(&run("own", "wasm"), "created");
    session.prints(
        "get pod own -o jsonpath={.spec.overhead.cpu},{.status.phase}",
        "7m,Succeeded",
    );
    session.expect(&run("other", "gvisor"), "", (false, "not found"));
}
