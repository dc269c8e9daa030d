//! Reads of buckets on a node's link to its server.

use euston_tests::wait::until;
use serde_json::json;

use crate::harness::installation::{Installation, on};
use crate::harness::web;

async fn posted_batches(client: &kube::Client) -> u64 {
    let request = http::Request::get("/metrics").body(Vec::new()).unwrap();
    let text = client.request_text(request).await.unwrap();
    let is_counter = |line: &&str| {
        line.starts_with("euston_route_requests_total") && line.contains("bucket.batch")
    };
    let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    text.lines().filter(is_counter).map(value).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_get_sees_the_last_write_without_a_request_also_after_a_reload_of_the_server() {
    let host = Installation::new();
    let (server, _agent) = (host.server(&json!({})), host.agent());
    host.run(("tally", "tally"), 30_001, on("w1"), json!({}))
        .await;
    let url = host.url(101, 30_001).await;
    for reloads in [false, true] {
        if reloads {
            host.reload("s1").await.unwrap();
        }
        let client = server.client().await;
        until("a get uses a link", || async {
            let written = web::get_once(&url).await?;
            let before = posted_batches(&client).await;
            assert!(before > 0);
            assert_eq!(web::get_once(&format!("{url}/get")).await, Ok(written));
            let is_linked = posted_batches(&client).await == before;
            is_linked.then_some(()).ok_or("it was posted".to_owned())
        })
        .await;
    }
}
