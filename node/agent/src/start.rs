//! Creates the agent's parts, and spawns their tasks.

use crate::addresses::PodAddresses;
use crate::agent::Agent;
use crate::allocations::Allocations;
use crate::checkpoint::Checkpointer;
use crate::checkpoint_queue::CheckpointQueue;
use crate::clock::Clock;
use crate::config::{AgentConfig, AgentError, Capacity};
use crate::configs::{Configs, LastKnown};
use crate::env::downward::NodeFields;
use crate::env::service_links::ServiceLinks;
use crate::health::Health;
use crate::heartbeat::HeartbeatClient;
use crate::heartbeat::beat::HeartbeatTask;
use crate::images::{Images, SharedCode};
use crate::informers::Informers;
use crate::launch::Launcher;
use crate::logs::writer::LogDisk;
use crate::manager::Manager;
use crate::metrics::machine::Machine;
use crate::metrics::{Counters, NodeMetrics};
use crate::network::bucket_link;
use crate::network::sync::services::NodeSync;
use crate::network::sync::{self, NetworkSync};
use crate::network::transport::Transport;
use crate::node::LocalNode;
use crate::node::exclusive::Exclusivity;
use crate::pressure::PressureMonitor;
use crate::server::Stops;
use crate::standby::logs::StandbyLogs;
use crate::status_writer::StatusWriter;
use crate::succession::{Succession, Supervision};
use crate::volumes::populate::{self, VolumeManager, VolumeSources};
use crate::volumes::system_files::SystemFiles;
use crate::worker::WorkerContext;
use crate::{
    capabilities, checkpoint, events, handover, heartbeat, images, launch, layout, metrics, node,
    pressure, server, volumes,
};
use euston_client::EventRecorder;
use euston_images::Puller;
use euston_network::{
    Dns, EgressClient, NodePorts, NodePortsConfig, OutsideConfig, PodNet, PodNetConfig,
    ServiceTable,
};
use euston_runtime::disk::on_disk;
use euston_runtime::{ContainerRuntime, DataLogClient};
use euston_sandbox::{Runtime, RuntimeConfig};
use euston_tls::{ClientAuth, HttpsClient, Renewable, ServeLimits, Trust};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::context::TokioContext;
use tokio_util::sync::CancellationToken;

/// Concurrent connections to all node ports together. A low limit on open files allows fewer.
const NODE_PORT_CONNECTIONS_MAX: usize = 32_768;
/// Listener events that wait to be logged; more are dropped.
const PORT_EVENTS_MAX: usize = 64;

impl Agent {
    /// Starts an agent, and returns once its API listens. The node registers in the background,
    /// retrying until the API server responds.
    ///
    /// # Errors
    /// See [`AgentError`].
    pub async fn start(config: AgentConfig) -> Result<Self, AgentError> {
        Self::start_boxed(config, None).await
    }

    /// The same in a process that may follow another one.
    ///
    /// # Errors
    /// See [`AgentError`].
    pub async fn start_supervised(
        config: AgentConfig,
        supervision: Supervision,
    ) -> Result<Self, AgentError> {
        Self::start_boxed(config, Some(supervision)).await
    }

