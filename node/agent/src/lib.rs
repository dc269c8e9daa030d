//! The kubelet: runs the pods that are bound to this node.
//!
//! | Area | Module | Responsibility |
//! | --- | --- | --- |
//! | Pod lifecycle | [`pod`] | Desired state, observed state, next action and status, as pure functions |
//! | | [`manager`], [`worker`] | One task per pod, which performs those actions |
//! | | [`hooks`] | Probes and lifecycle hooks |
//! | | [`status_writer`] | Writes pod statuses to the API server |
//! | Containers | [`setup`] | Assembles a container's configuration from the modules below |
//! | | [`env`] | Environment variables, the downward API, `/etc/hosts` |
//! | | [`configs`] | ConfigMaps and Secrets |
//! | | [`volumes`], [`disk`] | Volumes and their contents; the threads for file I/O |
//! | | [`images`] | Pulls, stores and compiles images |
//! | | [`host`] | Connects a sandbox's host interfaces to the cluster |
//! | | [`capabilities`] | Enforces the capability policies of namespaces |
//! | | [`spin`] | Spin applications |
//! | | [`logs`] | Container logs |
//! | Node | [`node`] | Shared state, the Node object and its lease, allocations, shutdown |
//! | | [`network`] | Network configuration, transport between nodes, scaling from zero |
//! | | [`heartbeat`] | Heartbeats and fencing |
//! | | [`pressure`] | Node-pressure eviction |
//! | | [`informers`], [`checkpoint`] | Cached API objects, saved to disk for a start without the control plane |
//! | Node API | [`server`] | Routes, authorization and logs |
//! | | [`remote`] | exec, attach, port-forward, copy and proxy |
//! | | [`metrics`] | `/metrics`, `/metrics/resource`, `/stats/summary` and `/stats/traffic` |
//! | Load tests | [`hollow`] | Simulated nodes |

mod capabilities;
mod checkpoint;
mod compat;
mod config;
mod configs;
mod disk;
mod env;
mod heartbeat;
mod hollow;
mod hooks;
mod host;
mod images;
mod informers;
mod logs;
mod manager;
mod metrics;
mod network;
mod node;
mod pod;
mod pressure;
mod remote;
mod server;
mod setup;
mod spin;
mod status_writer;
mod volumes;
mod worker;

pub use compat::*;
pub use config::{AgentConfig, AgentError, Capacity, Heartbeat};
pub use euston_network::ListenPort;
pub use hollow::{HollowConfig, HollowNodes, TAINT as HOLLOW_TAINT};
pub use images::compose_spin_component;
pub use pressure::threshold::{BadThreshold, EvictionThresholds};

use crate::checkpoint::Checkpoint;
use crate::configs::{Configs, Known};
use crate::env::service_links::ServiceLinks;
use crate::host::keyvalue;
use crate::images::{Images, SharedCode};
use crate::informers::Informers;
use crate::logs::writer::LogDisk;
use crate::manager::Manager;
use crate::metrics::Counters;
use crate::metrics::machine::Machine;
use crate::network::sync::{self, NetworkSync};
use crate::network::transport::Transport;
use crate::network::warm_standby;
use crate::node::Node;
use crate::node::allocations::Allocations;
use crate::node::exclusive::Exclusivity;
use crate::node::shutdown;
use crate::status_writer::StatusWriter;
use crate::volumes::populate;
use crate::volumes::populate::VolumeManager;
use euston_client::EventRecorder;
use euston_images::Puller;
use euston_network::{
    Dns, EgressClient, NodePorts, NodePortsConfig, OutsideConfig, PodNet, PodNetConfig,
    ServiceTable,
};
use euston_sandbox::{Runtime, RuntimeConfig};
use euston_tls::{ClientAuth, HttpsClient, ServeLimits};
use futures::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::context::TokioContext;
use tokio_util::sync::CancellationToken;

/// Concurrent connections to all node ports together. A low limit on open files allows fewer.
const NODE_PORT_CONNECTIONS_MAX: usize = 16_384;
/// Listener events that wait to be logged; more are dropped.
const LISTENER_NEWS_MAX: usize = 64;

/// A running agent.
pub struct Agent {
    node: Arc<Node>,
    manager: Manager,
    node_ports: NodePorts,
    network_sync: NetworkSync,
    /// Cancels the parts that outlive the pods at shutdown.
    feeds: CancellationToken,
    tasks: JoinSet<()>,
    address: SocketAddr,
}

impl Agent {
    /// Starts an agent, and returns once its API listens. The node registers in the background,
    /// retrying until the API server responds.
    ///
    /// # Errors
    /// See [`AgentError`].
    pub async fn start(config: AgentConfig) -> Result<Self, AgentError> {
        Self::start_boxed(config).await
    }

