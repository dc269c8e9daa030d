//! Pod Security and the capability policy, with stock kubectl and real guests.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use euston_images::Digest;
use euston_tests::wait::{PATIENCE, until};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use test_support::databases::Server;

use crate::cluster::{Cluster, finish, guest};
use crate::web::{self, get_once, node_port};

const KUBECTL: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../target/tools/kubectl-1.37/kubectl"
);
const NOT_ALLOWED: &str = r#"which the capability policy of namespace "default" does not allow"#;

struct Session(Cluster);

impl Session {
    fn start() -> Option<Self> {
        if !Path::new(KUBECTL).exists() {
            test_support::missing("kubectl-1.37; run tests/fetch-kubectl.sh");
            return None;
        }
        Some(Self(Cluster::start(&[])))
    }

    /// Runs kubectl, and returns all that it printed.
    fn run(&self, line: &str, input: &str) -> String {
        let mut child = Command::new(KUBECTL)
            .env("KUBECONFIG", self.0.kubeconfig())
            .env("KUBECACHEDIR", self.0.dir.join("cache"))
            .args(line.split(' '))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let output = finish(child, line);
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// Repeats a command until it prints every text.
    async fn prints(&self, line: &str, input: &str, texts: &[&str]) {
        until(&format!("{line} prints {texts:?}"), || async {
            let output = self.run(line, input);
            let has_all = texts.iter().all(|text| output.contains(text));
            has_all.then_some(()).ok_or(output)
        })
        .await;
    }

    async fn apply(&self, object: &Value) {
        self.prints(
            "apply -o name -f -",
            &object.to_string(),
            &[&format!("/{}\n", name(object))],
        )
        .await;
    }

    fn set_policy(&self, allowed: &str, mode: &str) {
        let line = format!(
            "annotate --overwrite namespace default euston.dev/capabilities={allowed} euston.dev/capabilities-mode={mode}"
        );
        let output = self.run(&line, "");
        assert!(output.contains("annotated"), "{output}");
    }

    fn push(&self, file: &str, name: &str) {
        let output = self.0.push(file, name);
        assert!(output.status.success(), "{output:?}");
    }
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

fn pod(name: &str, restart_policy: &str, mut container: Value) -> Value {
    container["name"] = json!("main");
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"restartPolicy": restart_policy, "containers": [container]},
    })
}

fn deployment(name: &str, container: Value) -> Value {
    let pod = pod(name, "Always", container);
    let labels = &pod["metadata"]["labels"];
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod["spec"]},
    }})
}

async fn responds(port: u16, path: &str, text: &str) {
    let url = format!("http://127.0.0.1:{port}/{path}");
    until(&format!("{url} responds with {text:?}"), || async {
        let response = get_once(&url).await.unwrap_or_else(|error| error);
        response.contains(text).then_some(()).ok_or(response)
    })
    .await;
}

