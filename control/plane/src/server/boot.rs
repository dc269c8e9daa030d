//! Starting and stopping a server's parts.

use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use euston_apiserver::routes::Routes;
use euston_images::{HttpPeers, RegistryPeers};
use euston_join::client::{JOIN_PATIENCE, ServerJoin, join_server_with_keys};
use euston_machine::data_dir::DataDir;
use euston_machine::{describe, machine, ports};
use euston_supervisor::{Node, Supervisor};
use euston_tls::HttpsClient;
use kube::Client;
use raft_store::{Start, Store};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::announce::Announcer;
use super::config::Config;
use super::member::{self, Member};
use super::operations::{self, Operations};
use super::retirement::watch::Watch;
use super::{code, duplicate, node, retirement};
use crate::plane::{self, Parts, Pki, Plane};

/// A restarted server that has no quorum after this time starts its node first, which then runs from its checkpoint.
const QUORUM_WAIT: Duration = Duration::from_secs(1);

/// The largest group that the store is designed and tested for.
const SERVERS_MAX: usize = 7;

/// Where a server's data come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The data directory already has a store.
    Back,
    /// The first server of a new cluster.
    First,
    /// A new member, which gets its data from the others.
    Joined,
}

/// A running server.
pub struct Server {
    pub name: String,
    pub origin: Origin,
    pub place: DataDir,
    /// Where the API is served.
    pub api: SocketAddr,
    pub peer: SocketAddr,
    /// The API, in process, with all rights.
    pub admin: Client,
    pub ca_pem: String,
    pub has_node: bool,
    /// A duplicate of the API's listener, on which clients wait during a reload.
    listener: OwnedFd,
    pub plane: Plane,
    member: Member,
}

/// Starts everything. `inherited` is the API's listener after a reload.
///
/// # Errors
/// When a part cannot start; what was started by then ends with the process.
pub async fn start(
    config: Config<'_>,
    lock: impl Future<Output = anyhow::Result<DataDir>>,
    node: Node,
    inherited: Option<OwnedFd>,
) -> anyhow::Result<(Server, Parts)> {
    let (name, address) = (config.name.clone(), config.address);
    let (api, peer) = (
        SocketAddr::new(address, config.api_port),
        SocketAddr::new(address, config.peer_port),
    );
    let place = lock.await?;
    retirement::marker::check(&place.store())?;
    duplicate::check(&place.pki(), peer).await?;
    let of_agent = config.agent_port.map(|port| SocketAddr::new(address, port));
    let ports: Vec<_> = [api, peer].into_iter().chain(of_agent).collect();
    // Bind the port first: it is the most likely failure, and the cheapest to detect.
    let listener = match inherited {
        Some(listener) => TcpListener::from_std(listener.into())?,
        None => {
            ports::until_free(&ports).await;
            ports::listen(api).await?
        }
    };
    let kept = listener.as_fd().try_clone_to_owned()?;
    let (origin, start) = begin(&config, &name, &place, peer).await?;
    let pki = operations::open_pki(&config, &name, api, &place)?;
    let node = config.agent_port.map(|_| node);
    if let Some(node) = &node {
        node::prepare(node, &name, address, &place, &pki)?;
    }
    let member = Member::open(config.tune_store, &name, &place, &pki, peer, start).await?;
    let url = format!("https://{api}");
    let ca_pem = pki.authority.ca_pem().to_owned();
    let watch = Watch {
        store: member.store.clone(),
        dir: place.store(),
        trust: pki.authority.trust().clone(),
        // A restart does not need `--join`, so a value that is no address does not fail it.
        join: machine::servers(config.join).unwrap_or_default(),
    };
    if origin == Origin::Back {
        // Before this server accepts a request or starts a pod.
        let (checked, led) = tokio::join!(
            watch.check(QUORUM_WAIT),
            timeout(QUORUM_WAIT, member.has_leader())
        );
        checked?;
        if let Some(node) = node.as_ref().filter(|_| led.is_err()) {
            node.start().await;
        }
    }
    tokio::select! {
        biased;
        led = member.has_leader() => led?,
        retired = watch.retired() => return Err(retired.into()),
    }
    let others = siblings(&member.store, &pki)?;
    let images = plane::open_registry(&place.images(), &member.store, others).await?;

    let mut parts = Parts::default();
    let of_plane = plane::Config {
        store: member.store.clone(),
        data_dir: place.path(),
        peer_port: Some(member.shared_port()),
        images: images.clone(),
        pki: &pki,
        listener,
        advertise: (address, config.api_port),
        profiles: config.profiles,
        issuer: config.issuer,
        cloud: (config.cloud)(&pki, &member.store)?,
        api_options: config.api_options,
        provider_keys: config.provider_keys,
        terms: config.terms,
    };
    let operations = Operations {
        place: &place,
        pki: &pki,
        member: &member,
        images: &images,
        peers: HttpsClient::new(&ca_pem, Some(&pki.node_client))?,
    };
    let mut code = Routes::default();
    if config.compiles {
        // A server on a full disk must still start.
        match code::routes(
            place.path(),
            &pki,
            url.clone(),
            other_servers(&member.store),
        ) {
            Ok(routes) => code = routes,
            Err(error) => tracing::warn!(
                "this server does not compile for nodes: {}",
                describe::sentence(&error)
            ),
        }
    }
    let starting = Box::pin(Plane::start(of_plane, &mut parts, |api, data| {
        operations.routes(api, data).merge(code)
    }));
    // The start waits for the store, which stays unavailable if this server is removed meanwhile.
    let plane = tokio::select! {
        biased;
        plane = starting => plane?,
        retired = watch.retired() => return Err(retired.into()),
    };
    operations.start(config.backups, &plane, &mut parts)?;
    let ending = plane.ending();
    parts.spawn("retirement check", async move {
        let retired = ending.run_until_cancelled(watch.retired()).await;
        retired.map_or(Ok(()), Err)
    });
    let (store, data, ending) = (member.store.clone(), plane.data.clone(), plane.ending());
    let (peer_url, client_url) = (format!("https://{peer}"), url);
    let announcer = Announcer {
        api: plane.admin(),
        peers: operations.peers.clone(),
    };
    parts.spawn("membership", async move {
        tokio::select! {
            settled = member::settle(store, data, peer_url, client_url, announcer) => settled?,
            () = ending.cancelled() => return anyhow::Ok(()),
        }
        ending.cancelled().await;
        Ok(())
    });
    if let Some(node) = &node {
        node.start().await;
    }
    let server = Server {
        admin: plane.admin(),
        name,
        origin,
        place,
        api,
        peer,
        ca_pem,
        has_node: node.is_some(),
        listener: kept,
        plane,
        member,
    };
    Ok((server, parts))
}

