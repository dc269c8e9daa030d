//! `euston dev` as its users see it: the real binary, from start through kill -9 to a clean stop.

use std::fs::Permissions;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use euston_tests::wait::PATIENCE;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use kube::runtime::wait::await_condition;
use kube::{Api, Client};
use serde_json::{Value, json};
use test_support::loopback::{free_node_port, free_port};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// The smallest component.
const COMPONENT: &[u8] = b"\0asm\x0d\0\x01\0";

fn euston(home: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_euston"));
    command
        .env_clear()
        .env("HOME", home)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

struct Dev {
    process: Child,
    summary: Value,
}

impl Dev {
    async fn start(home: &Path, more: &[&str]) -> Self {
        Self::with_input(home, more, Stdio::null()).await
    }

    async fn with_input(home: &Path, more: &[&str], input: Stdio) -> Self {
        let (api, agent) = (free_port().to_string(), free_port().to_string());
        let mut process = euston(home)
            .args([
                "dev",
                "-o",
                "json",
                "--api-port",
                &api,
                "--agent-port",
                &agent,
            ])
            .args(more)
            .stdin(input)
            .spawn()
            .unwrap();
        let mut line = String::new();
        let mut out = BufReader::new(process.stdout.take().unwrap());
        timeout(PATIENCE, out.read_line(&mut line))
            .await
            .expect("dev says that it is ready")
            .unwrap();
        if line.is_empty() {
            let mut errors = String::new();
            let mut stderr = process.stderr.take().unwrap();
            timeout(PATIENCE, stderr.read_to_string(&mut errors))
                .await
                .unwrap()
                .unwrap();
            panic!("dev ended early: {errors}");
        }
        Self {
            process,
            summary: serde_json::from_str(&line).unwrap(),
        }
    }

    async fn client(&self) -> Client {
        let file = self.summary["kubeconfig"].as_str().unwrap();
        let kubeconfig = Kubeconfig::read_from(file).unwrap();
        let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
            .await
            .unwrap();
        Client::try_from(config).unwrap()
    }

    async fn interrupt(mut self) {
        let pid = i32::try_from(self.process.id().unwrap()).unwrap();
        let pid = rustix::process::Pid::from_raw(pid).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        let status = timeout(PATIENCE, self.process.wait())
            .await
            .expect("dev stops")
            .unwrap();
        assert!(status.success(), "{status}");
    }
}

async fn succeeds(command: &mut Command) -> String {
    let output = timeout(PATIENCE, command.output())
        .await
        .expect("the command ends")
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

async fn fails(command: &mut Command) -> String {
    let output = timeout(PATIENCE, command.output())
        .await
        .expect("the command ends")
        .unwrap();
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

async fn until(pods: &Api<Pod>, name: &str, holds: impl Fn(&Pod) -> bool) {
    let seen = await_condition(pods.clone(), name, |pod: Option<&Pod>| {
        pod.is_some_and(&holds)
    });
    if timeout(PATIENCE, seen).await.is_err() {
        panic!("{name} never got there: {:?}", pods.get(name).await);
    }
}

#[tokio::test]
async fn a_cluster_comes_back_after_a_kill_and_ends_cleanly() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let data = home.join("cluster").display().to_string();
    let manifest = home.join("manifest.yaml");
    std::fs::write(
        &manifest,
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: noted}\ndata: {a: b}\n",
    )
    .unwrap();
    let wasm = home.join("app.wasm");
    std::fs::write(&wasm, COMPONENT).unwrap();

    let image = format!("app:v1={}", wasm.display());
    let manifest = manifest.display().to_string();
    let more = [
        "--data-dir",
        &data,
        "--nodes",
        "2",
        "-f",
        &manifest,
        "--image",
        &image,
    ];
    let mut dev = Dev::start(home, &more).await;
    let client = dev.client().await;
    let nodes: Api<Node> = Api::all(client.clone());
    let mut names: Vec<_> = nodes
        .list(&ListParams::default())
        .await
        .unwrap()
        .into_iter()
        .filter_map(|n| n.metadata.name)
        .collect();
    names.sort();
    assert_eq!(names, ["node-1", "node-2"]);

    // Without KUBECONFIG, the commands find the one that runs.
    succeeds(euston(home).args(["image", "push", &wasm.display().to_string(), "app:v2"])).await;
    let listed = succeeds(euston(home).args(["image", "list", "-o", "json"])).await;
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let tags: Vec<_> = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|l| &l["tag"])
        .collect();
    assert_eq!(tags, [&json!("v1"), &json!("v2")]);
    let version = succeeds(euston(home).arg("version")).await;
    assert!(version.contains("Server: v1.37"), "{version}");

    let maps: Api<ConfigMap> = Api::default_namespaced(client.clone());
    let mut second = ConfigMap::default();
    second.metadata.name = Some("second".to_owned());
    maps.create(&PostParams::default(), &second).await.unwrap();

    // A pod that fits nowhere says so, and goes where it fits as soon as that is possible.
    let pods: Api<Pod> = Api::default_namespaced(client);
    let wanting: Pod = serde_json::from_value(json!({
        "metadata": {"name": "wanting"},
        "spec": {"nodeSelector": {"disk": "ssd"}, "containers": [{"name": "c", "image": "app:v1"}]},
    }))
    .unwrap();
    pods.create(&PostParams::default(), &wanting).await.unwrap();
    let refused = "0/2 nodes are available: 2 node(s) didn't match Pod's node affinity/selector. \
                   preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling.";
    until(&pods, "wanting", |pod| {
        let status = pod.status.clone().unwrap_or_default();
        status.conditions.unwrap_or_default().iter().any(|c| {
            c.type_ == "PodScheduled"
                && c.status == "False"
                && c.reason.as_deref() == Some("Unschedulable")
                && c.message.as_deref() == Some(refused)
        })
    })
    .await;
    let label = json!({"metadata": {"labels": {"disk": "ssd"}}});
    nodes
        .patch("node-2", &PatchParams::default(), &Patch::Merge(label))
        .await
        .unwrap();
    until(&pods, "wanting", |pod| {
        let spec = pod.spec.clone().unwrap_or_default();
        spec.node_name.as_deref() == Some("node-2")
    })
    .await;

    dev.process.kill().await.unwrap();
    // Applying once more what is there already is no error.
    let dev = Dev::start(home, &more).await;
    let maps: Api<ConfigMap> = Api::default_namespaced(dev.client().await);
    assert_eq!(maps.get("noted").await.unwrap().data.unwrap()["a"], "b");
    maps.get("second").await.unwrap();
    let listed = succeeds(euston(home).args(["image", "inspect", "app:v1"])).await;
    assert!(listed.contains("component"), "{listed}");

    dev.interrupt().await;
    let error = fails(euston(home).args(["image", "list"])).await;
    assert!(error.contains("start one with `euston dev`"), "{error}");
    let kept = succeeds(euston(home).args(["kubeconfig", "--data-dir", &data])).await;
    assert!(kept.contains("current-context: euston"), "{kept}");
}