    /// Compiles the agent's tasks once, in this crate, instead of in each crate that polls [`Self::start`].
    #[inline(never)]
    fn start_boxed(
        config: AgentConfig,
        supervision: Option<Supervision>,
    ) -> BoxFuture<'static, Result<Self, AgentError>> {
        Box::pin(Self::assemble(config, supervision))
    }

    async fn assemble(
        config: AgentConfig,
        supervision: Option<Supervision>,
    ) -> Result<Self, AgentError> {
        let (succession, sockets) = match supervision {
            Some(given) => (
                Succession::new(given.predecessor, &given.held_back),
                Some((given.sockets, given.store)),
            ),
            None => (Succession::default(), None),
        };
        let (is_successor, predecessor) = (
            succession.predecessor.is_some(),
            succession.running_predecessor(),
        );
        let data_dir = |source| AgentError::DataDir {
            path: config.data_dir.clone(),
            source,
        };
        std::fs::create_dir_all(config.data_dir.join("pods")).map_err(data_dir)?;
        // Before any pod mounts a volume. A failure leaves the affected volume missing, which its pods report. A predecessor that
        // still runs ends its own transfers.
        let directories = volumes::local_path::Directories::new(&config.data_dir);
        if predecessor.is_none()
            && let Ok(Err(error)) = on_disk(move || directories.recover()).await
        {
            tracing::warn!(%error, "cannot clean up after interrupted volume transfers");
        }
        let mut runtime = match &config.runtime {
            Some(runtime) => runtime.clone(),
            None => Runtime::new(RuntimeConfig::new(config.data_dir.join("code")))?,
        };
        let heartbeat = Arc::new(HeartbeatClient::default());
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
            .with_credential_providers(config.credential_providers.clone())
            .with_changing_cluster_hosts(servers, {
                let ca_pem = config.ca_pem.clone();
                Arc::new(move || Trust::latest(&ca_pem))
            }),
        )
        .map_err(data_dir)?;
        let tls =
            euston_tls::server_config(&config.ca_pem, &config.identity, ClientAuth::Required)?;
        let outbound = HttpsClient::new(&config.ca_pem, Some(&config.identity))?;
        let trust = match Renewable::find(&config.identity) {
            Some(identity) => identity.trust().clone(),
            None => Trust::new(&config.ca_pem)?,
        };

        let table = Arc::new(ServiceTable::new(&config.node_name));
        if config.expose_loopback {
            table.allow_host();
        }
        let overflow = runtime.overflow_threads().clone();
        let transport = Transport::new(outbound, runtime.threads().clone(), overflow.clone());
        let transport = Arc::new(transport);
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
        if let Some((sockets, store)) = sockets {
            net.listeners().inherit(sockets, store);
        }
        if is_successor {
            net.listeners().defer();
        }
        let address = SocketAddr::new(config.address, config.port);
        let listener = net.listeners().tcp(address).await;
        let listener = listener.map_err(|source| AgentError::Listen { address, source })?;
        let address = listener.local_addr().unwrap_or(address);
        let copies = layout::database_cache(&config.data_dir);
        let databases = euston_data_node::Config::new(
            Arc::new(data_log_client(&config)),
            transport.clone(),
            address.to_string(),
            copies.clone(),
        );
        let (databases, _abort_databases) =
            euston_data_node::Manager::new(databases).map_err(data_dir)?;
        databases.keep_copies_in(copies.with_file_name(layout::CLOSED_COPIES));
        net.traffic().set_enabled(config.workload_metrics);
        // External traffic goes to guests, so it is served on their threads.
        let beside_guests = runtime.threads().clone();
        let network_sync = NetworkSync::open(&config, &net, overflow.clone());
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
        let (port_events, port_reports) = mpsc::channel(PORT_EVENTS_MAX);
        let node_ports = NodePortsConfig {
            addresses,
            connections_max: NODE_PORT_CONNECTIONS_MAX,
            not: [http, https].into_iter().flatten().collect(),
        };
        let node_ports = {
            let _there = beside_guests.enter();
            NodePorts::with_overflow(node_ports, net.clone(), port_events, overflow.clone())
        };
        let capacity = config
            .capacity
            .unwrap_or_else(|| Capacity::of_machine(&config.data_dir));
        let config = AgentConfig {
            port: address.port(),
            ..config
        };
        let (config, shutdown) = (Arc::new(config), CancellationToken::new());
        let health = watch::Sender::<Health>::default();
        let node = Arc::new(LocalNode {
            capacity,
            host_ip: config.address.to_string(),
            gateway: euston_api::ingress::write_ports(http, https),
            command_slots: runtime.plan().command_slots,
            images,
            heartbeat,
            addresses: Arc::new(PodAddresses::new(net.clone(), health.clone())),
            health,
            table: net.table().clone(),
            exclusivity: Exclusivity::new(&config),
            shutdown: shutdown.clone(),
            config: config.clone(),
        });
        let event_links = euston_events_node::Links::default();
        let workers = Arc::new(worker_context(
            &node,
            &net,
            &runtime,
            &databases,
            &event_links,
            succession,
        )?);
        let metrics = Arc::new(NodeMetrics {
            machine: Machine::new(),
            counters: workers.counters.clone(),
            sandboxes: runtime.clone(),
            net: net.clone(),
            databases: databases.clone(),
            history: parking_lot::Mutex::default(),
        });

        let feeds = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let informers = Informers::start(&config, &shutdown, &feeds);
        follow_network(&node, &net, transport, &informers, &mut tasks);
        workers.launcher.links.follow(&informers.services);
        network_sync.log_to(workers.launcher.recent_logs.access_log(&config.node_name));
        let sources = (&net, &workers.launcher.configs);
        network_sync.follow((&config, &shutdown), sources, &mut tasks, &informers);
        for dns in dns {
            tasks.spawn(dns.serve(feeds.clone()));
        }
        tasks.spawn(sync::services::report_listeners(
            port_reports,
            shutdown.clone(),
        ));
        let capabilities = workers.launcher.capabilities.clone();
        let events = events::start(
            net.clone(),
            event_links,
            capabilities,
            informers.clone(),
            &mut tasks,
        );
        let resumed = CancellationToken::new();
        if is_successor {
            let loaded = network_sync.loaded.clone();
            let take_over = handover::take_over(workers.clone(), loaded, resumed.clone());
            tasks.spawn(
                shutdown
                    .clone()
                    .run_until_cancelled_owned(take_over)
                    .map(drop),
            );
        } else {
            resumed.cancel();
        }
        tasks.spawn(handover::remove_old_copies(copies, predecessor));
        spawn_storage(&node, &workers, &informers, trust, &mut tasks);
        let manager = spawn_pods(&node, &workers, &informers, &mut tasks);
        let watches = informers.clone();
        tasks.spawn(node::keep_registered(
            node.clone(),
            informers.pods.clone(),
            move || watches.interrupted_since(),
        ));
        let heartbeats = HeartbeatTask {
            config: config.clone(),
            heartbeat: node.heartbeat.clone(),
            health: node.health.clone(),
            table: net.table().clone(),
            is_successor,
        };
        tasks.spawn(heartbeat::beat::keep(heartbeats, feeds.clone()));
        tasks.spawn(crate::clock::report_skew(
            config.client.clone(),
            feeds.clone(),
        ));
        tasks.spawn(checkpoint::run(Arc::new(Checkpointer {
            config: config.clone(),
            queue: workers.checkpoint.clone(),
            informers,
            configs: workers.launcher.configs.clone(),
            table: net.table().clone(),
            manager: manager.clone(),
            launcher: workers.launcher.clone(),
            offline: node.heartbeat.offline(),
            shutdown: shutdown.clone(),
        })));
        let sampled = manager.clone();
        tasks.spawn(metrics::sample(
            metrics.clone(),
            move || sampled.mark(),
            shutdown.clone(),
        ));
        let monitor = PressureMonitor {
            config: config.clone(),
            capacity,
            sandboxes: runtime,
            images: node.images.clone(),
            health: node.health.clone(),
            events: workers.events.clone(),
            clock: workers.clock,
            shutdown: shutdown.clone(),
        };
        tasks.spawn(pressure::run(monitor, manager.clone()));
        let stops = Stops {
            api: feeds.child_token(),
            event_link: feeds.child_token(),
            ..Stops::default()
        };
        let router = server::router(
            config,
            (net.clone(), overflow),
            manager.clone(),
            databases.clone(),
            metrics,
            (events.clone(), stops.clone()),
            shutdown,
        );
        let (stop_serving, api_stopped) = (stops.api.clone(), CancellationToken::new());
        let serving = api_stopped.clone().drop_guard();
        let serve = async move {
            let _serving = serving;
            stop_serving
                .run_until_cancelled(net.listeners().loaded())
                .await;
            let served =
                euston_tls::serve(listener, tls, router, ServeLimits::default(), stop_serving);
            if let Err(error) = served.await {
                tracing::error!(%error, "the node's API has stopped");
            }
        };
        tasks.spawn_on(serve, &beside_guests);
        Ok(Self {
            node,
            workers,
            manager,
            node_ports,
            network_sync,
            databases,
            _abort_databases,
            events,
            feeds,
            stops,
            api_stopped,
            resumed,
            tasks,
            address,
        })
    }
}

