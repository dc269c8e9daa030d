//! Pulls from external registries, over real connections to a local registry that requires
//! authentication, stalls, sends wrong data, or disconnects.

mod protocol;
mod providers;
mod spin;

use std::io::Write;
use std::net::SocketAddr;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use euston_images::{Credential, Digest, Keyring, Puller, Registry};
use futures::StreamExt;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;
use tower::ServiceExt;

const WASM: &[u8] = b"\0asm\x0d\0\x01\0";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const TAR: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// How the registry treats its callers.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Manner {
    Open,
    /// It wants `user:secret`.
    Basic,
    /// It wants a token, which `user:secret` gets.
    Token,
    /// It issues tokens without credentials.
    AnonymousToken,
    /// As `Basic`, and blobs redirect to another host, which must not receive the password.
    Redirects,
    /// It redirects forever.
    Circles,
    /// Blobs have other bytes than their digests say.
    Lies,
    /// A manifest requested by digest has other content.
    LiesAboutManifests,
    /// Blobs break off in the middle.
    Vanishes,
    /// It sends more than it announced.
    Babbles,
    /// Its manifests never end.
    Floods,
}

struct Site {
    address: SocketAddr,
    registry: Router,
    _held: (tempfile::TempDir, Registry, AbortOnDropHandle<()>),
}

async fn listen(router: Router) -> (SocketAddr, AbortOnDropHandle<()>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serving = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    (address, AbortOnDropHandle::new(serving))
}

async fn site(manner: Manner) -> Site {
    let dir = tempfile::tempdir().unwrap();
    let registry = Registry::open(dir.path()).unwrap();
    let behave = move |request: Request, next: Next| answer(manner, request, next);
    let router = registry.router().layer(middleware::from_fn(behave));
    let (address, serving) = listen(router).await;
    Site {
        address,
        registry: registry.router(),
        _held: (dir, registry, serving),
    }
}

fn basic(headers: &HeaderMap) -> bool {
    let secret = format!("Basic {}", STANDARD.encode("user:secret"));
    headers
        .get(header::AUTHORIZATION)
        .is_some_and(|value| *value == secret)
}

fn challenge(text: String) -> Response {
    let body = json!({"errors": [{"code": "UNAUTHORIZED", "message": "who are you?"}]});
    let headers = [(header::WWW_AUTHENTICATE, text)];
    (StatusCode::UNAUTHORIZED, headers, body.to_string()).into_response()
}

async fn answer(manner: Manner, request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let host = request.headers()[header::HOST].to_str().unwrap().to_owned();
    let headers = request.headers().clone();
    let is_blob = path.contains("/blobs/");
    let is_manifest = path.contains("/manifests/");
    match manner {
        Manner::Basic if !basic(&headers) => return challenge("Basic realm=\"x\"".into()),
        Manner::Token | Manner::AnonymousToken if path == "/token" => {
            let query = request.uri().query().unwrap();
            assert_eq!(query, "service=s&scope=repository%3Ateam%2Fapp%3Apull");
            return if manner == Manner::AnonymousToken || basic(&headers) {
                let token = json!({"token": "t0ken", "access_token": "t0ken", "expires_in": 60});
                token.to_string().into_response()
            } else {
                (StatusCode::UNAUTHORIZED, "wrong password").into_response()
            };
        }
        Manner::Token | Manner::AnonymousToken => {
            let token = headers.get(header::AUTHORIZATION);
            if token.is_none_or(|value| value != "Bearer t0ken") {
                let realm = format!("http://{host}/token");
                return challenge(format!("Bearer realm=\"{realm}\",service=\"s\""));
            }
        }
        Manner::Redirects if host.starts_with("localhost") => {
            assert!(!headers.contains_key(header::AUTHORIZATION));
        }
        Manner::Redirects if !basic(&headers) => return challenge("Basic realm=\"x\"".into()),
        Manner::Redirects if is_blob => {
            let port = host.rsplit(':').next().unwrap();
            let to = format!("http://localhost:{port}{path}");
            return (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, to)]).into_response();
        }
        Manner::Circles if is_blob => {
            return (StatusCode::FOUND, [(header::LOCATION, path)]).into_response();
        }
        Manner::Lies if is_blob => return Bytes::from_static(b"\0asm\x01\0\0\0").into_response(),
        Manner::LiesAboutManifests if is_manifest => return "{}".into_response(),
        Manner::Vanishes if is_blob => {
            let half = async { Ok(Bytes::from_static(&WASM[..4])) };
            let gone = async {
                // The first half is on its way.
                tokio::task::yield_now().await;
                Err(std::io::Error::other("gone"))
            };
            let pieces = futures::stream::once(half).chain(futures::stream::once(gone));
            return Body::from_stream(pieces).into_response();
        }
        Manner::Babbles if is_blob => {
            let endless = futures::stream::repeat(Bytes::from_static(&[0; 8192]));
            return Body::from_stream(endless.map(Ok::<_, std::io::Error>)).into_response();
        }
        Manner::Floods if is_manifest => {
            let endless = futures::stream::repeat(Bytes::from_static(&[b' '; 8192]));
            return Body::from_stream(endless.map(Ok::<_, std::io::Error>)).into_response();
        }
        _ => {}
    }
    next.run(request).await
}