#[tokio::test]
async fn mistakes_are_found_before_anything_starts() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let error = fails(euston(home).args(["dev", "--api-port", &port])).await;
    assert!(
        error.contains("choose another port with --api-port"),
        "{error}"
    );
    let error = fails(euston(home).args(["dev", "--agent-port", &port])).await;
    assert!(error.contains("another port with --agent-port"), "{error}");
    let error = fails(euston(home).args(["dev", "-f", "/none.yaml"])).await;
    assert!(
        error.contains("cannot read the manifest /none.yaml"),
        "{error}"
    );
    let broken = home.join("broken.yaml");
    std::fs::write(&broken, "a: [").unwrap();
    let error = fails(euston(home).args(["dev", "-f", &broken.display().to_string()])).await;
    assert!(error.contains("is not valid YAML"), "{error}");
}

/// Serves one HTTP response on loopback, and returns its URL.
async fn serve_once(body: &'static str) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/app.yaml", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
        while !lines.next_line().await.unwrap().unwrap().is_empty() {}
        let length = body.len();
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}");
        let mut stream = lines.into_inner();
        stream.write_all(response.as_bytes()).await.unwrap();
    });
    url
}

#[tokio::test]
async fn manifests_come_from_standard_input_and_urls_in_any_order() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let input = "
apiVersion: example.com/v1
kind: Oven
metadata: {name: one, namespace: shop, resourceVersion: '77', uid: 6a0c3f1e-0000-4000-8000-000000000001}
spec: {mode: 0644, unset: ~}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop, namespace: shop, annotations: {scheduler.alpha.kubernetes.io/node-selector: a=b}}
";
    let url = serve_once(
        "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ovens.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: ovens, kind: Oven}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
",
    )
    .await;
    std::fs::write(home.join("input"), input).unwrap();
    let input = std::fs::File::open(home.join("input")).unwrap();
    let mut dev = Dev::with_input(home, &["-f", "-", "-f", &url], input.into()).await;
    let request = http::Request::get("/apis/example.com/v1/namespaces/shop/ovens/one");
    let request = request.body(Vec::new()).unwrap();
    let oven: Value = dev.client().await.request(request).await.unwrap();
    assert_eq!(oven["spec"], json!({"mode": 420}));
    let mut stderr = dev.process.stderr.take().unwrap();
    dev.interrupt().await;
    let mut log = String::new();
    stderr.read_to_string(&mut log).await.unwrap();
    let warning =
        "Warning: Namespace shop (standard input, document 2): metadata.annotations[scheduler";
    assert!(log.contains(warning), "{log}");
}