/// Creates what pod workers share, and what their containers are prepared from.
fn worker_context(
    node: &LocalNode,
    net: &Arc<PodNet>,
    sandboxes: &Runtime,
    databases: &euston_data_node::Manager,
    event_links: &euston_events_node::Links,
    succession: Succession,
) -> Result<WorkerContext, AgentError> {
    let (config, clock) = (&node.config, Clock::start());
    let client = || config.client.clone();
    let events = EventRecorder::new(client(), "kubelet", Some(config.node_name.clone()));
    let checkpoint = Arc::new(CheckpointQueue::default());
    let last_known = LastKnown::new(config.checkpoint.then(|| checkpoint.clone()));
    let configs = Arc::new(Configs::new(client(), last_known, node.heartbeat.offline()));
    let fields = NodeFields {
        host_ip: node.host_ip.clone(),
        allocatable: (node.capacity.cpu_millis, node.capacity.memory_bytes),
    };
    let memory_bytes = u64::try_from(node.capacity.memory_bytes).unwrap_or(0);
    let disks = volumes::space::Disks::new(&config.data_dir, &config.eviction, memory_bytes);
    // Pods can start before a server lists the volumes.
    let recorded = volumes::local_path::Directories::new(&config.data_dir).records();
    for volume in recorded.iter().flatten() {
        volumes::local_path::apply_size(&disks, &config.data_dir, volume);
    }
    let sources = VolumeSources {
        disks,
        config: config.clone(),
        configs: configs.clone(),
        fields: fields.clone(),
        offline: node.heartbeat.offline(),
        clock,
    };
    let volumes = Arc::new(VolumeManager::new(
        sources,
        events.clone(),
        node.shutdown.clone(),
    ));
    let runtime = ContainerRuntime::new(
        sandboxes.clone(),
        net.clone(),
        client(),
        databases.clone(),
        event_links,
    );
    if let Some(to) = config.heartbeat.clone() {
        let ca_pem = config.ca_pem.clone();
        runtime.use_bucket_links(Box::new(move |number| {
            Box::pin(bucket_link::dial(to.clone(), ca_pem.clone(), number))
        }));
    }
    let launcher = Launcher {
        config: config.clone(),
        runtime,
        capabilities: Arc::default(),
        images: node.images.clone(),
        configs,
        volumes: volumes.clone(),
        system_files: SystemFiles::new(&config.data_dir),
        fields,
        links: ServiceLinks::default(),
        net: net.clone(),
        addresses: node.addresses.clone(),
        heartbeat: node.heartbeat.clone(),
        succession,
        log_disk: LogDisk::start().map_err(|source| AgentError::DataDir {
            path: config.data_dir.clone(),
            source,
        })?,
        standby_logs: StandbyLogs::default(),
        recent_logs: Arc::default(),
        events: events.clone(),
        starts: euston_shares::Pool::new(launch::STARTS_MAX),
    };
    Ok(WorkerContext {
        config: config.clone(),
        launcher: Arc::new(launcher),
        net: net.clone(),
        addresses: node.addresses.clone(),
        volumes,
        heartbeat: node.heartbeat.clone(),
        allocations: Allocations::new(&node.capacity),
        statuses: StatusWriter::new(client()),
        events,
        checkpoint,
        counters: Arc::new(Counters::new()?),
        clock,
        shutdown: node.shutdown.clone(),
    })
}