fn descriptor(media_type: &str, bytes: &[u8]) -> Value {
    json!({"mediaType": media_type, "digest": Digest::of(bytes), "size": bytes.len()})
}

impl Site {
    /// Stores content directly, bypassing the simulated behaviour.
    async fn put(&self, path: &str, kind: &str, body: &[u8]) {
        let request = http::Request::builder()
            .method(if path.contains("uploads") {
                "POST"
            } else {
                "PUT"
            })
            .uri(path)
            .header(header::CONTENT_TYPE, kind)
            .body(Body::from(body.to_vec()))
            .unwrap();
        let response = self.registry.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let text = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(status, StatusCode::CREATED, "{path}: {text:?}");
    }

    async fn blob(&self, media_type: &str, bytes: &[u8]) -> Value {
        let digest = Digest::of(bytes);
        let path = format!("/v2/team/app/blobs/uploads/?digest={digest}");
        self.put(&path, "application/octet-stream", bytes).await;
        descriptor(media_type, bytes)
    }

    /// Stores an image and returns its manifest's descriptor.
    async fn image(&self, tag: &str, config: (&str, &[u8]), layers: &[(&str, &[u8])]) -> Value {
        let mut stored = Vec::new();
        for (media_type, bytes) in layers {
            stored.push(self.blob(media_type, bytes).await);
        }
        let config = self.blob(config.0, config.1).await;
        let manifest = json!({"schemaVersion": 2, "config": config, "layers": stored}).to_string();
        let path = format!("/v2/team/app/manifests/{tag}");
        self.put(&path, MANIFEST, manifest.as_bytes()).await;
        descriptor(MANIFEST, manifest.as_bytes())
    }

    async fn plain_image(&self) {
        let config = ("application/vnd.wasm.config.v0+json", &b"{}"[..]);
        self.image("v1", config, &[("application/wasm", WASM)])
            .await;
    }

    async fn pull(&self, tag: &str, keyring: &Keyring) -> Result<(Vec<u8>, Opened), String> {
        let name = format!("{}/team/app:{tag}", self.address);
        let puller = Puller::new(None, Vec::new());
        let opened = puller
            .find("pull image", &name.parse().unwrap(), keyring)
            .await
            .map_err(|e| e.to_string())?;
        let fetched = opened.found.fetch(Vec::new()).await;
        let (wasm, size) = fetched.map_err(|e| e.to_string())?;
        assert_eq!(size, wasm.len() as u64);
        Ok((wasm, opened.credential))
    }
}

type Opened = Option<Credential>;

fn keyring(entries: &[(&str, &str)]) -> Keyring {
    let mut keyring = Keyring::default();
    for (place, login) in entries {
        let auths = json!({"auths": {*place: {"auth": STANDARD.encode(login)}}});
        keyring
            .add_config_json(auths.to_string().as_bytes())
            .unwrap();
    }
    keyring
}

#[tokio::test]
async fn a_mirror_has_its_own_credentials_and_the_origin_is_the_fallback() {
    let (origin, mirror) = (site(Manner::Basic).await, site(Manner::Basic).await);
    let mirrors = vec![
        format!("{}=http://{}", origin.address, mirror.address)
            .parse()
            .unwrap(),
    ];
    let settings = euston_images::RegistrySettings {
        mirrors,
        ..Default::default()
    };
    let puller = Puller::new(None, Vec::new()).with_registries(settings);
    let image = format!("{}/team/app:v1", origin.address).parse().unwrap();
    let pulls_with_login_of = async |site: &Site| {
        let keyring = keyring(&[(&site.address.to_string(), "user:secret")]);
        puller.find("pull image", &image, &keyring).await.is_ok()
    };
    mirror.plain_image().await;
    assert!(pulls_with_login_of(&mirror).await);
    assert!(
        !pulls_with_login_of(&origin).await,
        "the mirror got the origin's password"
    );
    origin.plain_image().await;
    assert!(pulls_with_login_of(&origin).await);
}

