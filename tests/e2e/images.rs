//! Images from an external registry that requires authentication, and images that provide files.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use euston_images::{Digest, ImageClient, Registry};
use euston_tests::wait::until;
use k8s_openapi::api::core::v1::{Node, Pod, Secret, ServiceAccount};
use kube::api::{Api, LogParams, PostParams};
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::{Cluster, guest};
use crate::reasons::state;

/// A registry with `team/counter:v1`, for `user` with the password `secret`.
struct Private {
    address: SocketAddr,
    /// If set, the registry is unavailable.
    down: Arc<AtomicBool>,
    _held: (tempfile::TempDir, Registry, AbortOnDropHandle<()>),
}

impl Private {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let registry = Registry::open(dir.path()).unwrap();
        let images = ImageClient::new(kube::Client::new(registry.router(), "default"));
        let wasm = std::fs::read(guest("counter.wasm")).unwrap();
        images.push("team/counter:v1", wasm.into()).await.unwrap();
        let down = Arc::new(AtomicBool::new(false));
        let looked_at = down.clone();
        let door = move |request: Request, next: Next| {
            let down = looked_at.load(Ordering::SeqCst);
            door(down, request, next)
        };
        let router = registry.router().layer(middleware::from_fn(door));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serving = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self {
            address,
            down,
            _held: (dir, registry, AbortOnDropHandle::new(serving)),
        }
    }
}

async fn door(down: bool, request: Request, next: Next) -> Response {
    if down {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    let login = format!("Basic {}", STANDARD.encode("user:secret"));
    match request.headers().get(header::AUTHORIZATION) {
        Some(value) if *value == login => next.run(request).await,
        _ => {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"private\"")];
            (StatusCode::UNAUTHORIZED, challenge).into_response()
        }
    }
}

#[tokio::test]
async fn images_are_pulled_from_a_mirror_with_a_private_ca() {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let images = ImageClient::new(kube::Client::new(registry.router(), "default"));
    let wasm = std::fs::read(guest("counter.wasm")).unwrap();
    images
        .push("cache/team/counter:v1", wasm.into())
        .await
        .unwrap();
    let identity = test_support::Identity::self_signed(&["127.0.0.1"]);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mirror = format!(
        "127.0.0.1:1=https://{}/cache",
        listener.local_addr().unwrap()
    );
    let tls = Arc::new(crate::outbound::server_config(&identity));
    let serving = euston_tls::serve(
        listener,
        tls,
        registry.router(),
        Default::default(),
        Default::default(),
    );
    let _serving = AbortOnDropHandle::new(tokio::spawn(serving));
    let ca = dir.path().join("ca.pem");
    std::fs::write(&ca, &identity.ca).unwrap();

    let mirrors = [
        "--registry-mirror",
        "*=http://127.0.0.1:1",
        "--registry-mirror",
        &mirror,
    ];
    for (more, expect) in [
        (&["--registry-ca", ca.to_str().unwrap()][..], "Succeeded"),
        (&[], "add the certificate itself"),
    ] {
        let cluster = Cluster::start(&[&mirrors, more].concat());
        let pods: Api<Pod> = Api::default_namespaced(cluster.client().await);
        let container =
            json!({"name": "main", "image": "127.0.0.1:1/team/counter:v1", "args": ["1"]});
        let pod = json!({"metadata": {"name": "a"}, "spec": {"restartPolicy": "Never", "containers": [container]}});
        pods.create(
            &PostParams::default(),
            &serde_json::from_value(pod).unwrap(),
        )
        .await
        .unwrap();
        until(expect, async || {
            let state = state(&pods.get("a").await.unwrap());
            state.contains(expect).then_some(()).ok_or(state)
        })
        .await;
    }
}