/// Applies Services, nodes, endpoints and the labels of local pods to the pod network.
fn follow_network(
    node: &LocalNode,
    net: &Arc<PodNet>,
    transport: Arc<Transport>,
    informers: &Informers,
    tasks: &mut JoinSet<()>,
) {
    sync::services::follow_services(net.table().clone(), informers);
    let nodes = NodeSync {
        config: node.config.clone(),
        net: net.clone(),
        transport: transport.clone(),
        addresses: node.addresses.clone(),
        heartbeat: node.heartbeat.clone(),
        health: node.health.clone(),
    };
    sync::services::follow_nodes(nodes, informers);
    tasks.spawn(sync::endpoints::follow(
        node.config.node_name.clone(),
        net.clone(),
        node.heartbeat.offline(),
        transport,
        informers,
        node.shutdown.clone(),
    ));
    sync::follow_pods(net.clone(), &informers.pods);
}

/// Starts the tasks that maintain volumes and images.
fn spawn_storage(
    node: &LocalNode,
    workers: &WorkerContext,
    informers: &Informers,
    trust: Trust,
    tasks: &mut JoinSet<()>,
) {
    let (pods, shutdown) = (|| informers.pods.clone(), || node.shutdown.clone());
    tasks.spawn(volumes::local_path::keep(
        node.config.clone(),
        (
            workers.volumes.sources.disks.clone(),
            workers.counters.volumes.clone(),
        ),
        pods(),
        shutdown(),
    ));
    let system_files = workers.launcher.system_files.clone().maintain(trust);
    tasks.spawn(shutdown().run_until_cancelled_owned(system_files).map(drop));
    tasks.spawn(populate::run(workers.volumes.clone()));
    let images_dir = node.config.data_dir.join("images");
    let budget = node.config.image_disk_bytes;
    let budget = budget.unwrap_or_else(|| images::collect::default_budget(&images_dir));
    tasks.spawn(
        node.images
            .clone()
            .keep_tidy(pods(), images_dir, budget, shutdown()),
    );
    tasks.spawn(node.images.clone().compile_ahead(shutdown()));
}

