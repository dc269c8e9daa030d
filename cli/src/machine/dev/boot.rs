//! Starts and stops the components in dependency order.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use euston_agent::Agent;
use euston_apiserver::ApiServer;
use euston_heartbeat::HeartbeatConfig;
use euston_images::NoPeers;
use euston_machine::data_dir::DataDir;
use euston_machine::{kubeconfig, ports};
use euston_plane::server::join_routes;
use euston_plane::server::missing_store::{self, Intent};
use euston_plane::{Parts, Pki, Plane};
use euston_supervisor::sandbox_host;
use kube::Client;

use super::args::DevArgs;
use super::args::NODES_MAX;
use super::nodes;

/// How long all pods of a node may take to stop.
const AGENT_STOP: Duration = Duration::from_secs(5);
/// How long a node may take to learn of a Service.
const NODE_PORT_OPEN: Duration = Duration::from_secs(30);

/// A running cluster.
pub(crate) struct Cluster {
    pub(crate) place: DataDir,
    /// Where the API is served.
    pub(crate) url: String,
    /// The API, in process, with all rights.
    pub(crate) admin: Client,
    agents: Vec<Agent>,
    pub(super) plane: Plane,
}

/// Starts all components, independent ones concurrently.
///
/// # Errors
/// When a component cannot start. Those already started end with the process.
pub(crate) async fn start(args: &DevArgs) -> anyhow::Result<(Cluster, Parts)> {
    let api_options = args.api.options()?;
    let provider_keys = args.encryption.load()?;
    let place = DataDir::open(args.data_dir.as_deref(), "euston-dev-")?;
    missing_store::check(place.path(), Intent::Develop)?;
    let place = place.lock_shared_with_user().await?;
    // Bind the port first: a conflict is the most likely failure, and the cheapest to detect.
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.api_port));
    let of_agents = (1..=args.nodes)
        .map(|number| SocketAddr::from((DevArgs::node_address(number), args.agent_port)));
    let ports: Vec<_> = [address].into_iter().chain(of_agents).collect();
    ports::until_free(&ports).await;
    let listener = ports::listen(address).await?;
    let code = place.code_cache();
    let new = match args.optimized_only {
        true => euston_sandbox::Runtime::new,
        false => euston_sandbox::Runtime::for_development,
    };
    let (store, runtime) =
        tokio::try_join!(open_store(&place), sandbox_host::make_runtime(&code, new))?;
    let images = euston_plane::open_registry(&place.images(), &store, Arc::new(NoPeers)).await?;
    // A handful of signatures and small files; not worth a thread of its own.
    let pki = Pki::open(&place.pki(), &euston_tls::loopback_sans(NODES_MAX))?;
    let url = format!("https://{address}");
    let ca_pem = pki.authority.ca_pem();
    kubeconfig::write(
        &place.kubeconfig(),
        &kubeconfig::render(&url, ca_pem, &pki.admin),
    )?;
    let cloud = super::cloud::build(args, &place, &pki)?;
    // The nodes of a cloud are separate processes, which join with a token and can fail alone.
    let group = cloud.is_some().then(|| store.clone());
    let mut parts = Parts::default();
    let config = euston_plane::Config {
        store,
        data_dir: place.path(),
        peer_port: None,
        images,
        pki: &pki,
        listener,
        advertise: (IpAddr::V4(Ipv4Addr::LOCALHOST), args.api_port),
        profiles: args.scheduling.profiles()?,
        issuer: args.acme.issuer()?,
        cloud,
        api_options,
        provider_keys,
        terms: group
            .as_ref()
            .map_or_else(HeartbeatConfig::one_process, |_| HeartbeatConfig::default()),
    };
    let routes = |api: &ApiServer, data: &euston_data_log::Service| {
        let routes = group.map(|store| join_routes(&pki, &store, api, data));
        routes.unwrap_or_default()
    };
    let plane = Box::pin(Plane::start(config, &mut parts, routes)).await?;
    let agents = nodes::start(args, &place, &url, &pki, &runtime).await?;
    let cluster = Cluster {
        admin: plane.admin(),
        url,
        agents,
        plane,
        place,
    };
    Ok((cluster, parts))
}

impl Cluster {
    /// The ports on which the first node serves Ingresses: without TLS, and with it.
    pub(crate) fn ingress_ports(&self) -> (Option<u16>, Option<u16>) {
        self.agents
            .first()
            .map_or((None, None), Agent::ingress_ports)
    }

    /// Waits until the first node has tried to listen on a node port.
    ///
    /// # Errors
    /// When it could not.
    pub(crate) async fn node_port_listening(&self, at: SocketAddr) -> anyhow::Result<()> {
        let (http, https) = self.ingress_ports();
        ensure!(
            ![http, https].contains(&Some(at.port())),
            "it is the port for Ingresses"
        );
        let agent = self.agents.first().context("there is no node")?;
        let listening = tokio::time::timeout(NODE_PORT_OPEN, agent.node_port_listening(at)).await;
        Ok(listening.context("the node has not opened it yet")??)
    }

    /// Stops the components in reverse order, so that each can still reach its dependencies while
    /// it shuts down.
    pub(crate) async fn stop(mut self, parts: Parts) {
        self.plane.stop_events().await;
        let agents = self.agents.drain(..).map(|agent| async move {
            agent.shutdown(AGENT_STOP).await;
        });
        futures::future::join_all(agents).await;
        self.plane.stop(parts).await;
        self.place.close();
    }
}

async fn open_store(place: &DataDir) -> anyhow::Result<raft_store::Store> {
    let dir = place.store();
    let config = raft_store::Config::new("dev", &dir);
    Box::pin(raft_store::Store::open(config))
        .await
        .with_context(|| format!("cannot open the store in {}", dir.display()))
}