#[tokio::test]
async fn a_rejected_object_is_reported_with_its_file_and_document() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
    for (second, expect) in [
        (format!("{map}dta: {{a: b}}"), "unknown field \"dta\""),
        (map.replace("v1", "v9"), "kind ConfigMap of v9\n"),
    ] {
        std::fs::write(home.join("app.yaml"), format!("{map}---\n{second}")).unwrap();
        let (api, agent) = (free_port().to_string(), free_port().to_string());
        let mut command = euston(home);
        command.current_dir(home).args(["dev", "-f", "app.yaml"]);
        let error = fails(command.args(["--api-port", &api, "--agent-port", &agent])).await;
        assert!(error.contains("(app.yaml, document 2)"), "{error}");
        assert!(error.contains(expect), "{error}");
    }
}

#[tokio::test]
async fn an_extended_resource_is_allocatable_while_it_is_in_the_capacity() {
    let home = tempfile::tempdir().unwrap();
    let dev = Dev::start(home.path(), &[]).await;
    let nodes: Api<Node> = Api::all(dev.client().await);
    for amount in [Some("4"), Some("2"), None] {
        let patch = Patch::Merge(json!({"status": {"capacity": {"example.com/oven": amount}}}));
        let params = PatchParams::default();
        nodes.patch_status("node-1", &params, &patch).await.unwrap();
        let copied = await_condition(nodes.clone(), "node-1", |node: Option<&Node>| {
            json!(node)["status"]["allocatable"]["example.com/oven"].as_str() == amount
        });
        timeout(PATIENCE, copied).await.unwrap().unwrap();
    }
    dev.interrupt().await;
}

#[tokio::test]
async fn a_new_cluster_serves_every_built_in_kind_when_it_is_ready() {
    let home = tempfile::tempdir().unwrap();
    let dev = Dev::start(home.path(), &["--cloud-provider=local"]).await;
    let client = dev.client().await;
    let collections = [
        "cloud.euston.dev/v1/nodepools",
        "core.spinkube.dev/v1alpha1/spinappexecutors",
        "eventing.knative.dev/v1/triggers",
        "gateway.networking.k8s.io/v1/grpcroutes",
        "serving.knative.dev/v1beta1/domainmappings",
        "sources.knative.dev/v1/pingsources",
    ];
    let lists = collections.map(async |collection| {
        let request = http::Request::get(format!("/apis/{collection}"));
        let listed = client.request_text(request.body(Vec::new()).unwrap()).await;
        listed.expect(collection);
    });
    futures::future::join_all(lists).await;
    dev.interrupt().await;
}