    /// Compiles the agent's tasks once, in this crate, instead of in each crate that polls [`Self::start`].
    #[inline(never)]
    fn start_boxed(config: AgentConfig) -> BoxFuture<'static, Result<Self, AgentError>> {
        Box::pin(Self::assemble(config))
    }

    async fn assemble(config: AgentConfig) -> Result<Self, AgentError> {
        let data_dir = |source| AgentError::DataDir {
            path: config.data_dir.clone(),
            source,
        };
        std::fs::create_dir_all(config.data_dir.join("pods")).map_err(data_dir)?;
        // Before any pod mounts a volume. A failure leaves the affected volume missing, which its pods report.
        let directories = volumes::local_path::Directories::new(&config.data_dir);
        if let Ok(Err(error)) = disk::on_disk(move || directories.recover()).await {
            tracing::warn!(%error, "cannot clean up after interrupted volume transfers");
        }
        let mut runtime = match &config.runtime {
            Some(runtime) => runtime.clone(),
            None => Runtime::new(RuntimeConfig::new(config.data_dir.join("code")))?,
        };
        let heartbeat = heartbeat::HeartbeatClient::default();
        if config.shared_code {
            runtime =
                runtime.with_code_source(Arc::new(SharedCode::new(&config, heartbeat.offline())));
        }
        let servers = match &config.heartbeat {
            Some(heartbeat) => heartbeat.servers.clone(),
            None => Arc::new(Vec::new),
        };
        let images = Images::open(
            config.data_dir.join("images"),
            config.data_dir.join("pods"),
            runtime.clone(),
            Puller::new(
                Some(config.client.clone()),
                config.insecure_registries.clone(),
            )
            .with_registries(config.registries.clone())
            .with_changing_cluster_hosts(servers, {
                let ca_pem = config.ca_pem.clone();
                Arc::new(move || euston_tls::Trust::latest(&ca_pem))
            }),
        )
        .map_err(data_dir)?;
        let tls =
            euston_tls::server_config(&config.ca_pem, &config.identity, ClientAuth::Required)?;
        let outbound = HttpsClient::new(&config.ca_pem, Some(&config.identity))?;
        let address = SocketAddr::new(config.address, config.port);
        let listener = TcpListener::bind(address)
            .await
            .map_err(|source| AgentError::Listen { address, source })?;
        let address = listener.local_addr().unwrap_or(address);

        let table = Arc::new(ServiceTable::new(&config.node_name));
        let transport = Arc::new(Transport::new(outbound));
        let net = Arc::new(PodNet::new(
            PodNetConfig {
                node_name: config.node_name.clone(),
                cluster_cidr: config.cluster_cidr.parse()?,
                service_cidr: config.service_cidr.parse()?,
            },
            table,
            EgressClient::new(OutsideConfig {
                extra_roots_pem: config.ca_pem.clone(),
            }),
            transport.clone(),
        ));
        net.traffic().set_enabled(config.workload_metrics);
        // External traffic goes to guests, so it is served on their threads.
        let beside_guests = runtime.threads().clone();
        let network_sync = NetworkSync::open(&config, &net);
        let network_sync = TokioContext::new(network_sync, beside_guests.clone()).await?;
        let (http, https) = network_sync.ports();
        let addresses = config.addresses();
        let mut dns = Vec::new();
        if let Some(port) = config.dns_port {
            for address in &addresses {
                let opened = Dns::open(SocketAddr::new(*address, port), net.clone());
                dns.push(opened.await.map_err(AgentError::Dns)?);
            }
        }
        let (listener_news, heard) = mpsc::channel(LISTENER_NEWS_MAX);
        let node_ports = NodePortsConfig {
            addresses,
            connections_max: NODE_PORT_CONNECTIONS_MAX,
            not: [http, https].into_iter().flatten().collect(),
        };
        let node_ports = {
            let _there = beside_guests.enter();
            NodePorts::start(node_ports, net.clone(), listener_news)
        };
        let capacity = config
            .capacity
            .unwrap_or_else(|| Capacity::of_machine(&config.data_dir));
        let client = config.client.clone();
        let checkpoint = Arc::new(Checkpoint::default());
        let known = Known::new(config.checkpoint.then(|| checkpoint.clone()));
        let node = Arc::new(Node {
            capacity,
            host_ip: config.address.to_string(),
            runtime,
            net,
            images,
            configs: Configs::new(client.clone(), known, heartbeat.offline()),
            volume_manager: VolumeManager::default(),
            capabilities: Arc::default(),
            links: ServiceLinks::default(),
            key_value: keyvalue::Calls::new(client.clone()),
            disk: LogDisk::start().map_err(data_dir)?,
            standby_logs: warm_standby::StandbyLogs::default(),
            events: EventRecorder::new(client.clone(), "kubelet", Some(config.node_name.clone())),
            statuses: StatusWriter::new(client.clone()),
            starts: Semaphore::new(Node::STARTS_MAX),
            allocations: Allocations::new(&capacity),
            addresses: watch::Sender::new(None),
            health: watch::Sender::default(),
            exclusivity: Exclusivity::new(&config),
            shutdown: CancellationToken::new(),
            began: Instant::now(),
            heartbeat,
            checkpoint,
            machine: Machine::new(),
            counters: Counters::new()?,
            gateway: euston_api::ingress::write_ports(http, https),
            config: AgentConfig {
                port: address.port(),
                ..config
            },
        });

        let feeds = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let informers = Informers::start(&node, &feeds);
        sync::services::start(&node, transport.clone(), &informers);
        tasks.spawn(sync::endpoints::follow(&node, transport, &informers));
        network_sync.follow(&node, &mut tasks, &informers);
        for dns in dns {
            tasks.spawn(dns.serve(feeds.clone()));
        }
        tasks.spawn(sync::services::report_listeners(node.clone(), heard));
        let pods = informers.pods.clone();
        sync::follow_pods(&node, &pods);
        tasks.spawn(volumes::local_path::keep(node.clone(), pods.clone()));
        let changes = pods.subscribe();
        let images_dir = node.config.data_dir.join("images");
        let budget = node.config.image_disk_bytes;
        let budget = budget.unwrap_or_else(|| images::collect::default_budget(&images_dir));
        tasks.spawn(node.images.clone().keep_tidy(
            pods.clone(),
            images_dir,
            budget,
            node.shutdown.clone(),
        ));
        tasks.spawn(node.images.clone().compile_ahead(node.shutdown.clone()));
        let manager = Manager::new(node.clone(), pods.clone());
        node.capabilities
            .follow(&informers.namespaces, manager.namespace_waker());
        tasks.spawn(node::keep_registered(node.clone(), pods));
        tasks.spawn(heartbeat::beat::keep(node.clone(), feeds.clone()));
        tasks.spawn(checkpoint::run(node.clone(), informers, manager.clone()));
        tasks.spawn(populate::run(node.clone()));
        let (gated, run_pods) = (node.clone(), manager.clone().run(changes));
        tasks.spawn(async move {
            // An offline node cannot find out, and runs from its checkpoint.
            let offline = gated.heartbeat.offline();
            let sole = offline.unless(gated.exclusivity.sole());
            if gated.shutdown.run_until_cancelled(sole).await.is_some() {
                run_pods.await;
            }
        });
        tasks.spawn(metrics::keep(node.clone(), manager.clone()));
        tasks.spawn(pressure::watch(node.clone(), manager.clone()));
        let router = server::router(node.clone(), manager.clone());
        let stop_serving = feeds.clone();
        let serve = async move {
            let served =
                euston_tls::serve(listener, tls, router, ServeLimits::default(), stop_serving);
            if let Err(error) = served.await {
                tracing::error!(%error, "the node's API has stopped");
            }
        };
        tasks.spawn_on(serve, &beside_guests);
        Ok(Self {
            node,
            manager,
            node_ports,
            network_sync,
            feeds,
            tasks,
            address,
        })
    }

    /// Where the node's API listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The ports on which Ingresses are served: without TLS, and with it.
    pub fn ingress_ports(&self) -> (Option<u16>, Option<u16>) {
        self.network_sync.ports()
    }

    /// Completes when no other agent was found to run as this node. Immediately without [`AgentConfig::exclusive`].
    pub async fn confirmed(&self) {
        self.node.exclusivity.sole().await;
    }

    /// Completes with the address of another agent that runs as this node. The Node and its pods are that agent's, so
    /// the process must exit without [`Self::drain`] and [`Self::shutdown`].
    pub async fn duplicate(&self) -> SocketAddr {
        self.node.exclusivity.duplicate().await
    }

    /// Announces the stop, takes the pods out of the endpoints and waits until traffic has moved to other nodes. Call it
    /// before [`Self::shutdown`] if the rest of the cluster keeps running.
    pub async fn drain(&self) {
        // The checkpoint must show the pods as they will be after the next start: ready, unless they are to terminate.
        let save = async {
            if self.node.config.shutdown_grace.is_zero() {
                self.node.checkpoint.close().await;
            }
        };
        tokio::join!(save, shutdown::announce(&self.node));
        Box::pin(shutdown::withdraw(&self.node, &self.manager)).await;
    }

    /// Marks the node not Ready. With [`AgentConfig::shutdown_grace`], terminates the pods
    /// permanently. Otherwise stops their containers and leaves the pods in the API, so that they
    /// run again when the agent restarts. Whatever still runs after the grace period and `timeout`
    /// is dropped.
    pub async fn shutdown(mut self, timeout: Duration) {
        shutdown::announce(&self.node).await;
        shutdown::end_pods(&self.node, &self.manager).await;
        self.node.checkpoint.close().await;
        let orderly = async {
            self.node.shutdown.cancel();
            self.manager.tasks.close();
            self.manager.tasks.wait().await;
            self.feeds.cancel();
            let gateway = self.network_sync.gateway.shutdown(timeout);
            tokio::join!(gateway, self.node_ports.shutdown(timeout));
            while self.tasks.join_next().await.is_some() {}
        };
        if tokio::time::timeout(timeout, orderly).await.is_err() {
            tracing::warn!(
                ?timeout,
                "the agent did not shut down in time; cancelling its remaining tasks"
            );
        }
        self.feeds.cancel();
    }
}
