//! Asks the addresses of members that do not respond whether this cluster is retired.

use std::path::PathBuf;
use std::time::Duration;

use euston_client::{SERVER_NAME, ServerAddress};
use euston_join::GroupId;
use euston_join::client::successor_ca;
use euston_management::query;
use euston_tls::{Certificate, HttpsClient, Trust};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Method;
use raft_store::Store;
use tokio::time::{sleep, timeout};

use super::marker::{self, Retired};
use super::service::{PATH, Proof};

/// Between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// For one round. A starting server uses a shorter limit.
const ROUND: Duration = Duration::from_secs(5);
/// Between checks of whether a member has begun to respond.
const POLL: Duration = Duration::from_millis(20);

pub(crate) struct Watch {
    pub(crate) store: Store,
    /// The store's directory.
    pub(crate) dir: PathBuf,
    pub(crate) trust: Trust,
    /// The addresses of `--join`, which may be a load balancer's.
    pub(crate) join: Vec<ServerAddress>,
}

impl Watch {
    /// Completes when the cluster is retired.
    pub(crate) async fn retired(&self) -> Retired {
        loop {
            if let Err(retired) = self.check(ROUND).await {
                return retired;
            }
            sleep(INTERVAL).await;
        }
    }

    /// One round of at most `limit`. It sends nothing while all members respond.
    pub(crate) async fn check(&self, limit: Duration) -> Result<(), Retired> {
        let attempt = |server: ServerAddress| async move {
            let responds = async {
                while self.suspects().contains(&server) {
                    sleep(POLL).await;
                }
            };
            tokio::select! {
                evidence = Box::pin(self.ask(&server)) => evidence,
                () = responds => None,
            }
        };
        let mut attempts: FuturesUnordered<_> = self.suspects().into_iter().map(attempt).collect();
        let first = async {
            while let Some(evidence) = attempts.next().await {
                if evidence.is_some() {
                    return evidence;
                }
            }
            None
        };
        match timeout(limit, first).await {
            Ok(Some(evidence)) => Err(marker::write(&self.dir, evidence)),
            _ => Ok(()),
        }
    }

    /// The API addresses at which another cluster may serve.
    fn suspects(&self) -> Vec<ServerAddress> {
        let (own, statuses) = (self.store.status().member_id, self.store.member_statuses());
        let (mut silent, mut others) = (Vec::new(), self.join.clone());
        for member in self.store.members() {
            let is_reachable = statuses.iter().any(|s| s.id == member.id && s.reachable);
            for address in member.client_urls.iter().filter_map(|url| url.parse().ok()) {
                others.retain(|other| *other != address);
                if member.id != own && !is_reachable {
                    silent.push(address);
                }
            }
        }
        if !silent.is_empty() {
            silent.append(&mut others);
        }
        silent
    }

    /// What `server` has proved, if it has retired this cluster.
    async fn ask(&self, server: &ServerAddress) -> Option<String> {
        let own = GroupId(self.store.status().cluster_id);
        let fetch = |ca_pem: String| async move {
            let client = HttpsClient::of_server(&ca_pem, SERVER_NAME, None)?;
            let (url, path) = (format!("https://{server}"), format!("{PATH}/{own}"));
            let proof: Option<Proof> = query(&client, Method::GET, Some(url), &path, ROUND).await?;
            anyhow::Ok(proof.filter(|proof| proof.retires(own, &ca_pem)))
        };
        let proof = match fetch(self.trust.pem()).await {
            Ok(proof) => proof?,
            // The new cluster may have rotated its CA.
            Err(_) => {
                let ca = Certificate::parse(&self.trust.pem()).ok()?.fingerprint();
                fetch(successor_ca(server, ca).await?).await.ok()??
            }
        };
        Some(format!(
            "the cluster {} at https://{server} has replaced the cluster {own}",
            proof.successor
        ))
    }
}
