//! Spin applications in each of their layouts.

use std::collections::BTreeMap;
use std::fs;

use euston_images::{ImageClient, Package};
use euston_spin::Project;

use super::*;

const DESCRIPTION: &str = "application/vnd.fermyon.spin.application.v1+config";
const COMPONENT: &str = "application/vnd.wasm.content.layer.v1+wasm";
const ARCHIVE: &str = "application/vnd.wasm.content.bundle.v1.tar+gzip";
const LIBRARY: &[u8] = b"\0asm\x0d\0\x01\0\0\x02\x01x";
const SPIN_TOML: &str = r#"
spin_manifest_version = 2
application.name = "app"
trigger.http = [{ route = "/...", component = "web" }]
[component.web]
source = "web.wasm"
files = [{ source = "static", destination = "/" }]
dependencies."a:b/c" = { path = "lib.wasm" }
"#;

impl Site {
    /// The binaries and files of the first component of `team/app:v1`, read from disk.
    async fn component(&self) -> Result<BTreeMap<String, Vec<u8>>, String> {
        let name = format!("{}/team/app:v1", self.address).parse().unwrap();
        let opened = Puller::new(None, Vec::new())
            .find("pull", &name, &keyring(&[]))
            .await
            .unwrap();
        let dir = tempfile::tempdir().unwrap();
        let bundle = opened
            .found
            .unpack(dir.path())
            .await
            .map_err(|e| e.to_string())?;
        let spin = bundle.spin().unwrap();
        let component = &spin.app().components[0];
        let wasm = |source| spin.read_wasm(source).unwrap().to_vec();
        let mut found = BTreeMap::from([("source".to_owned(), wasm(&component.source))]);
        for (name, dependency) in &component.dependencies {
            found.insert(name.clone(), wasm(&dependency.source));
        }
        for file in &component.files {
            let path = spin.files(component).unwrap().join(&file.path);
            found.insert(file.path.clone(), fs::read(path).unwrap());
        }
        Ok(found)
    }
}

#[tokio::test]
async fn a_pushed_project_is_pulled_with_all_its_files() {
    let site = site(Manner::Open).await;
    let client = kube::Client::new(site.registry.clone(), "default");
    // Two binaries and the description, and a layer per large file or one archive.
    for (files, layers) in [(3, 6), (500, 4)] {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| fs::write(dir.path().join(name), bytes).unwrap();
        fs::create_dir_all(dir.path().join("static/d")).unwrap();
        write("spin.toml", SPIN_TOML.as_bytes());
        write("web.wasm", WASM);
        write("lib.wasm", LIBRARY);
        let mut expect: BTreeMap<_, _> = (0..files)
            .map(|n| (format!("d/{n}"), format!("{n:200}").into_bytes()))
            .collect();
        expect.extend([
            ("inline".into(), b"oat".into()),
            ("same".into(), expect["d/0"].clone()),
        ]);
        expect
            .iter()
            .for_each(|(name, bytes)| write(&format!("static/{name}"), bytes));
        expect.extend([
            ("source".into(), WASM.into()),
            ("a:b/c".into(), LIBRARY.into()),
        ]);

        let package = || Package::spin(&Project::load(dir.path()).unwrap()).unwrap();
        ImageClient::new(client.clone())
            .push_package("team/app:v1", &package())
            .await
            .unwrap();
        assert_eq!(site.component().await.unwrap(), expect);
        let by_digest =
            http::Request::get(format!("/v2/team/app/manifests/{}", package().digest()));
        let manifest: Value = client
            .request(by_digest.body(Vec::new()).unwrap())
            .await
            .unwrap();
        assert_eq!(manifest["layers"].as_array().unwrap().len(), layers);
    }
}

#[tokio::test]
async fn the_description_may_be_the_config_and_must_match_the_layers() {
    let site = site(Manner::Open).await;
    let archive = tar_gzip(&[("another-name", b"text")]);
    for (path, content, expect) in [
        ("a", "text", Ok(())),
        ("a", "other", Err("is in none of its layers")),
        ("../a", "text", Err("outside the guest's root")),
    ] {
        let app = json!({
            "spin_lock_version": 0,
            "triggers": [{"id": "t", "trigger_type": "http", "trigger_config": {"component": "c", "route": "/"}}],
            "components": [{
                "id": "c",
                "source": {"content_type": "application/wasm", "digest": Digest::of(WASM)},
                "files": [{"path": path, "digest": Digest::of(content.as_bytes())}],
            }],
        });
        site.image(
            "v1",
            (DESCRIPTION, app.to_string().as_bytes()),
            &[(COMPONENT, WASM), (ARCHIVE, &archive)],
        )
        .await;
        match (site.component().await, expect) {
            (Ok(files), Ok(())) => assert_eq!(files["a"], b"text"),
            (Err(error), Err(expect)) => assert!(error.contains(expect), "{error}"),
            unexpected => panic!("{unexpected:?}"),
        }
    }
}

#[tokio::test]
async fn a_file_system_with_a_manifest_is_an_application_confined_to_it() {
    let site = site(Manner::Open).await;
    let pull = async |manifest: &str| {
        let layer = tar_gzip(&[
            ("spin.toml", manifest.as_bytes()),
            ("web.wasm", WASM),
            ("lib.wasm", LIBRARY),
            ("static/a", b"text"),
        ]);
        site.image(
            "v1",
            (OCI_CONFIG, br#"{"os": "wasi", "architecture": "wasm"}"#),
            &[(TAR, &layer)],
        )
        .await;
        site.component().await
    };
    let files = pull(SPIN_TOML).await.unwrap();
    assert_eq!([&files["source"], &files["a"]], [WASM, b"text"]);
    let outside = tempfile::NamedTempFile::new().unwrap();
    fs::write(&outside, WASM).unwrap();
    let manifest = SPIN_TOML.replace("web.wasm", outside.path().to_str().unwrap());
    let error = pull(&manifest).await.unwrap_err();
    assert!(error.contains("does not exist"), "{error}");
}