#[tokio::test]
async fn registries_learn_who_asks_in_the_way_they_want() {
    let nobody = keyring(&[]);
    for (manner, needs_password) in [
        (Manner::Open, false),
        (Manner::AnonymousToken, false),
        (Manner::Basic, true),
        (Manner::Redirects, true),
        (Manner::Token, true),
    ] {
        let site = site(manner).await;
        site.plain_image().await;
        let host = site.address.to_string();
        let without = site.pull("v1", &nobody).await;
        if needs_password {
            let error = without.unwrap_err();
            assert!(
                error.contains("401") && error.contains("imagePullSecrets"),
                "{manner:?}: {error}"
            );
            let error = site.pull("v1", &keyring(&[(&host, "user:wrong")])).await;
            let error = error.unwrap_err();
            assert!(
                error.contains("401") && !error.contains("imagePullSecrets"),
                "{error}"
            );
            assert!(!error.contains("wrong\""), "{error}");
        } else {
            assert_eq!(without, Ok((WASM.to_vec(), None)), "{manner:?}");
        }
        // The more specific credential is wrong and is tried first; the other is accepted.
        let path = format!("{host}/team");
        let keys = keyring(&[(&host, "user:secret"), (&path, "user:wrong")]);
        let (wasm, opened) = site.pull("v1", &keys).await.unwrap();
        assert_eq!(wasm, WASM, "{manner:?}");
        assert!(opened.is_some());
    }
}

#[tokio::test]
async fn a_registry_that_misbehaves_is_described() {
    for (manner, expect) in [
        (Manner::Circles, "redirects more than 5 times"),
        (Manner::Lies, "arrived with the digest"),
        (Manner::Vanishes, "was interrupted"),
        (
            Manner::Babbles,
            "the blob is larger than its manifest states",
        ),
        (Manner::Floods, "was interrupted: length limit exceeded"),
    ] {
        let site = site(manner).await;
        site.plain_image().await;
        let error = site.pull("v1", &keyring(&[])).await.unwrap_err();
        assert!(error.contains(expect), "{manner:?}: {error}");
        assert!(error.contains("team/app:v1"), "{manner:?}: {error}");
    }
    let site = site(Manner::LiesAboutManifests).await;
    let name = format!("{}/team/app@{}", site.address, Digest::of(b"x"));
    let find = async |name: String| {
        let (name, keys) = (name.parse().unwrap(), keyring(&[]));
        let puller = Puller::new(None, Vec::new());
        let found = puller.find("pull image", &name, &keys).await;
        found.unwrap_err().to_string()
    };
    let error = find(name).await;
    assert!(error.contains("the manifest arrived with"), "{error}");

    // A closed port.
    let error = find("127.0.0.1:1/team/app:v9".to_owned()).await;
    assert!(error.contains("refused"), "{error}");
}

fn tar_gzip(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, path, *bytes).unwrap();
    }
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&tar.into_inner().unwrap()).unwrap();
    gzip.finish().unwrap()
}