/// Runs the node's pods, once no other agent is found to run as this node.
fn spawn_pods(
    node: &Arc<LocalNode>,
    workers: &Arc<WorkerContext>,
    informers: &Informers,
    tasks: &mut JoinSet<()>,
) -> Manager {
    let changes = informers.pods.subscribe();
    let manager = Manager::new(
        workers.clone(),
        node.health.subscribe(),
        informers.pods.clone(),
    );
    let policies = workers.launcher.capabilities.clone();
    capabilities::follow(policies, &informers.namespaces, manager.namespace_waker());
    let recent_logs = workers.launcher.recent_logs.clone();
    recent_logs.follow(&informers.namespaces);
    let (node, run_pods) = (node.clone(), manager.clone().run(changes));
    tasks.spawn(async move {
        // An offline node cannot find out, and runs from its checkpoint.
        let offline = node.heartbeat.offline();
        let sole = offline.unless(node.exclusivity.sole());
        if node.shutdown.run_until_cancelled(sole).await.is_some() {
            run_pods.await;
        }
    });
    manager
}

/// A server's node knows only the server on its own machine, so it needs a fallback.
fn data_log_client(config: &AgentConfig) -> DataLogClient {
    let fallback = || {
        let [own] = <[String; 1]>::try_from((config.heartbeat.as_ref()?.servers)()).ok()?;
        let own: euston_client::ServerAddress = own.parse().ok()?;
        (own.host().parse() == Ok(config.address)).then_some(())?;
        let second =
            euston_client::connect(vec![own.clone()], &config.ca_pem, Some(&config.identity));
        Some((own, second.ok()?))
    };
    let client = DataLogClient::new(config.client.clone());
    match fallback() {
        Some((own, second)) => client.with_fallback(own, second),
        None => client,
    }
}
