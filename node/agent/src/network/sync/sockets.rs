//! Opens the sockets of Gateways, and lists the open ones on the Node for the Gateways' status.

use super::gateway_api::Gateways;
use super::secrets::SecretSync;
use crate::config::AgentConfig;
use euston_client::{Api, Informer};
use euston_gateway::model::{OPEN_SOCKETS, Socket};
use euston_network::Gateway;
use euston_network::internal::Sockets;
use euston_shares::{Ledger, Tenant};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The sockets of all Gateways. Beyond a namespace's share, the listeners of its newest Gateways are not opened.
const SOCKETS_MAX: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Between updates, and until the next attempt after an error.
pub(super) const RETRY: Duration = Duration::from_secs(2);

pub(super) struct SocketSync {
    sockets: Sockets,
    /// The standard ones for HTTP and HTTPS.
    pub(super) ports: [Option<u16>; 2],
    /// Those that could not be opened.
    failed: BTreeSet<Socket>,
    /// The value of [`OPEN_SOCKETS`], once it is known.
    open: watch::Sender<Option<String>>,
}

/// The sockets, each with the creation time of its oldest Gateway, which decides the protocol of a port.
fn wanted(gateways: &Gateways) -> BTreeMap<Socket, i64> {
    let mut oldest_first = Vec::from_iter(gateways.values());
    oldest_first.sort_by_key(|gateway| &gateway.precedence);
    let (mut wanted, mut shares) = (BTreeMap::new(), Ledger::new(SOCKETS_MAX, 0));
    for gateway in oldest_first {
        let tenant = Tenant::namespace(gateway.precedence.namespace.clone());
        for socket in gateway.listeners.iter().flat_map(|one| &one.sockets) {
            let is_taken = [false, true]
                .iter()
                .any(|&tls| wanted.contains_key(&Socket { tls, ..*socket }));
            if !socket.is_standard() && !is_taken && shares.try_add(&tenant, 1) {
                wanted.insert(*socket, gateway.precedence.created);
            }
        }
    }
    wanted
}

impl SocketSync {
    pub(super) fn new(gateway: &Gateway) -> Self {
        Self {
            sockets: gateway.sockets(),
            ports: [gateway.http(), gateway.https()],
            failed: BTreeSet::new(),
            open: watch::Sender::default(),
        }
    }

    /// Whether a port may have become free, or have gone to a Service.
    pub(super) fn needs_updates(&self) -> bool {
        !self.failed.is_empty()
            || self
                .open
                .borrow()
                .as_ref()
                .is_some_and(|list| !list.is_empty())
    }

    /// A node whose gateway is off opens none.
    pub(super) async fn update(&mut self, gateways: &Gateways, secrets: &mut SecretSync) {
        let wanted = wanted(gateways)
            .into_iter()
            .filter(|_| self.ports != [None, None]);
        let wanted = BTreeMap::from_iter(
            wanted.map(|(socket, created)| (socket, (secrets.certificates(socket), created))),
        );
        let errors = self.sockets.listen(&wanted).await;
        for (socket, error) in errors
            .iter()
            .filter(|(socket, _)| !self.failed.contains(socket))
        {
            // A Gateway's own address is usually on one node.
            if error.kind() != ErrorKind::AddrNotAvailable {
                tracing::warn!(%socket, %error, "cannot listen for a Gateway; retrying");
            }
        }
        self.failed = errors.into_keys().collect();
        let open = wanted.keys().filter(|socket| !self.failed.contains(socket));
        let text = Some(Vec::from_iter(open.map(Socket::to_string)).join(","));
        self.open
            .send_if_modified(|known| std::mem::replace(known, text.clone()) != text);
    }

    /// Keeps the Node's annotation current.
    pub(super) fn report(
        &self,
        config: Arc<AgentConfig>,
        nodes: Informer<Node>,
    ) -> impl Future<Output = ()> + use<> {
        let (changed, name) = (self.open.clone(), config.node_name.clone());
        nodes.on_change(move |delta| {
            if delta
                .new
                .is_some_and(|node| node.metadata.name.as_ref() == Some(&name))
            {
                changed.send_modify(|_| {});
            }
        });
        let mut open = self.open.subscribe();
        async move {
            let (api, name) = (Api::<Node>::all(config.client.clone()), &config.node_name);
            while open.changed().await.is_ok() {
                let (Some(text), Some(node)) =
                    (open.borrow_and_update().clone(), nodes.get("", name))
                else {
                    continue;
                };
                let text = Some(&text).filter(|text| !text.is_empty());
                if node
                    .metadata
                    .annotations
                    .as_ref()
                    .and_then(|all| all.get(OPEN_SOCKETS))
                    == text
                {
                    continue;
                }
                let patch =
                    Patch::Merge(json!({"metadata": {"annotations": {OPEN_SOCKETS: text}}}));
                let written = timeout(
                    REQUEST_TIMEOUT,
                    api.patch(name, &PatchParams::default(), &patch),
                )
                .await;
                if !matches!(written, Ok(Ok(_))) {
                    sleep(RETRY).await;
                    open.mark_changed();
                }
            }
        }
    }
}
