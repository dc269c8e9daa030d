//! Static sites, and files in a project's image.

use std::fs;

use bytes::Bytes;
use euston_tests::wait::until;
use http::{Request, Response};
use http_body_util::BodyExt;
use test_support::loopback::free_node_port;

use crate::deploy::{euston, stdout};
use crate::harness::cluster::{Cluster, guest};
use crate::harness::events::until_object;
use crate::harness::site::assert_fails;
use crate::harness::web::{self, get_once};

fn write(cluster: &Cluster, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = cluster.dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

async fn get(url: &str, header: (&str, &str)) -> Response<Bytes> {
    let request = Request::get(url).header(header.0, header.1);
    let response = web::client().request(request.body(Default::default()).unwrap());
    let (head, body) = response.await.unwrap().into_parts();
    Response::from_parts(head, body.collect().await.unwrap().to_bytes())
}

async fn until_zero(cluster: &Cluster, name: &str) {
    let client = cluster.client().await;
    let deployment = format!("/apis/apps/v1/namespaces/default/deployments/{name}");
    until_object(&client, &deployment, |found| found["spec"]["replicas"] == 0).await;
    let pods = format!("/api/v1/namespaces/default/pods?labelSelector=app%3D{name}");
    until_object(&client, &pods, |found| found["items"][0].is_null()).await;
}

#[tokio::test]
async fn a_folder_is_served_updated_rolled_back_and_woken() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    // A site's Wasm is for browsers.
    let module = "\0asm\x01\0\0\0";
    write(
        &cluster,
        &[
            ("site/index.html", "one"),
            ("site/.env", "secret"),
            ("site/a.wasm", module),
        ],
    );
    let deploy = format!(
        "deploy site --replicas 2 --scale-to-zero 2s --node-port {}",
        free_node_port()
    );
    let url = stdout(&cluster, &deploy);
    let first = get(&url, ("accept", "*/*")).await;
    assert_eq!(first.body(), "one");
    let unchanged = ("if-none-match", first.headers()["etag"].to_str().unwrap());
    assert_eq!(get(&url, unchanged).await.status(), 304);
    assert_eq!(get_once(&format!("{url}/a.wasm")).await.unwrap(), module);
    assert_eq!(get(&format!("{url}/.env"), unchanged).await.status(), 404);
    assert!(stdout(&cluster, "image inspect site:deploy").contains("Runnable:  yes"));
    assert_fails(
        &euston(&cluster, "deploy site -e A=1"),
        "no guest that could use variables",
    );

    write(&cluster, &[("site/index.html", "two")]);
    stdout(&cluster, &deploy);
    assert_eq!(get(&url, unchanged).await.body(), "two");
    stdout(&cluster, "app rollback site");
    until("the first release serves", || async {
        let status = get(&url, unchanged).await.status();
        (status == 304).then_some(()).ok_or(status.to_string())
    })
    .await;
    until_zero(&cluster, "site").await;
    assert_eq!(get_once(&url).await.unwrap(), "one");

    write(
        &cluster,
        &[(
            "site/package.json",
            r#"{"scripts": {"build": "vite build"}}"#,
        )],
    );
    assert_fails(&euston(&cluster, &deploy), "run `euston init`");
}

#[test]
fn an_environment_file_stays_out_of_an_adapters_output() {
    let cluster = Cluster::start(&[]);
    let settings = "build = {adapter = 'python', entry = 'app.py'}";
    write(
        &cluster,
        &[
            ("shop/euston.toml", settings),
            ("shop/production", "KEY=secret"),
        ],
    );
    let digest = |copies: &[(&str, &str)]| {
        write(&cluster, copies);
        let wasm = cluster.dir.join("shop/.euston/build/app.wasm");
        fs::copy(guest("hello.wasm"), wasm).unwrap();
        let manifests = stdout(
            &cluster,
            "deploy shop --no-build --dry-run --env-file shop/production",
        );
        let image = manifests.lines().find(|line| line.contains("shop@sha256:"));
        image.unwrap().to_owned()
    };
    let first = digest(&[("shop/.euston/build/files/0/app.py", "")]);
    assert_eq!(
        digest(&[("shop/.euston/build/files/0/production", "KEY=secret")]),
        first
    );
    assert_ne!(digest(&[("shop/.euston/build/files/0/other", "")]), first);
}

#[tokio::test]
async fn a_project_has_files_and_a_site_beside_its_handler() {
    let cluster = Cluster::start(&[]);
    let settings = format!(
        "name = 'shop'\nsource = {:?}\nnode-port = {}\nscaling.to-zero = '2s'\n\
         files = {{'/menu' = 'menu', '/etc/motto' = 'motto'}}\n\
         static = {{directory = 'dist', fallback = 'app.html'}}",
        guest("hello.wasm"),
        free_node_port()
    );
    write(
        &cluster,
        &[
            ("shop/euston.toml", &settings),
            ("shop/menu/today/cookies", "ginger"),
            ("shop/menu/.env", "secret"),
            ("shop/motto", "fresh"),
            ("shop/dist/app.html", "page"),
        ],
    );
    let url = stdout(&cluster, "deploy shop");
    let check = async || {
        for (path, accept, expected) in [
            ("/file?path=/menu/today/cookies", "*/*", Some("ginger")),
            ("/file?path=/etc/motto", "*/*", Some("fresh")),
            ("/file?path=/menu/.env", "*/*", None),
            ("/file?path=/.euston/image.json", "*/*", None),
            ("/app.html", "*/*", Some("page")),
            ("/orders/7", "text/html", Some("page")),
            ("/orders/7", "*/*", None),
        ] {
            let response = get(&format!("{url}{path}"), ("accept", accept)).await;
            let body = response.status().is_success().then(|| &response.body()[..]);
            assert_eq!(body, expected.map(str::as_bytes), "{path}: {response:?}");
        }
        assert!(get_once(&url).await.unwrap().contains("Hello"));
    };
    check().await;
    until_zero(&cluster, "shop").await;
    check().await;
}