#[tokio::test]
async fn every_layout_of_wasm_images_is_pulled_and_linux_is_refused() {
    let site = site(Manner::Open).await;
    let nobody = keyring(&[]);
    let content = "application/vnd.wasm.content.layer.v1+wasm";
    for (tag, config, layer) in [
        (
            "cncf",
            "application/vnd.wasm.config.v0+json",
            "application/wasm",
        ),
        ("legacy", "application/vnd.wasm.config.v1+json", content),
        (
            "spin",
            "application/vnd.fermyon.spin.application.v1+config",
            content,
        ),
    ] {
        site.image(tag, (config, b"{}"), &[(layer, WASM)]).await;
        assert_eq!(site.pull(tag, &nobody).await.unwrap().0, WASM, "{tag}");
    }

    // As `docker buildx build --platform wasi/wasm` makes them, the program in the lower of two layers.
    let wasi =
        json!({"os": "wasi", "architecture": "wasm", "config": {"Entrypoint": ["/app.wasm"]}});
    let program = tar_gzip(&[("app.wasm", WASM), ("other.wasm", b"x")]);
    let files = tar_gzip(&[("static/index.html", b"hello")]);
    let layers = [(TAR, &program[..]), (TAR, &files[..])];
    let wasi = site
        .image(
            "runwasi",
            (OCI_CONFIG, wasi.to_string().as_bytes()),
            &layers,
        )
        .await;
    assert_eq!(site.pull("runwasi", &nobody).await.unwrap().0, WASM);

    let linux = json!({"os": "linux", "architecture": "amd64"});
    let linux = site
        .image("linux", (OCI_CONFIG, linux.to_string().as_bytes()), &layers)
        .await;
    let error = site.pull("linux", &nobody).await.unwrap_err();
    assert!(
        error.contains("it is a Linux container image (linux/amd64)"),
        "{error}"
    );

    let on = |mut descriptor: Value, os: &str, architecture: &str| {
        descriptor["platform"] = json!({"os": os, "architecture": architecture});
        descriptor
    };
    let index = |entries: &[Value]| {
        json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries}).to_string()
    };
    let both = index(&[
        on(linux.clone(), "linux", "amd64"),
        on(wasi, "wasi", "wasm"),
    ]);
    site.put("/v2/team/app/manifests/both", INDEX, both.as_bytes())
        .await;
    assert_eq!(site.pull("both", &nobody).await.unwrap().0, WASM);
    let only_linux = index(&[on(linux, "linux", "amd64")]);
    site.put("/v2/team/app/manifests/nginx", INDEX, only_linux.as_bytes())
        .await;
    let error = site.pull("nginx", &nobody).await.unwrap_err();
    assert!(
        error.contains("it is a Linux container image (linux/amd64)"),
        "{error}"
    );
    let error = site.pull("none", &nobody).await.unwrap_err();
    assert!(
        error.contains("is not in the registry 127.0.0.1"),
        "{error}"
    );
}

#[tokio::test]
async fn a_client_that_others_wrote_pushes_and_pulls() {
    use oci_client::client::{ClientConfig, ClientProtocol, Config, ImageLayer};
    use oci_client::secrets::RegistryAuth;

    // Fails if it is set already, which is as good.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let site = site(Manner::Basic).await;
    let client = oci_client::Client::new(ClientConfig {
        protocol: ClientProtocol::Http,
        ..ClientConfig::default()
    });
    let auth = RegistryAuth::Basic("user".into(), "secret".into());
    let name = format!("{}/team/app:v1", site.address);
    let reference: oci_client::Reference = name.parse().unwrap();
    // Larger than one of its chunks.
    let wasm = [WASM, &vec![0; 5 << 20]].concat();
    let layer = ImageLayer::new(wasm.clone(), "application/wasm".into(), None);
    let config = Config::new(
        &b"{}"[..],
        "application/vnd.wasm.config.v0+json".into(),
        None,
    );
    client
        .push(&reference, &[layer], config, &auth, None)
        .await
        .unwrap();
    let pulled = client
        .pull(&reference, &auth, vec!["application/wasm"])
        .await
        .unwrap();
    assert_eq!(pulled.layers[0].data, wasm);
    let host = site.address.to_string();
    let keys = keyring(&[(&host, "user:secret")]);
    assert_eq!(site.pull("v1", &keys).await.unwrap().0, wasm);
}

#[tokio::test]
async fn a_program_is_handed_over_before_the_files_are_unpacked() {
    let site = site(Manner::Open).await;
    let (config, files) = (
        ("application/vnd.wasm.config.v0+json", &b"{}"[..]),
        tar_gzip(&[("a", b"x")]),
    );
    for (layer, is_valid) in [(&files[..], true), (&files[..20], false)] {
        site.image("v1", config, &[(TAR, layer), ("application/wasm", WASM)])
            .await;
        let name = format!("{}/team/app:v1", site.address).parse().unwrap();
        let opened = Puller::new(None, Vec::new())
            .find("pull", &name, &keyring(&[]))
            .await
            .unwrap();
        let (dir, program) = (tempfile::tempdir().unwrap(), std::sync::OnceLock::new());
        let on_program = |file, size| program.set((file, size)).unwrap();
        let unpacked = opened
            .found
            .unpack_beside(dir.path(), None, &on_program)
            .await;
        assert_eq!(unpacked.is_ok(), is_valid);
        let ((mut file, size), mut wasm) = (program.into_inner().unwrap(), Vec::new());
        std::io::copy(&mut file, &mut wasm).unwrap();
        assert_eq!((&wasm[..], size), (WASM, WASM.len() as u64));
    }
}