#[tokio::test]
async fn a_users_folder_keeps_its_files_and_its_mode() {
    let home = tempfile::tempdir().unwrap();
    let (home, folder) = (home.path(), home.path().join("project"));
    std::fs::create_dir(&folder).unwrap();
    std::fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let (kubeconfig, data) = (folder.join("kubeconfig"), folder.display().to_string());
    std::fs::write(&kubeconfig, "mine").unwrap();
    let port = free_port().to_string();
    let error = fails(euston(home).args(["dev", "--api-port", &port, "--data-dir", &data])).await;
    assert!(error.contains("would overwrite kubeconfig"), "{error}");
    assert_eq!(std::fs::read_to_string(&kubeconfig).unwrap(), "mine");
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 1);

    std::fs::rename(&kubeconfig, folder.join("notes")).unwrap();
    for _ in 0..2 {
        let dev = Dev::start(home, &["--data-dir", &data]).await;
        assert_eq!([mode(&folder), mode(&folder.join("store"))], [0o755, 0o700]);
        dev.interrupt().await;
    }
}

#[tokio::test]
async fn image_inspect_gets_credentials_from_dockers_helper() {
    // It has no images, but says so only to the user `u` with the password `s`.
    let registry = axum::Router::new().fallback(async |headers: http::HeaderMap| {
        let given = headers.get(http::header::AUTHORIZATION);
        let status = match given.is_some_and(|given| given == "Basic dTpz") {
            true => http::StatusCode::NOT_FOUND,
            false => http::StatusCode::UNAUTHORIZED,
        };
        (status, [("www-authenticate", "Basic realm=\"test\"")])
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = listener.local_addr().unwrap().to_string();
    let server = tokio::spawn(axum::serve(listener, registry).into_future());

    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    // A shell runs the file `get`. A script that was just written may be busy in another test's child process.
    std::os::unix::fs::symlink("/bin/sh", home.join("docker-credential-test")).unwrap();
    let script = format!(
        r#"read -r server; [ "$server" = {host} ] && echo '{{"Username":"u","Secret":"s"}}'"#
    );
    std::fs::write(home.join("get"), script).unwrap();
    for (store, expect) in [
        ("test", None),
        ("absent", Some("docker-credential-absent failed")),
    ] {
        let config = json!({"auths": {&host: {}}, "credsStore": store});
        std::fs::write(home.join("config.json"), format!("\u{feff}{config}")).unwrap();
        let mut inspect = euston(home);
        inspect.env("DOCKER_CONFIG", home).env("PATH", home);
        inspect.args(["image", "inspect", &format!("{host}/app:v1")]);
        let error = fails(inspect.current_dir(home)).await;
        let is_anonymous = error.contains("its credentials are missing");
        assert_eq!(is_anonymous, expect.is_some(), "{error}");
        assert!(error.contains(expect.unwrap_or("app:v1")), "{error}");
    }
    server.abort();
}

#[tokio::test]
async fn a_node_port_that_is_in_use_gets_no_url() {
    let home = tempfile::tempdir().unwrap();
    let [free, taken, of_ingresses] = [(); 3].map(|()| free_node_port());
    let _other_program = TcpListener::bind(("127.0.0.1", taken)).unwrap();
    let ports = [free, taken, of_ingresses]
        .map(|port| json!({"name": format!("p{port}"), "port": port, "nodePort": port}));
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"type": "NodePort", "ports": ports},
    });
    let manifest = home.path().join("service.json");
    std::fs::write(&manifest, service.to_string()).unwrap();
    let ingress = format!("--ingress-http={of_ingresses}");
    let dev = Dev::start(home.path(), &["-f", manifest.to_str().unwrap(), &ingress]).await;

    let urls = &dev.summary["services"][0]["urls"];
    assert_eq!(*urls, json!([format!("http://127.0.0.1:{free}")]));
    std::net::TcpStream::connect(("127.0.0.1", free)).unwrap();
    let problems = dev.summary["problems"].to_string();
    for expected in [
        format!("default/web is not served on port {taken}: Address already in use"),
        format!("port {of_ingresses}: it is the port for Ingresses"),
    ] {
        assert!(problems.contains(&expected), "{problems}");
    }
    dev.interrupt().await;
}
