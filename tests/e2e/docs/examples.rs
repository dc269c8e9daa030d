//! The examples that pages show are those of the repository, and work.

use euston_tests::wait::until;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::json;

use super::markdown::Page;
use super::{read, root};
use crate::cluster::{Cluster, guest};
use crate::events::support::{euston, until_object};
use crate::web::get_once;

#[test]
fn the_code_of_each_language_is_that_of_its_template() {
    let blocks = Page::parse(&read("docs/guides/languages.md")).blocks;
    let files = [
        "rust/src/lib.rs",
        "typescript/src/index.ts",
        "python/src/app.py",
    ];
    assert_eq!(blocks.len(), files.len());
    for (block, file) in blocks.iter().zip(files) {
        let source = read(&format!("cli/templates/{file}"));
        assert!(source.contains(&block.text), "{file}: {}", block.text);
    }
}

/// With the arguments of `wasm-examples/shop.sh`.
#[tokio::test]
async fn the_cookie_shop_serves_its_stock_and_packs_orders() {
    let image = |name: &str| format!("--image={name}:v1={}", guest(&format!("{name}.wasm")));
    let manifest = root().join("wasm-examples/shop.yaml");
    let manifest = manifest.to_str().unwrap();
    let [backend, frontend, packer] = ["backend", "frontend", "packer"].map(image);
    let cluster = Cluster::start(&[&backend, &frontend, &packer, "-f", manifest]);
    let page = until("the shop serves", || get_once("http://127.0.0.1:30080/")).await;
    assert!(page.contains("ginger snap"), "{page}");

    let client = cluster.client().await;
    let pods = "/api/v1/namespaces/default/pods?labelSelector=app%3Dpacker";
    until_object(&client, pods, |list| list["items"] == json!([])).await;
    let order = http::Request::post("http://127.0.0.1:30080/order");
    let order = order.body("cookie=ginger+snap".to_owned()).unwrap();
    let http = Client::builder(TokioExecutor::new()).build_http();
    assert_eq!(http.request(order).await.unwrap().status(), 202);
    until("the order is packed", || async {
        let (_, log) = euston(&cluster.kubeconfig(), &["app", "logs", "packer"]);
        log.contains("\"ginger snap\"").then_some(()).ok_or(log)
    })
    .await;
}
