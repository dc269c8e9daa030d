//! The node's images against a registry that can be switched off.

use super::collect::Disk;
use super::*;
use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::IntoResponse;
use euston_images::{Digest, Registry};
use euston_sandbox::RuntimeConfig;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

/// A module with an empty `_start`.
const WASM: &[u8] = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x07\x0a\x01\x06_start\0\0\x0a\x04\x01\x02\0\x0b";
const NAME: &str = "app:v1";

struct Fixture {
    dir: tempfile::TempDir,
    client: kube::Client,
    runtime: Runtime,
    down: Arc<AtomicBool>,
    /// The methods of the requests to the registry.
    requests: Arc<Mutex<Vec<Method>>>,
    _registry: Registry,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("pods")).unwrap();
        let registry = Registry::open(&dir.path().join("registry")).unwrap();
        let (down, requests) = (
            Arc::<AtomicBool>::default(),
            Arc::<Mutex<Vec<_>>>::default(),
        );
        let (is_down, seen) = (down.clone(), requests.clone());
        let gate = move |request: Request, next: Next| {
            if request.uri().path().starts_with("/v2/") {
                seen.lock().push(request.method().clone());
            }
            let down = is_down.load(Ordering::SeqCst);
            async move {
                match down {
                    true => StatusCode::BAD_GATEWAY.into_response(),
                    false => next.run(request).await,
                }
            }
        };
        Self {
            client: kube::Client::new(
                registry.router().layer(middleware::from_fn(gate)),
                "default",
            ),
            runtime: Runtime::new(RuntimeConfig::new(dir.path().join("code"))).unwrap(),
            dir,
            down,
            requests,
            _registry: registry,
        }
    }

    /// Pushes the program and a file `note`, and returns the image's digest.
    async fn push(&self, note: &str) -> Digest {
        let send = async |request: http::request::Builder, body: &[u8]| {
            self.client
                .request_text(request.body(body.to_vec()).unwrap())
                .await
                .unwrap();
        };
        let mut blobs = Vec::new();
        for (title, bytes) in [
            ("config", &b"{}"[..]),
            ("app.wasm", WASM),
            ("note", note.as_bytes()),
        ] {
            let digest = Digest::of(bytes);
            send(
                http::Request::post(format!("/v2/app/blobs/uploads/?digest={digest}")),
                bytes,
            )
            .await;
            blobs.push(json!({"digest": digest, "size": bytes.len(), "annotations": {"org.opencontainers.image.title": title}}));
        }
        let manifest =
            json!({"schemaVersion": 2, "config": blobs[0], "layers": &blobs[1..]}).to_string();
        send(
            http::Request::put("/v2/app/manifests/v1"),
            manifest.as_bytes(),
        )
        .await;
        Digest::of(manifest.as_bytes())
    }

    /// As an agent does when it starts.
    fn open(&self) -> Images {
        let (dir, puller) = (
            self.dir.path(),
            Puller::new(Some(self.client.clone()), Vec::new()),
        );
        Images::open(
            dir.join("images"),
            dir.join("pods"),
            self.runtime.clone(),
            puller,
        )
        .unwrap()
    }

    async fn ensure(&self, images: &Images, policy: PullPolicy) -> LoadedImage {
        let pod = PodEvents {
            recorder: &EventRecorder::new(self.client.clone(), "test", None),
            about: &ObjectReference::default(),
        };
        let secrets = PullSecrets::default();
        images
            .ensure(NAME, policy, Instant::now(), &secrets, pod)
            .await
            .unwrap()
            .loaded
    }

    async fn unpacked(&self, images: &Images, policy: PullPolicy) -> Arc<Unpacked> {
        match self.ensure(images, policy).await {
            LoadedImage::Bundle(unpacked) => unpacked,
            LoadedImage::Program(_) => panic!("the image has no files"),
        }
    }

    async fn note(&self, images: &Images, policy: PullPolicy) -> String {
        let root = self.unpacked(images, policy).await.bundle.root().unwrap();
        fs::read_to_string(root.join("note")).unwrap()
    }
}