impl Server {
    /// Stops the parts in reverse order, so that each can still use its dependencies.
    pub async fn stop(self, parts: Parts, node: &mut Supervisor, grace: Duration) {
        drop(self.listener);
        node.drain().await;
        self.plane.stop_events().await;
        if self.has_node {
            // Pods may take long to terminate, and the cluster needs a dispatcher meanwhile.
            self.member.hand_over().await;
            node.shutdown(grace).await;
        }
        self.member.hand_over().await;
        self.plane.stop(parts).await;
        self.member.stop().await;
    }

    /// Stops only the control plane, for a reload. Returns the API's listener.
    pub async fn suspend(self, parts: Parts) -> OwnedFd {
        euston_database_service::finish_changes().await;
        self.plane.finish_deliveries().await;
        self.plane.stop_events().await;
        self.member.hand_over().await;
        self.plane.stop(parts).await;
        self.member.stop().await;
        self.listener
    }
}

/// Determines how the store starts, and joins the cluster if that is requested and not yet done.
async fn begin(
    config: &Config<'_>,
    name: &str,
    place: &DataDir,
    peer: SocketAddr,
) -> anyhow::Result<(Origin, Start)> {
    if raft_store::Config::new(name, place.store()).is_begun() {
        return Ok((Origin::Back, Start::Alone));
    }
    let peer_url = format!("https://{peer}");
    if config.join.is_empty() {
        let start = Start::Group {
            // Random, so that clusters with the same server names get different IDs.
            token: uuid::Uuid::new_v4().to_string(),
            members: vec![(name.to_owned(), vec![peer_url])],
        };
        return Ok((Origin::First, start));
    }
    let join = ServerJoin {
        servers: machine::servers(config.join)?,
        token: machine::token(config.token)?,
        name: name.to_owned(),
        peer_url,
        dir: place.pki(),
        patience: JOIN_PATIENCE,
    };
    let joined = join_server_with_keys(&join, &config.provider_keys.fingerprints()).await?;
    if joined.members.len() > SERVERS_MAX {
        tracing::warn!(
            "the cluster now has {} servers, and is designed for at most {SERVERS_MAX}: each one slows writes down; \
             join further machines with `euston agent`",
            joined.members.len()
        );
    }
    let members = joined.members.into_iter().map(|member| raft_store::Member {
        id: member.id.0,
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
        learner: member.learner,
    });
    let start = Start::Join {
        cluster_id: joined.cluster_id.0,
        member_id: joined.member_id.0,
        members: members.collect(),
    };
    Ok((Origin::Joined, start))
}

/// The other servers, as peers of the image registry.
fn siblings(store: &Store, pki: &Pki) -> anyhow::Result<Arc<dyn RegistryPeers>> {
    let client = HttpsClient::new(pki.authority.ca_pem(), Some(&pki.node_client))?;
    let send = move |request| {
        let client = client.clone();
        async move { client.send(request).await }
    };
    Ok(Arc::new(HttpPeers::new(other_servers(store), send)))
}

/// Lists the API addresses of the other servers.
fn other_servers(store: &Store) -> impl Fn() -> Vec<String> + use<> {
    let (store, me) = (store.clone(), store.status().member_id);
    move || {
        let members = store.members().into_iter();
        let others = members.filter(|member| member.id != me);
        others
            .filter_map(|member| member.client_urls.into_iter().next())
            .collect()
    }
}