#[tokio::test]
async fn a_credential_provider_serves_all_pods_of_its_node() {
    use std::os::unix::fs::PermissionsExt;
    let private = Private::start().await;
    let (dir, host) = (tempfile::tempdir().unwrap(), private.address.to_string());
    let version = "credentialprovider.kubelet.k8s.io/v1";
    let response = json!({
        "apiVersion": version, "kind": "CredentialProviderResponse", "cacheKeyType": "Registry",
        "auth": {&host: {"username": "user", "password": "secret"}},
    });
    let (program, config) = (dir.path().join("login"), dir.path().join("providers.yaml"));
    std::fs::write(&program, format!("#!/bin/sh\necho '{response}'\n")).unwrap();
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
    let yaml = format!(
        "apiVersion: kubelet.config.k8s.io/v1\nkind: CredentialProviderConfig\nproviders:\n\
         - {{name: login, matchImages: ['{host}'], defaultCacheDuration: 0s, apiVersion: {version}}}\n"
    );
    std::fs::write(&config, yaml).unwrap();
    let cluster = Cluster::start(&[
        &format!("--image-credential-provider-config={}", config.display()),
        &format!(
            "--image-credential-provider-bin-dir={}",
            dir.path().display()
        ),
    ]);
    let pods: Api<Pod> = Api::default_namespaced(cluster.client().await);
    for (name, policy) in [("first", "Always"), ("stored", "Never")] {
        let image = format!("{host}/team/counter:v1");
        let container =
            json!({"name": "main", "image": image, "args": ["1"], "imagePullPolicy": policy});
        let pod = json!({"metadata": {"name": name}, "spec": {"restartPolicy": "Never", "containers": [container]}});
        let pod = serde_json::from_value(pod).unwrap();
        pods.create(&PostParams::default(), &pod).await.unwrap();
        until(name, async || {
            let state = state(&pods.get(name).await.unwrap());
            state.contains("Succeeded").then_some(()).ok_or(state)
        })
        .await;
    }
}

#[tokio::test]
async fn private_images_run_for_pods_that_have_the_secret() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    let private = Private::start().await;
    let host = private.address.to_string();
    let image = format!("{host}/team/counter:v1");

    let auths = json!({"auths": {&host: {"username": "user", "password": "secret"}}});
    let secret: Secret = serde_json::from_value(json!({
        "metadata": {"name": "login"},
        "type": "kubernetes.io/dockerconfigjson",
        "data": {".dockerconfigjson": STANDARD.encode(auths.to_string())},
    }))
    .unwrap();
    let create = PostParams::default();
    let secrets: Api<Secret> = Api::namespaced(client.clone(), "default");
    secrets.create(&create, &secret).await.unwrap();
    let account: ServiceAccount = serde_json::from_value(json!({
        "metadata": {"name": "puller"}, "imagePullSecrets": [{"name": "login"}],
    }))
    .unwrap();
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), "default");
    accounts.create(&create, &account).await.unwrap();

    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let run = async |name: &str, policy: &str, more: Value, wanted: &[&str]| {
        let mut spec = json!({"restartPolicy": "Never", "containers": [
            {"name": "main", "image": image, "args": ["2"], "imagePullPolicy": policy},
        ]});
        let more = more.as_object().unwrap().clone();
        spec.as_object_mut().unwrap().extend(more);
        let pod = json!({"metadata": {"name": name}, "spec": spec});
        let pod = serde_json::from_value(pod).unwrap();
        pods.create(&create, &pod).await.unwrap();
        until(name, async || {
            let state = state(&pods.get(name).await.unwrap());
            match wanted.iter().all(|w| state.contains(w)) {
                true => Ok(()),
                false => Err(state),
            }
        })
        .await;
    };
    let by_pod = json!({"imagePullSecrets": [{"name": "login"}]});
    let by_account = json!({"serviceAccountName": "puller"});
    let nothing = json!({});
    let denied = ["Pending", "ImagePull", "401", "imagePullSecrets"];
    run("stranger", "IfNotPresent", nothing.clone(), &denied).await;
    run("by-pod", "Always", by_pod.clone(), &["Succeeded"]).await;
    run("by-account", "Always", by_account, &["Succeeded"]).await;
    // The image is cached on the node now, but still requires credentials.
    run("late-stranger", "IfNotPresent", nothing.clone(), &denied).await;
    let never = ["Pending", "ErrImageNeverPull", "does not have"];
    run("never", "Never", nothing, &never).await;

    let nodes: Api<Node> = Api::all(client);
    until("the node lists its image", async || {
        let status = nodes.get("node-1").await.unwrap().status.unwrap();
        let images = status.images.unwrap_or_default();
        let mut names = images.iter().flat_map(|i| i.names.iter().flatten());
        match names.any(|name| *name == image) {
            true => Ok(()),
            false => Err(format!("{images:?}")),
        }
    })
    .await;

    // Cached images keep working without the registry.
    private.down.store(true, Ordering::SeqCst);
    run("offline", "IfNotPresent", by_pod.clone(), &["Succeeded"]).await;
    run(
        "offline-always",
        "Always",
        by_pod,
        &["Pending", "ImagePull"],
    )
    .await;
}

