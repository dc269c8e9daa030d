//! Makes the agents fetch the list of servers. They do so only once a minute otherwise, and all that they know may be gone by then.

use std::time::Duration;

use euston_client::Api;
use euston_management::query;
use euston_tls::HttpsClient;
use futures::{StreamExt, stream};
use http::Method;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use tokio::time::timeout;

use crate::certificate::report::{LOCAL_PATH, Report};

const NODES_AT_ONCE: usize = 64;
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// For all nodes. It bounds the delay of a new server's promotion.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Announcer {
    pub(super) api: kube::Client,
    pub(super) peers: HttpsClient,
}

impl Announcer {
    pub(super) async fn announce(&self) {
        if !matches!(
            timeout(TIMEOUT, Box::pin(self.notify_all())).await,
            Ok(Ok(()))
        ) {
            tracing::warn!("agents may take a minute to learn of this server");
        }
    }

    async fn notify_all(&self) -> kube::Result<()> {
        let nodes: Api<Node> = Api::all(self.api.clone());
        let nodes = nodes.list(&ListParams::default()).await?.items;
        // The task that follows the CAs also follows the servers.
        let path = &format!("{LOCAL_PATH}/sync");
        let notify = |node: Node| async move {
            let url = euston_heartbeat::agent_address(&node).map(|at| format!("https://{at}"));
            // A node that is down fetches the list when it starts.
            let _ = query::<Report>(&self.peers, Method::POST, url, path, NODE_TIMEOUT).await;
        };
        stream::iter(nodes)
            .for_each_concurrent(NODES_AT_ONCE, notify)
            .await;
        Ok(())
    }
}
