//! This server's member of the replicated store, and its network to the others.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::Context;
use euston_data_log::Service;
use euston_machine::data_dir::DataDir;
use euston_tls::{ClientAuth, PeerIdentity};
use raft_store::{Error, Start, Store};
use raft_store_peer::{Caller, PeerConfig, PeerNetwork, PeerTls, SharedPort};
use tokio::runtime::{Builder, Runtime};

use super::announce::Announcer;
use super::config::TuneStore;
use crate::plane::{Pki, SERVERS};

/// The interval between log messages while there is no quorum.
const STILL_WAITING: Duration = Duration::from_secs(10);
/// The delay between retries while the group has no leader or a learner has not caught up.
const AGAIN: Duration = Duration::from_millis(200);

/// The thread of the peer network. Raft's messages do not queue behind API requests there, and wake no second worker.
static PEER_RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).thread_name("raft-peers");
    builder.enable_all().build()
});

/// A running member.
pub(crate) struct Member {
    pub(crate) store: Store,
    network: PeerNetwork,
    listen: SocketAddr,
}

impl Member {
    /// Opens the store in `data_dir`, which begins as `start` says if it is new, and connects it with the others.
    ///
    /// # Errors
    /// When the port is taken, or the store is damaged.
    pub(crate) async fn open(
        tune: TuneStore<'_>,
        name: &str,
        place: &DataDir,
        pki: &Pki,
        listen: SocketAddr,
        start: Start,
    ) -> anyhow::Result<Self> {
        let dir = place.store();
        let mut config = raft_store::Config {
            start,
            ..raft_store::Config::new(name, &dir)
        };
        tune(&mut config)?;
        let identity = pki.peer(&place.pki(), name, listen.ip())?;
        let ca_pem = pki.authority.ca_pem();
        let mut peers = PeerConfig {
            advertise: vec![format!("https://{listen}")],
            tls: Some(PeerTls {
                server: euston_tls::server_config(ca_pem, &identity, ClientAuth::Required)?,
                client: Arc::new(euston_tls::client_config(ca_pem, Some(&identity))?),
                check: Some(Arc::new(is_a_server)),
            }),
            ..PeerConfig::new(listen)
        };
        peers.allow_for(&config);
        let network = (PEER_RUNTIME.as_ref())
            .context("cannot start the thread of the peer network")?
            .spawn(PeerNetwork::listen(peers))
            .await?
            .context("cannot listen for peers; choose another port with --peer-port")?;
        let store = Box::pin(Store::open_in_group(config, network.transport()))
            .await
            .with_context(|| format!("cannot open the store in {}", dir.display()))?;
        network.serve(store.inbox())?;
        Ok(Self {
            store,
            network,
            listen,
        })
    }

    /// The peer port, for the data log.
    pub(crate) fn shared_port(&self) -> SharedPort {
        self.network.shared_port()
    }

    /// Waits until the group has a leader, and says what it waits for.
    pub(crate) async fn has_leader(&self) -> anyhow::Result<()> {
        let store = &self.store;
        let mut leadership = store.leadership();
        loop {
            let there_is = leadership.wait_for(|now| now.leader.is_some());
            tokio::select! {
                there_is = tokio::time::timeout(STILL_WAITING, there_is) => {
                    if there_is.is_ok() {
                        return Ok(());
                    }
                }
                cause = store.stopped() => return Err(cause).context("the store has stopped"),
            }
            let me = store.status().member_id;
            tracing::warn!("{}", waiting_for(&store.members(), me, self.listen));
        }
    }

    /// Transfers leadership to another member if this one is the leader, which is faster than an
    /// election after a timeout.
    pub(crate) async fn hand_over(&self) {
        self.store.hand_over().await;
    }

    /// Stops the network; the store has been stopped.
    pub(crate) async fn stop(self) {
        self.network.shutdown().await;
    }
}

/// Why the member `me` has no leader. One that is joining knows no members until the leader has reached it.
fn waiting_for(members: &[raft_store::Member], me: u64, listen: SocketAddr) -> String {
    let port = listen.port();
    if members.is_empty() {
        return format!(
            "waiting for quorum: this server was admitted, but no other server has reached it at {listen}. Check \
             --address, and that firewalls allow TCP port {port} between the servers in both directions. To undo the \
             join, run `euston member remove {}`",
            euston_join::GroupId(me)
        );
    }
    let others = members.iter().filter(|member| member.id != me);
    let others = others.map(|member| format!("{} ({})", member.name, member.peer_urls.join(", ")));
    format!(
        "waiting for quorum; the other servers are {}. If they run, check that they can reach {listen}",
        Vec::from_iter(others).join(", ")
    )
}

/// Admits only servers to Raft. The check is needed because the same CA signs node certificates.
fn is_a_server(caller: &Caller<'_>) -> Result<(), String> {
    let subject = caller
        .certificates
        .first()
        .and_then(|certificate| PeerIdentity::from_certificate(certificate));
    match subject {
        Some(subject) if subject.organizations.iter().any(|o| o == SERVERS) => Ok(()),
        Some(subject) => Err(format!(
            "the certificate of {:?} is not a server's",
            subject.common_name
        )),
        None => Err("the certificate has no identity".to_owned()),
    }
}

/// Publishes this member's URLs to the group and the agents, and retries its promotion until it is a voter.
///
/// # Errors
/// When the store has stopped, or this member has been removed from the group.
pub(crate) async fn settle(
    store: Store,
    data: Service,
    peer_url: String,
    client_url: String,
    announcer: Announcer,
) -> anyhow::Result<()> {
    let id = store.status().member_id;
    let members = store.members();
    let is_known = |one: &raft_store::Member| {
        one.id == id && !one.learner && one.client_urls == [client_url.as_str()]
    };
    let mut announcer = (members.len() > 1 && !members.iter().any(is_known)).then_some(announcer);
    loop {
        match try_settle(&store, &data, id, &peer_url, &client_url, &mut announcer).await {
            Ok(()) => return Ok(()),
            Err(error @ (Error::Stopped { .. } | Error::MemberNotFound { .. })) => {
                return Err(error).context("cannot become a member of the cluster");
            }
            Err(error) => tracing::debug!(%error, "still a learner"),
        }
        tokio::time::sleep(AGAIN).await;
    }
}

async fn try_settle(
    store: &Store,
    data: &Service,
    id: u64,
    peer_url: &str,
    client_url: &str,
    announcer: &mut Option<Announcer>,
) -> Result<(), Error> {
    store.read_index().await?;
    let me = store.members().into_iter().find(|member| member.id == id);
    let me = me.ok_or(Error::MemberNotFound { id })?;
    if me.peer_urls != [peer_url] {
        store.member_update(id, vec![peer_url.to_owned()]).await?;
    }
    if me.client_urls != [client_url] || me.name.is_empty() {
        store.publish(vec![client_url.to_owned()]).await?;
    }
    // Before the promotion, which allows other servers to stop.
    if let Some(announcer) = announcer.take() {
        announcer.announce().await;
    }
    if me.learner {
        if !data.has_joined(id) {
            let what = "this server is still receiving the data log";
            return Err(Error::Unavailable { what });
        }
        store.member_promote(id).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joining_server_that_is_not_reached_names_its_port() {
        let listen = "10.0.0.2:2380".parse().unwrap();
        let text = waiting_for(&[], 2, listen);
        assert!(
            text.contains("no other server has reached it at 10.0.0.2:2380"),
            "{text}"
        );
        let other = raft_store::Member {
            name: "s1".to_owned(),
            ..Default::default()
        };
        assert!(waiting_for(&[other], 2, listen).contains("servers are s1"));
    }
}