/// Sends something to the cluster's registry.
async fn put(client: &kube::Client, path: String, media_type: &str, bytes: Vec<u8>) {
    let request = http::Request::put(path).header(header::CONTENT_TYPE, media_type);
    let answer = client.send(request.body(bytes.into()).unwrap()).await;
    assert_eq!(answer.unwrap().status(), StatusCode::CREATED);
}

/// Pushes an artifact of one file, as `oras push` does.
async fn push_file(client: &kube::Client, name: &str, file: &str, text: &str) {
    let mut blobs = Vec::new();
    for bytes in ["{}", text] {
        let begin = http::Request::post(format!("/v2/{name}/blobs/uploads/"));
        let begun = client.send(begin.body(Vec::new().into()).unwrap()).await;
        let begun = begun.unwrap();
        let place = begun.headers()[header::LOCATION].to_str().unwrap();
        let digest = Digest::of(bytes.as_bytes()).to_string();
        let place = format!("{place}?digest={digest}");
        put(client, place, "application/octet-stream", bytes.into()).await;
        blobs.push(json!({"mediaType": "text/plain", "digest": digest, "size": bytes.len()}));
    }
    blobs[1]["annotations"] = json!({"org.opencontainers.image.title": file});
    let media_type = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({"schemaVersion": 2, "mediaType": media_type, "config": blobs[0], "layers": [blobs[1]]});
    let path = format!("/v2/{name}/manifests/v1");
    put(client, path, media_type, manifest.to_string().into()).await;
}

#[tokio::test]
async fn the_files_of_an_image_are_a_volume() {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["toolbox"]);
    let client = cluster.client().await;
    push_file(&client, "site", "pages/index.html", "cookies").await;
    let pods: Api<Pod> = Api::namespaced(client, "default");
    for (name, words, code, says) in [
        (
            "reads",
            &["cat", "/site/pages/index.html", "/index"][..],
            0,
            "cookiescookies",
        ),
        (
            "writes",
            &["write", "/site/new", "x"],
            1,
            "write /site/new x: ",
        ),
    ] {
        let pod = json!({"metadata": {"name": name}, "spec": {
            "restartPolicy": "Never",
            "volumes": [{"name": "site", "image": {"reference": "site:v1"}}],
            "containers": [{"name": "main", "image": "toolbox:v1", "args": words, "volumeMounts": [
                {"name": "site", "mountPath": "/site"},
                {"name": "site", "mountPath": "/index", "subPath": "pages/index.html"},
            ]}],
        }});
        let pod = serde_json::from_value(pod).unwrap();
        pods.create(&PostParams::default(), &pod).await.unwrap();
        until(name, async || {
            let pod = serde_json::to_value(pods.get(name).await.unwrap()).unwrap();
            let state = &pod["status"]["containerStatuses"][0]["state"];
            match state["terminated"]["exitCode"] == code {
                true => Ok(()),
                false => Err(state.to_string()),
            }
        })
        .await;
        let log = pods.logs(name, &LogParams::default()).await.unwrap();
        assert!(log.contains(says), "{log}");
    }
}
