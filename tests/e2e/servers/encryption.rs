//! Encryption at rest and file modes, checked in the files of running servers.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use serde_json::{Value, json};

use super::certificates::assert_fails;
use super::{Machine, Site, compat};
use crate::cluster::finish;

/// The Secret `recipe` of the format 1 fixture holds this, and so do those of these tests.
const SPICE: &str = "cardamom";
/// How a P-256 private key starts in PKCS #8, after its length.
const PKCS8: &[u8] = b"\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01";

/// `path` and everything below it, without symbolic links.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| !entry.path().is_symlink());
    entries
        .flat_map(|entry| tree(&entry.path()))
        .chain([path.to_owned()])
        .collect()
}

/// The kinds of plaintext in the files below `path`. Neither the log nor snapshots are compressed.
fn plaintext(path: &Path) -> Vec<&'static str> {
    let files = tree(path)
        .into_iter()
        .filter(|file| !file.ends_with("RESERVE"));
    let bytes = files.flat_map(fs::read).collect::<Vec<_>>().concat();
    assert!(bytes.len() > 10_000, "{path:?} holds no store");
    let text = String::from_utf8_lossy(&bytes);
    let has = |needle: &[u8]| text.contains(&*String::from_utf8_lossy(needle));
    let found = [
        (
            "Secret",
            has(SPICE.as_bytes()) || has(STANDARD.encode(SPICE).as_bytes()),
        ),
        ("signing key", has(PKCS8)),
        ("CA key", has(b"PRIVATE KEY")),
    ];
    found
        .into_iter()
        .filter(|kind| kind.1)
        .map(|kind| kind.0)
        .collect()
}

fn mode(path: &Path) -> Option<u32> {
    Some(path.metadata().ok()?.permissions().mode() & 0o777)
}

/// Checks everything but the contents of volumes.
#[track_caller]
fn assert_private(data: &Path) {
    for path in tree(data) {
        let parent = path.parent().unwrap().to_str().unwrap();
        let expect = if path.is_dir() { 0o700 } else { 0o600 };
        if let Some(mode) = mode(&path).filter(|_| !parent.contains("/volumes")) {
            assert_eq!(mode, expect, "{mode:o} {path:?}");
        }
    }
}

async fn secrets(server: &Machine) -> Api<Secret> {
    Api::default_namespaced(server.client().await)
}

async fn create_recipe(server: &Machine) {
    let secret = json!({"metadata": {"name": "recipe"}, "stringData": {"spice": SPICE}});
    let secret = serde_json::from_value(secret).unwrap();
    secrets(server)
        .await
        .create(&PostParams::default(), &secret)
        .await
        .unwrap();
}

async fn assert_serves_recipe(server: &Machine) {
    let recipe = secrets(server).await.get("recipe").await.unwrap();
    assert_eq!(recipe.data.unwrap()["spice"].0, SPICE.as_bytes());
}

async fn signing_keys(server: &Machine) -> Value {
    let request = http::Request::get("/openid/v1/jwks")
        .body(Vec::new())
        .unwrap();
    server.client().await.request(request).await.unwrap()
}

fn refused_start(site: &Site, number: u8, flags: &[&str]) -> Output {
    let mut server = site.command("server", &format!("s{number}"), number);
    let server = server.arg("--no-agent").args(flags).stderr(Stdio::piped());
    finish(server.spawn().unwrap(), "the server")
}

