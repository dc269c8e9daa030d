//! The README's demo.

use euston_tests::wait::until;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::json;
use test_support::loopback::free_node_port;

use crate::harness::cluster::{Cluster, guest};
use crate::harness::events::{euston, until_object};
use crate::harness::web::get_once;

/// With the arguments of `wasm-examples/shop.sh`, and another port, because that shop may be running.
#[tokio::test]
async fn the_cookie_shop_serves_its_stock_and_packs_orders() {
    let image = |name: &str| format!("--image={name}:v1={}", guest(&format!("{name}.wasm")));
    let manifest = include_str!("../../wasm-examples/shop.yaml");
    let (file, port) = (tempfile::NamedTempFile::new().unwrap(), free_node_port());
    let manifest = manifest.replace("nodePort: 30080", &format!("nodePort: {port}"));
    std::fs::write(&file, manifest).unwrap();
    let manifest = file.path().to_str().unwrap();
    let url = format!("http://127.0.0.1:{port}/");
    let [backend, frontend, packer] = ["backend", "frontend", "packer"].map(image);
    let arguments = [&backend, &frontend, &packer, "-f", manifest];
    // The second start finds the Service with its own node port.
    let cluster = Cluster::start(&arguments).kill_and_restart_with(&arguments);
    let page = until("the shop serves", || get_once(&url)).await;
    assert!(page.contains("ginger snap"), "{page}");

    let client = cluster.client().await;
    let pods = "/api/v1/namespaces/default/pods?labelSelector=app%3Dpacker";
    until_object(&client, pods, |list| list["items"] == json!([])).await;
    let order = http::Request::post(format!("{url}order"));
    let order = order.body("cookie=ginger+snap".to_owned()).unwrap();
    let http = Client::builder(TokioExecutor::new()).build_http();
    assert_eq!(http.request(order).await.unwrap().status(), 202);
    until("the order is packed", || async {
        let (_, log) = euston(&cluster.kubeconfig(), &["app", "logs", "packer"]);
        log.contains("\"ginger snap\"").then_some(()).ok_or(log)
    })
    .await;
}
