//! Static sites, and files in a project's image.

use std::fs;

use bytes::Bytes;
use euston_tests::wait::until;
use http::{Request, Response};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use test_support::loopback::free_node_port;

use crate::deploy::{euston, stdout};
use crate::harness::cluster::{Cluster, guest};
use crate::harness::events::{apply, until_object};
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

/// Creates the Secret `staff`, and an Ingress that sends a path of `shop.localhost` to `shop` with that password.
async fn protect(client: &kube::Client, path: &str) {
    let metadata = json!({"namespace": "default", "name": "staff"});
    let user = json!({"username": "a", "password": "b"});
    apply(
        client,
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": user}),
    )
    .await;
    let backend = json!({"service": {"name": "shop", "port": {"number": 80}}});
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
    let mut ingress = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata,
        "spec": {"rules": [{"host": "shop.localhost", "http": {"paths": paths}}]},
    });
    ingress["metadata"]["annotations"] = json!({"euston.dev/basic-auth-secret": "staff"});
    apply(client, ingress).await;
}

/// Waits until a path of `shop.localhost` has this status at a gateway.
async fn until_status(
    client: &kube::Client,
    path: &str,
    has_password: bool,
    status: u16,
) -> Response<()> {
    let nodes = crate::harness::events::get(client, "/api/v1/nodes").await;
    let (gateway, _) = web::gateway(
        client,
        nodes["items"][0]["metadata"]["name"].as_str().unwrap(),
    )
    .await;
    until(&format!("{path} gets {status}"), || async {
        let mut request =
            Request::get(format!("http://{gateway}{path}")).header("host", "shop.localhost");
        if has_password {
            request = request.header("authorization", "Basic YTpi");
        }
        let response = web::client().request(request.body(Default::default()).unwrap());
        let response = response.await.unwrap().map(drop);
        let found = response.status();
        (found == status)
            .then_some(response)
            .ok_or(found.to_string())
    })
    .await
}

#[tokio::test]
async fn replaced_assets_stay_unless_their_release_was_more_protected() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    let client = cluster.client().await;
    let deploy = |release: u8, settings: &str| {
        let _ = fs::remove_dir_all(cluster.dir.join("shop"));
        let settings =
            format!("domains = ['shop.localhost']\nstatic.directory = 'dist'\n{settings}");
        write(
            &cluster,
            &[
                ("shop/euston.toml", &settings),
                ("shop/dist/index.html", "home"),
                (&format!("shop/dist/{release}.html"), "page"),
                (
                    &format!("shop/dist/assets/Cart-B7xq2Lk{release}.js"),
                    "cart",
                ),
            ],
        );
        let result: Value =
            serde_json::from_str(&stdout(&cluster, "deploy shop --replicas 2 -o json")).unwrap();
        result["image"].as_str().unwrap().to_owned()
    };
    let asset = async |release: u8, status| {
        until_status(
            &client,
            &format!("/assets/Cart-B7xq2Lk{release}.js"),
            true,
            status,
        )
        .await
    };
    let private = "gateway.password-secret = 'staff'";
    deploy(1, "");
    let second = deploy(2, "");
    assert_eq!(deploy(2, ""), second);
    until_status(&client, "/1.html", false, 404).await;
    asset(1, 200).await;

    protect(&client, "/assets").await;
    assert_eq!(deploy(2, ""), second);
    deploy(3, "");
    asset(2, 404).await;

    deploy(4, private);
    deploy(5, private);
    until_status(&client, "/4.html", true, 404).await;
    asset(4, 200).await;
    deploy(5, "");
    asset(5, 200).await;
    asset(4, 404).await;
}

#[tokio::test]
async fn a_sites_rules_apply_under_the_protections_of_their_targets() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    let settings = format!(
        "name = 'shop'\nsource = {:?}\ndomains = ['shop.localhost']\nstatic.directory = 'dist'\n\
         protect-event-paths = true\nevents = {{subscriptions = [{{name = 'orders', path = '/orders'}}]}}",
        guest("hello.wasm")
    );
    write(
        &cluster,
        &[
            ("shop/euston.toml", &settings),
            ("shop/dist/index.html", "home"),
            ("shop/dist/admin.html", "secret"),
            ("shop/dist/orders", "secret"),
            ("shop/dist/admin/index.html", "secret"),
            ("shop/dist/_headers", "/*\r\n  X-Frame-Options: DENY\r\n"),
            (
                "shop/dist/_redirects",
                "/old /new\n/api/* https://api.example/:splat 200\n/v1/* /:splat 200!",
            ),
        ],
    );
    let output = euston(&cluster, "deploy shop");
    assert!(
        output.status.success()
            && String::from_utf8_lossy(&output.stderr)
                .contains("_redirects, line 2: the proxy rule"),
        "{output:?}"
    );
    protect(&client, "/admin").await;
    for (path, status, name, value) in [
        ("/admin/index.html", 401, "location", None),
        ("/v1/admin/", 307, "location", Some("/admin/index.html")),
        ("/admin.html", 307, "location", Some("/admin")),
        ("/v1/orders", 403, "etag", None),
        ("/v1/", 200, "x-frame-options", Some("DENY")),
        ("/old", 301, "location", Some("/new")),
        ("/_redirects", 404, "etag", None),
    ] {
        let response = until_status(&client, path, false, status).await;
        assert_eq!(
            response
                .headers()
                .get(name)
                .map(|value| value.to_str().unwrap()),
            value,
            "{path}"
        );
    }
    let again = stdout(&cluster, "deploy shop -o json");
    assert!(again.contains("the node port bypasses"), "{again}");
    write(&cluster, &[("shop/dist/_headers", "/*\n  Basic-Auth: a:b")]);
    assert_fails(
        &euston(&cluster, "deploy shop"),
        "Basic-Auth is not supported",
    );
}

#[tokio::test]
async fn one_projects_dist_replaces_anothers_only_by_name() {
    let cluster = Cluster::start(&[]);
    write(
        &cluster,
        &[
            ("shop/web/dist/index.html", "shop"),
            ("clone/shop/web/dist/index.html", "new shop"),
            ("blog/web/dist/index.html", "blog"),
        ],
    );
    let url = stdout(
        &cluster,
        &format!("deploy shop/web/dist --node-port {}", free_node_port()),
    );
    assert_fails(
        &euston(&cluster, "deploy blog/web/dist"),
        "deployed from \"shop/web/dist\"",
    );
    assert_eq!(get_once(&url).await.unwrap(), "shop");
    for (line, page) in [
        ("deploy clone/shop/web/dist", "new shop"),
        ("deploy blog/web/dist --name dist", "blog"),
    ] {
        stdout(&cluster, line);
        assert_eq!(get_once(&url).await.unwrap(), page);
    }
}