fn save(site: &Site, name: &str) -> PathBuf {
    let file = site.data(name);
    site.ask("s1", &["snapshot", "save", file.to_str().unwrap()]);
    file
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_removes_the_plaintext_of_format_1_from_every_member() {
    let site = Site::new();
    compat::unpack(&site);
    fs::rename(site.data("data"), site.data("s1")).unwrap();
    let mut s1 = compat::serves_everything(&site).await;
    let token = site.ask("s1", &["token", "create", "--role", "server"]);
    let token = token["token"].as_str().unwrap();
    let mut s2 = site.server(
        2,
        None,
        &["--no-agent", "--join", &site.url(1), "--token", token],
    );
    site.voters("s2", 2).await;
    let keys = signing_keys(&s1).await;
    let stores = ["s1/store", "s2/store"].map(|dir| site.data(dir));
    for store in &stores {
        assert_eq!(plaintext(store), ["Secret", "signing key"]);
    }
    assert_eq!(
        site.ask("s1", &["encryption", "status"])["dataKey"],
        Value::Null
    );
    assert_fails(
        &site.euston("s1", &["encryption", "rotate"]),
        "encryption is off",
    );

    let enabled = site.ask("s2", &["encryption", "enable"]);
    assert_eq!(
        [&enabled["plaintext"], &enabled["migrating"]],
        [&json!(0), &json!(false)]
    );
    for path in stores.iter().chain([&save(&site, "after.db")]) {
        assert_eq!(plaintext(path), [""; 0], "{path:?}");
    }
    assert_private(&site.data("s1"));
    assert_private(&site.data("s2"));
    let volumes = tree(&site.data("s1/nodes/s1/volumes"));
    let note = volumes.iter().find(|path| path.ends_with("note"));
    assert_eq!(mode(note.unwrap()), Some(0o644));

    assert_eq!(site.ask("s1", &["encryption", "rotate"])["dataKey"], 2);
    s2.kill();
    let s2 = site.server(2, None, &["--no-agent"]);
    assert_serves_recipe(&s2).await;
    s1.kill();
    assert_eq!(
        signing_keys(&compat::serves_everything(&site).await).await,
        keys
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_present_ca_restores_snapshots_from_before_and_after_its_rotation() {
    let site = Site::new();
    let server = site.server(1, None, &["--no-agent"]);
    create_recipe(&server).await;
    let copy_ca = |from: &str, to: &str| {
        fs::create_dir_all(site.data(to).join("pki")).unwrap();
        for file in ["pki/ca.crt", "pki/ca.key"] {
            fs::copy(site.data(from).join(file), site.data(to).join(file)).unwrap();
        }
    };
    let restore = |file: &Path, name: &str| {
        let (file, data) = (file.to_str().unwrap(), site.data(name));
        site.ask(
            "s1",
            &[
                "snapshot",
                "restore",
                file,
                "--name",
                name,
                "--data-dir",
                data.to_str().unwrap(),
            ],
        );
    };
    copy_ca("s1", "old");
    restore(&save(&site, "before.db"), "s2");
    site.ask("s1", &["certificate", "rotate-ca", "start"]);
    site.ask("s1", &["certificate", "rotate-ca", "finish"]);
    assert_eq!(plaintext(&site.data("s1/store")), [""; 0]);
    site.ask("s1", &["encryption", "rotate"]);
    restore(&save(&site, "after.db"), "s3");
    assert_private(&site.data("s3"));

    copy_ca("old", "s3");
    assert_fails(
        &refused_start(&site, 3, &[]),
        "copy the cluster's ca.crt and ca.key",
    );
    for number in [2, 3] {
        copy_ca("s1", &format!("s{number}"));
        assert_serves_recipe(&site.server(number, None, &["--no-agent"])).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_key_replaces_the_cas_once_every_server_has_it() {
    let site = Site::new();
    let files = ["one.yaml", "two.yaml"].map(|name| site.data(name));
    let write = |file: &Path, provider: &str, names: &[&str]| {
        let key = |name: &&str| json!({"name": name, "secret": STANDARD.encode(name.repeat(16))});
        let providers = json!([{provider: {"keys": names.iter().map(key).collect::<Vec<_>>()}}, {"identity": {}}]);
        let configuration = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": providers}],
        });
        fs::write(file, configuration.to_string()).unwrap();
    };
    let flags = [0, 1].map(|number| {
        let file = files[number].to_str().unwrap();
        [
            "--no-agent",
            "--encryption-provider-config",
            file,
            "--encryption-provider-config-automatic-reload",
        ]
    });
    write(&files[0], "aescbc", &["k1"]);
    assert_fails(
        &refused_start(&site, 1, &flags[0][1..]),
        "one.yaml: resources[0].providers[0].aescbc",
    );
    assert!(!site.data("s1").exists());

    let mut s1 = site.server(1, None, &["--no-agent"]);
    create_recipe(&s1).await;
    write(&files[1], "aesgcm", &["k1"]);
    let s2 = site.server(2, Some(1), &flags[1]);
    site.voters("s2", 2).await;
    let rotate = ["encryption", "rotate"];
    assert_fails(
        &site.euston("s2", &rotate),
        "nothing was changed: the first key of server",
    );
    s1.kill();
    write(&files[0], "aesgcm", &["k1"]);
    s1 = site.server(1, None, &flags[0]);
    assert_eq!(site.ask("s1", &rotate)["wrappedBy"]["name"], "k1");

    write(&files[0], "aesgcm", &["k2", "k1"]);
    write(&files[1], "aesgcm", &["k2"]);
    assert_fails(
        &site.euston("s1", &rotate),
        "server s2 lacks the provider key \"k1\"",
    );
    write(&files[1], "kms", &["k2"]);
    assert_fails(&site.euston("s1", &["encryption", "status"]), "two.yaml");
    write(&files[1], "aesgcm", &["k2", "k1"]);
    assert_eq!(site.ask("s1", &rotate)["wrappedBy"]["name"], "k2");
    assert_serves_recipe(&s2).await;

    // A server without that key is refused before it is a member.
    let (url, token, old) = (site.url(1), site.token("server"), site.data("old.yaml"));
    write(&old, "aesgcm", &["k1"]);
    let join = [
        "--join",
        &url,
        "--token",
        token.to_str().unwrap(),
        flags[0][1],
        old.to_str().unwrap(),
    ];
    for flags in [&join[..4], &join] {
        assert_fails(
            &refused_start(&site, 4, flags),
            "refuses: its Secrets are encrypted with the provider key \"k2\"",
        );
    }
    site.voters("s1", 2).await;
    let _s4 = site.server(4, Some(1), &flags[0]);

    // A backup holds the CA, which no longer opens it.
    let (archive, data) = (site.data("backup.tar"), site.data("s3"));
    let (archive, data) = (archive.to_str().unwrap(), data.to_str().unwrap());
    site.ask("s1", &["backup", "save", archive]);
    drop((s1, s2));
    site.ask(
        "s1",
        &[
            "backup",
            "restore",
            archive,
            "--name",
            "s3",
            "--data-dir",
            data,
        ],
    );
    assert_fails(
        &refused_start(&site, 3, &[]),
        "encrypted with the provider key \"k2\"",
    );
    write(&files[0], "aesgcm", &["k2"]);
    assert_serves_recipe(&site.server(3, None, &flags[0])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_of_a_new_server_and_agent_are_private() {
    let site = Site::new();
    let server = site.server(1, None, &["--no-agent"]);
    let _agent = site.agent(1);
    let client = server.client().await;
    site.ask(
        "s1",
        &[
            "image",
            "push",
            &crate::cluster::guest("hello.wasm"),
            "hello:v1",
        ],
    );
    let deployments = Api::default_namespaced(client.clone());
    let deployment = super::deployment("hello", 1);
    deployments
        .create(&PostParams::default(), &deployment)
        .await
        .unwrap();
    super::available(&client, "hello", 1).await;
    assert_private(&site.data("s1"));
    assert_private(&site.data("w1"));
}
