//! Lets a server's node use the other servers' data log while its own server's copy is damaged or being replaced.

use euston_client::{ServerAddress, Servers};
use euston_data::log::{self, Call, Confirm};
use http::Request;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::{ATTEMPT_TIMEOUT, encode};

/// The route that lists the servers' URLs.
const SERVERS_PATH: &str = "/euston/v1/servers";
/// Between attempts to return to the node's own server.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct Fallback {
    own: (kube::Client, ServerAddress),
    others: (kube::Client, Servers),
    is_probing: AtomicBool,
    is_active: AtomicBool,
}

impl Fallback {
    pub(super) fn new(
        own: (kube::Client, ServerAddress),
        others: (kube::Client, Servers),
    ) -> Arc<Self> {
        Arc::new(Self {
            own,
            others,
            is_probing: false.into(),
            is_active: false.into(),
        })
    }

    /// The client of the other servers, while it is to be used.
    pub(super) fn client(&self) -> Option<&kube::Client> {
        self.is_active
            .load(Ordering::Relaxed)
            .then_some(&self.others.0)
    }

    /// Uses the other servers until the own one serves a call for this database.
    pub(super) fn activate(self: &Arc<Self>, namespace: String, name: String) {
        if self.is_probing.swap(true, Ordering::AcqRel) {
            return;
        }
        // It has no token, and so no effect, but needs a current copy.
        let call = Some(Call::Confirm(Confirm::default()));
        let (probe, weak) = (
            log::Request {
                namespace,
                name,
                call,
            },
            Arc::downgrade(self),
        );
        tokio::spawn(async move {
            while let Some(fallback) = weak.upgrade() {
                if let Ok(Some(others)) = timeout(ATTEMPT_TIMEOUT, fallback.other_servers()).await {
                    let exist = !others.is_empty();
                    fallback.others.1.set(others);
                    fallback.is_active.store(exist, Ordering::Relaxed);
                }
                sleep(PROBE_INTERVAL).await;
                if timeout(ATTEMPT_TIMEOUT, fallback.own_serves(&probe)).await == Ok(Some(true)) {
                    fallback.is_active.store(false, Ordering::Relaxed);
                    return fallback.is_probing.store(false, Ordering::Release);
                }
            }
        });
    }

    async fn other_servers(&self) -> Option<Vec<ServerAddress>> {
        let request = Request::get(SERVERS_PATH).body(Vec::new()).ok()?;
        let list: serde_json::Value = self.own.0.request(request).await.ok()?;
        let all = list["servers"]
            .as_array()?
            .iter()
            .filter_map(|url| url.as_str()?.parse().ok());
        Some(all.filter(|server| *server != self.own.1).collect())
    }

    async fn own_serves(&self, probe: &log::Request) -> Option<bool> {
        let response = self.own.0.send(encode(probe).ok()?).await.ok()?;
        Some(response.status().is_success())
    }
}
