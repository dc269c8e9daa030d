//! Waits for the kinds whose definitions the controllers install.

use std::time::Duration;

use http::{Request, StatusCode};
use kube::Client;
use kube::client::Body;
use tokio::time::{Instant, sleep, timeout_at};

const NODE_POOLS: &str = "/apis/cloud.euston.dev/v1/nodepools";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A user's own definition or admission policy can keep a kind from being served. The cluster then starts without it.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn served(client: &Client, has_cloud: bool) {
    let deadline = Instant::now() + TIMEOUT;
    let mut collections = euston_controllers::defined_collections();
    collections.extend(has_cloud.then(|| NODE_POOLS.to_owned()));
    for collection in collections {
        let wait = async {
            while is_unknown(client, &collection).await {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout_at(deadline, wait).await.is_err() {
            tracing::warn!(
                collection,
                "a built-in kind is not served; see `kubectl get crds`"
            );
            return;
        }
    }
}

async fn is_unknown(client: &Client, collection: &str) -> bool {
    let Ok(request) = Request::get(format!("{collection}?limit=1")).body(Body::empty()) else {
        return false;
    };
    let response = client.send(request).await;
    response.is_ok_and(|response| response.status() == StatusCode::NOT_FOUND)
}
