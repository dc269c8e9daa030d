//! Builds images the way other tools do, and runs pods of them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use euston_images::Digest;
use euston_tests::wait::{PATIENCE, until};
use http_body_util::BodyExt;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, LogParams, PostParams};
use serde_json::{Value, json};
use std::process::{Command, Stdio};

use crate::cluster::{Cluster, binary, finish, guest};
use crate::reasons::state;

pub const TAR: &str = "application/vnd.oci.image.layer.v1.tar";
pub const TITLE: &str = "org.opencontainers.image.title";

pub type Files<'a> = &'a [(&'a str, &'a [u8])];

pub fn wasm(name: &str) -> Vec<u8> {
    std::fs::read(guest(&format!("{name}.wasm"))).unwrap()
}

#[derive(Clone)]
pub struct Blob {
    pub descriptor: Value,
    pub bytes: Vec<u8>,
}

pub fn blob(media_type: &str, bytes: impl Into<Vec<u8>>) -> Blob {
    let bytes = bytes.into();
    let descriptor =
        json!({"mediaType": media_type, "digest": Digest::of(&bytes), "size": bytes.len()});
    Blob { descriptor, bytes }
}

/// A layer. A name of the form `LINK->TARGET` is a symbolic link.
pub fn tar(files: Files<'_>) -> Blob {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        if let Some((link, target)) = name.split_once("->") {
            header.set_entry_type(tar::EntryType::Symlink);
            tar.append_link(&mut header, link, target).unwrap();
        } else {
            tar.append_data(&mut header, name, *bytes).unwrap();
        }
    }
    blob(TAR, tar.into_inner().unwrap())
}

pub fn config(os: &str, architecture: &str, config: &Value) -> Blob {
    let config = json!({"os": os, "architecture": architecture, "config": config});
    blob(
        "application/vnd.oci.image.config.v1+json",
        config.to_string(),
    )
}

pub struct Harness {
    pub cluster: Cluster,
    pub client: kube::Client,
    pods: Api<Pod>,
}

impl Harness {
    pub async fn start() -> Self {
        let cluster = Cluster::start(&[]);
        let client = cluster.client().await;
        Self {
            cluster,
            pods: Api::namespaced(client.clone(), "default"),
            client,
        }
    }

    /// Pushes `NAME:v1`.
    pub async fn push(&self, name: &str, config: &Blob, layers: &[Blob]) {
        for blob in layers.iter().chain([config]) {
            let path = format!(
                "/v2/{name}/blobs/uploads/?digest={}",
                Digest::of(&blob.bytes)
            );
            let upload = http::Request::post(path).body(blob.bytes.clone());
            self.client.request_text(upload.unwrap()).await.unwrap();
        }
        let layers: Vec<_> = layers.iter().map(|layer| &layer.descriptor).collect();
        let manifest = json!({"schemaVersion": 2, "config": config.descriptor, "layers": layers});
        let put = http::Request::put(format!("/v2/{name}/manifests/v1"))
            .body(manifest.to_string().into());
        self.client.request_text(put.unwrap()).await.unwrap();
    }

    pub async fn image(&self, name: &str, start: Value, layers: &[Blob]) {
        self.push(name, &config("wasip1", "wasm", &start), layers)
            .await;
    }

    /// A Spin application with the components `c0`, `c1`, ...: route, binary and files of each.
    pub async fn spin(&self, name: &str, routes: &[(&str, &[u8], Files<'_>)]) {
        let (mut layers, mut components, mut triggers) = (Vec::new(), Vec::new(), Vec::new());
        for (index, &(route, wasm, files)) in routes.iter().enumerate() {
            layers.push(blob("application/vnd.wasm.content.layer.v1+wasm", wasm));
            let files = files.iter().map(|&(path, bytes)| {
                let mut file = json!({"path": path, "digest": Digest::of(bytes)});
                match bytes.len() {
                    0..=128 => file["inline"] = STANDARD_NO_PAD.encode(bytes).into(),
                    _ => layers.push(blob("application/vnd.wasm.content.layer.v1+data", bytes)),
                }
                file
            });
            let id = format!("c{index}");
            components.push(json!({
                "id": id, "metadata": {"allowed_outbound_hosts": []}, "files": files.collect::<Value>(),
                "source": {"content_type": "application/wasm", "digest": Digest::of(wasm)},
            }));
            triggers.push(json!({"id": id, "trigger_type": "http", "trigger_config": {"component": id, "route": route}}));
        }
        let app = json!({"spin_lock_version": 1, "metadata": {"name": name}, "triggers": triggers, "components": components});
        let app = blob(
            "application/vnd.fermyon.spin.application.v1+config",
            app.to_string(),
        );
        let labels =
            json!({"Labels": {"com.fermyon.spin.lockedAppDigest": app.descriptor["digest"]}});
        layers.push(app);
        self.image(name, labels, &layers).await;
    }

    /// Creates a pod of `IMAGE:v1`, waits for a state that contains `wanted`, and returns its name.
    pub async fn pod(&self, image: &str, mut container: Value, wanted: &str) -> String {
        container["name"] = json!("main");
        container["image"] = json!(format!("{image}:v1"));
        container["ports"] = json!([{"containerPort": 80}]);
        let pod = json!({"metadata": {"generateName": "p-"}, "spec": {"restartPolicy": "Never", "containers": [container]}});
        let pod = self
            .pods
            .create(
                &PostParams::default(),
                &serde_json::from_value(pod).unwrap(),
            )
            .await;
        let name = pod.unwrap().metadata.name.unwrap();
        until(image, async || {
            let state = state(&self.pods.get(&name).await.unwrap());
            let stuck = ["Err", "Failed", "Succeeded"]
                .iter()
                .any(|end| state.contains(end));
            assert!(state.contains(wanted) || !stuck, "{container}: {state}");
            state.contains(wanted).then_some(()).ok_or(state)
        })
        .await;
        name
    }

    /// Runs a command to completion, checks that its log has all of `lines`, and returns the log.
    pub async fn prints(&self, image: &str, container: Value, lines: &[&str]) -> String {
        let name = self.pod(image, container, "Succeeded").await;
        let log = self.pods.logs(&name, &LogParams::default()).await.unwrap();
        for line in lines {
            assert!(
                log.lines().any(|l| l == *line),
                "{image}: no {line:?} in {log}"
            );
        }
        log
    }

    /// `STATUS BODY` of a request to a pod.
    pub async fn get(&self, pod: &str, path: &str) -> String {
        let request = http::Request::get(format!(
            "/api/v1/namespaces/default/pods/{pod}:80/proxy{path}"
        ));
        let exchange = async {
            let response = self
                .client
                .send(request.body(Vec::new().into()).unwrap())
                .await
                .unwrap();
            let status = response.status().as_u16();
            let body = response.into_body().collect().await.unwrap().to_bytes();
            format!("{status} {}", String::from_utf8_lossy(&body))
        };
        tokio::time::timeout(PATIENCE, exchange).await.unwrap()
    }

    /// Standard output and standard error of a successful `euston image ...`.
    pub fn cli(&self, args: &[&str]) -> [String; 2] {
        let mut command = Command::new(binary());
        command
            .arg("image")
            .args(args)
            .arg("--kubeconfig")
            .arg(self.cluster.kubeconfig());
        let child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let output = finish(child, "euston image");
        assert!(output.status.success(), "{output:?}");
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
    }

    pub fn inspect(&self, image: &str) -> Value {
        serde_json::from_str(&self.cli(&["inspect", image, "-o", "json"])[0]).unwrap()
    }
}