#[tokio::test]
async fn a_tag_is_rechecked_with_head() {
    let fixture = Fixture::new();
    let images = fixture.open();
    for note in ["one", "two"] {
        fixture.push(note).await;
        assert_eq!(fixture.note(&images, PullPolicy::Always).await, note);
        fixture.requests.lock().clear();
        assert_eq!(fixture.note(&images, PullPolicy::Always).await, note);
        assert_eq!(*fixture.requests.lock(), [Method::HEAD]);
    }
    fixture.push("fixed").await;
    assert_eq!(fixture.note(&images, PullPolicy::IfNotPresent).await, "two");
    images.recheck_next_time(NAME);
    assert_eq!(
        fixture.note(&images, PullPolicy::IfNotPresent).await,
        "fixed"
    );
}

#[tokio::test]
async fn after_a_restart_only_a_damaged_image_needs_the_registry() {
    let (fixture, policy) = (Fixture::new(), PullPolicy::IfNotPresent);
    fixture.push("one").await;
    let root = fixture
        .unpacked(&fixture.open(), policy)
        .await
        .bundle
        .root()
        .unwrap();
    fixture.down.store(true, Ordering::SeqCst);
    assert_eq!(fixture.note(&fixture.open(), policy).await, "one");
    fixture.down.store(false, Ordering::SeqCst);
    fs::write(root.join("note"), "").unwrap();
    assert_eq!(fixture.note(&fixture.open(), policy).await, "one");
}

#[tokio::test]
async fn an_image_stored_by_version_0_1_0_runs_offline_and_is_completed_online() {
    let (fixture, policy) = (Fixture::new(), PullPolicy::IfNotPresent);
    let id = format!("app@{}", fixture.push("one").await);
    fixture.push("the tag has moved").await;
    let (dir, content) = (
        fixture.dir.path().join("images"),
        blake3::hash(WASM).to_string(),
    );
    let index = json!({
        "salt": "",
        "names": {NAME: {"id": id, "content": content, "access": "everybody"}},
        "contents": {&content: {"bytes": WASM.len(), "used": 1}},
    });
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("index.json"), index.to_string()).unwrap();
    fs::write(dir.join(format!("{content}.wasm")), WASM).unwrap();
    fixture.down.store(true, Ordering::SeqCst);
    let loaded = fixture.ensure(&fixture.open(), policy).await;
    assert!(matches!(loaded, LoadedImage::Program(image) if image.digest() == content));
    fixture.down.store(false, Ordering::SeqCst);
    assert_eq!(fixture.note(&fixture.open(), policy).await, "one");
}

#[tokio::test]
async fn an_unpacked_image_and_its_code_are_collected_once_unused() {
    let fixture = Fixture::new();
    let content = store::bundle_of(fixture.push("one").await);
    fixture.ensure(&fixture.open(), PullPolicy::Always).await;
    // Recently used images are never collected.
    let path = fixture.dir.path().join("images/index.json");
    let mut index: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    index["contents"][&content]["used"] = json!(1);
    fs::write(path, index.to_string()).unwrap();

    let images = fixture.open();
    let in_use = images.shared.open_bundle(&content).await.unwrap();
    let file = in_use.bundle.default_program().unwrap();
    let digest = in_use
        .program(file.clone(), euston_shares::Tenant::CLUSTER, None)
        .await
        .unwrap()
        .digest();
    let present = || [file.exists(), fixture.runtime.code_bytes(&digest) > 0];
    let full = Disk {
        budget: 0,
        total: 0,
        free: 0,
    };
    images.collect(&HashSet::new(), full).await;
    assert_eq!(present(), [true; 2]);
    drop(in_use);
    images.collect(&HashSet::new(), full).await;
    assert_eq!(present(), [false; 2]);
}