/// Pushes an artifact of named files, as `oras push` does.
async fn push_files(client: &kube::Client, repository: &str, guests: &[&str]) {
    let upload = async |content: Vec<u8>, media_type: &str| {
        let digest = Digest::of(&content);
        let descriptor = json!({"mediaType": media_type, "digest": digest, "size": content.len()});
        let request =
            http::Request::post(format!("/v2/{repository}/blobs/uploads/?digest={digest}"));
        client
            .request_text(request.body(content).unwrap())
            .await
            .unwrap();
        descriptor
    };
    let mut layers = Vec::new();
    for name in guests {
        let content = std::fs::read(guest(name)).unwrap();
        let mut layer = upload(content, "application/octet-stream").await;
        layer["annotations"] = json!({"org.opencontainers.image.title": name});
        layers.push(layer);
    }
    let config = upload(b"{}".to_vec(), "application/vnd.oci.empty.v1+json").await;
    let media_type = "application/vnd.oci.image.manifest.v1+json";
    let manifest =
        json!({"schemaVersion": 2, "mediaType": media_type, "config": config, "layers": layers});
    let request = http::Request::put(format!("/v2/{repository}/manifests/v1"))
        .header("content-type", media_type);
    let request = request.body(manifest.to_string().into_bytes()).unwrap();
    client.request_text(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_warns_and_the_node_refuses_a_moved_tag() {
    let Some(s) = Session::start() else { return };
    s.push(&guest("hello.wasm"), "app:v1");
    s.push(&guest("tally.wasm"), "app:v2");
    let app = |image| deployment("app", json!({"image": image, "imagePullPolicy": "Always"}));
    s.apply(&app("app:v1")).await;
    let (dry_run, v2) = ("apply --dry-run=server -f -", app("app:v2").to_string());
    let gain = r#"Warning: container "main": image "app:v2" gains capabilities that "app:v1" does not have: outgoing-http, key-value"#;
    s.prints(dry_run, &v2, &[gain]).await;
    s.prints("get pods", "", &["1/1"]).await;
    let tighten = "annotate --dry-run=server namespace default euston.dev/capabilities=";
    s.prints(tighten, "", &["Warning: app-", r#"" needs files, "#])
        .await;
    s.set_policy("files", "enforce");
    let needs = format!("needs outgoing-http, key-value, {NOT_ALLOWED}");
    s.prints(dry_run, &v2, &[&format!("{needs}; nodes will not run it")])
        .await;

    s.push(&guest("tally.wasm"), "app:v1");
    s.run("delete pods --all --wait=false", "");
    let message = "get pods -o jsonpath={..waiting.message}";
    s.prints(message, "", &["image app@sha256:", &needs]).await;
    let mut init = pod("init", "Never", json!({"image": "app:v1"}));
    init["spec"]["initContainers"] = json!([{"name": "first", "image": "app:v2"}]);
    s.apply(&init).await;
    s.prints("get pod init", "", &["Init:CreateContainerConfigError"])
        .await;

    // Only the program that runs counts, and exec checks each other one.
    let files = ["counter.wasip1.wasm", "wires.wasm"];
    push_files(&s.0.client().await, "tools", &files).await;
    let command = ["/counter.wasip1.wasm", "1000000", "1000"];
    let tools = pod(
        "tools",
        "Never",
        json!({"image": "tools:v1", "command": command}),
    );
    s.prints(dry_run, &tools.to_string(), &["needs sockets"])
        .await;
    s.apply(&tools).await;
    let exec = "exec tools -- /wires.wasm name localhost";
    s.prints(exec, "", &[r#""/wires.wasm" needs sockets"#])
        .await;
    s.set_policy("", "warn");
    // The container keeps the denials that it started with.
    s.prints(exec, "", &["wires: Permission denied"]).await;
    s.apply(&pod("warned", "Never", json!({"image": "app:v2"})))
        .await;
    s.prints("get pod warned", "", &["Running"]).await;
    s.prints("get events", "", &["CapabilityViolation"]).await;

    // The cluster's default applies to a namespace without a policy, until it is removed.
    s.run(
        "annotate namespace kube-system euston.dev/default-capabilities=files",
        "",
    );
    s.run("create namespace team", "");
    let mut in_team = pod("defaulted", "Never", json!({"image": "app:v2"}));
    in_team["metadata"]["namespace"] = json!("team");
    let denied = "which the capability policy of namespace \"team\" does not allow";
    s.prints(dry_run, &in_team.to_string(), &[denied]).await;
    s.apply(&in_team).await;
    s.prints(&format!("-n team {message}"), "", &[denied]).await;
    s.run(
        "annotate namespace kube-system euston.dev/default-capabilities-",
        "",
    );
    s.prints("-n team get pods", "", &["Running"]).await;

    s.run(
        "label namespace default pod-security.kubernetes.io/enforce=baseline",
        "",
    );
    let mut host = app("app:v1");
    host["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "host", "hostPath": {"path": "/"}}]);
    let violation = r#"PodSecurity "baseline:latest": hostPath volumes (volume "host")"#;
    let warning = format!("Warning: would violate {violation}");
    s.prints("apply -f -", &host.to_string(), &[&warning]).await;
    s.prints(
        "get events",
        "",
        &[&format!("is forbidden: violates {violation}")],
    )
    .await;

    s.run(
        "label namespace default pod-security.kubernetes.io/warn=restricted",
        "",
    );
    let knative = json!({"template": {"spec": {"containers": [{"image": "app:v1"}]}}});
    let spin = json!({"image": "app:v1", "executor": "containerd-shim-spin", "replicas": 1});
    for (version, kind, spec) in [
        ("serving.knative.dev/v1", "Service", knative),
        ("core.spinkube.dev/v1alpha1", "SpinApp", spin),
    ] {
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": "a"}, "spec": spec});
        s.prints(
            dry_run,
            &object.to_string(),
            &["would violate PodSecurity", "the policy is not enforced"],
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tightened_policy_restarts_a_spin_application_without_the_capability() {
    const PORT: u16 = 31_871;
    let Some((s, redis)) = Session::start().zip(Server::redis()) else {
        return;
    };
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "redis", "labels": {"kubernetes.io/service-name": "redis"}},
        "ports": [{"name": "6379", "port": redis.port}], "endpoints": [{"addresses": ["127.0.0.1"]}],
    });
    s.apply(&slice).await;
    s.run("create service clusterip redis --tcp=6379", "");
    let stores = format!(
        "key_value_store.cache = {{ type = 'redis', url = '{}' }}",
        redis.url("redis", 6379)
    );
    s.run(
        "create secret generic config --from-file=file=/dev/stdin",
        &stores,
    );
    s.set_policy("outgoing-http,key-value,databases,files", "deny-calls");
    let project = s.0.dir.join("spin.toml");
    let manifest = format!(
        r#"spin_manifest_version = 2
application.name = "probe"
trigger.http = [{{ route = "/...", component = "main" }}]
[component.main]
source = {:?}
allowed_outbound_hosts = ["http://self", "http://probe"]
key_value_stores = ["default", "cache"]
sqlite_databases = ["default"]
"#,
        guest("spin-probe.wasip1.wasm")
    );
    std::fs::write(&project, manifest).unwrap();
    s.push(project.to_str().unwrap(), "probe:v1");
    let mounts = json!([{"name": "data", "mountPath": "/data"}, {"name": "config", "mountPath": "/runtime-config.toml", "subPath": "file"}]);
    let mut probe = pod(
        "probe",
        "Always",
        json!({"image": "probe:v1", "volumeMounts": mounts}),
    );
    probe["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}, {"name": "config", "secret": {"secretName": "config"}}]);
    // Neither may delay the revocation.
    probe["spec"]["terminationGracePeriodSeconds"] = json!(3600);
    probe["spec"]["containers"][0]["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 3600}}});
    s.apply(&probe).await;
    node_port(&s.0.client().await, "probe", PORT).await;
    let calls = [
        ("store?default", "Ok(", "AccessDenied"),
        // A database connection needs no `sockets`.
        ("store?cache", "Ok(", "AccessDenied"),
        ("fetch?http://probe/variable", "200 ", "HttpRequestDenied"),
        ("write?/data/file", "true", "false"),
        ("sqlite?default", "Ok(", "Ok("),
        ("fetch?/variable", "200 ", "200 "),
    ];
    for (path, allowed, _) in calls {
        responds(PORT, path, allowed).await;
    }
    s.set_policy("databases", "deny-calls");
    for (path, _, afterwards) in calls {
        responds(PORT, path, afterwards).await;
    }
    let last_state = "get pod probe -o jsonpath={..lastState.terminated.message}";
    let needs = "needs outgoing-http, key-value, files, ";
    s.prints(last_state, "", &[needs]).await;
    probe["metadata"]["name"] = json!("other");
    s.prints("create --dry-run=server -f -", &probe.to_string(), &[needs])
        .await;

    s.run("delete pod probe --force", "");
    s.set_policy("key-value", "deny-calls");
    s.apply(&probe).await;
    responds(PORT, "sqlite?default", "AccessDenied").await;
    responds(PORT, "store?default", "Ok(").await;
    responds(PORT, "store?cache", "Err(").await;
    s.push(&guest("wires.wasm"), "wires:v1");
    let wires = json!({"image": "wires:v1", "args": ["udp", "7000"]});
    s.apply(&pod("wires", "Never", wires)).await;
    s.prints("logs wires", "", &["Permission denied"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_warm_standby_keeps_its_denials_and_ends_with_the_policy() {
    const PORT: u16 = 31_872;
    let Some(s) = Session::start() else { return };
    s.set_policy("", "deny-calls");
    s.push(&guest("hello.wasm"), "hello:v1");
    let mut idle = deployment("idle", json!({"image": "hello:v1"}));
    idle["metadata"]["annotations"] = json!({"euston.dev/scale-to-zero": "2s"});
    node_port(&s.0.client().await, "idle", PORT).await;
    s.apply(&idle).await;
    responds(PORT, "", "Hello").await;
    s.prints("get pods", "", &["No resources found"]).await;
    // Without pods, every response is from the standby.
    s.prints("create quota none --hard=pods=0", "", &["created"])
        .await;
    responds(PORT, "file?path=/etc/hosts", "404").await;
    let url = format!("http://127.0.0.1:{PORT}/drip?n=1000&ms=1000");
    let stream = web::client().get(url.parse().unwrap()).await.unwrap();
    assert_eq!(stream.status(), 200);
    s.set_policy("", "enforce");
    let rest = tokio::time::timeout(PATIENCE, stream.into_body().collect()).await;
    assert!(rest.unwrap().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_imports_everything_and_runs_with_its_calls_denied() {
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../wasm-examples/dist/greet-python.wasm"
    );
    if !Path::new(file).exists() {
        return test_support::missing(
            "greet-python.wasm; run wasm-examples/languages/build.sh python",
        );
    }
    let Some(s) = Session::start() else { return };
    s.push(file, "python:v1");
    let python = |name| {
        pod(
            name,
            "Never",
            json!({"image": "python:v1", "args": ["/etc/hosts"]}),
        )
    };
    s.set_policy("files", "enforce");
    s.apply(&python("refused")).await;
    let message = "get pod refused -o jsonpath={..waiting.message}";
    s.prints(message, "", &[&format!("needs sockets, {NOT_ALLOWED}")])
        .await;
    s.set_policy("files", "deny-calls");
    s.apply(&python("reads")).await;
    s.prints("logs reads", "", &["This is Python", "localhost"])
        .await;
    s.set_policy("", "deny-calls");
    s.apply(&python("denied")).await;
    s.prints("logs denied", "", &["This is Python", "FileNotFoundError"])
        .await;
}
