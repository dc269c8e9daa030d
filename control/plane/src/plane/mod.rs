//! A control plane in this process: the API server on its port, and controllers and scheduler where the store leads.

mod clock;
mod data_log;
mod defined_kinds;
mod heartbeat;
mod leading;
mod parts;
mod pki;
mod signer;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use euston_apiserver::routes::{Port, Routes};
use euston_apiserver::{ApiServer, FrontProxy, ImageCatalog, MASTERS};
use euston_backup::volume_transfer::{self, Transfers};
use euston_event_service::Events;
use euston_heartbeat::{HeartbeatConfig, HeartbeatService};
use euston_images::{Registry, RegistryPeers};
use euston_tls::HttpsClient;
use raft_store::Store;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use parts::Parts;
pub use pki::Pki;
pub(crate) use pki::SERVERS;

/// How long requests in flight may take at shutdown. Watches end once the other requests have their responses.
const DRAIN: Duration = Duration::from_secs(2);
/// Requests that clients have sent before they learned of the shutdown arrive within this time on a local network.
const LAST_REQUESTS: Duration = Duration::from_millis(50);
/// How long each part may take to stop.
const PART_STOP: Duration = Duration::from_secs(5);

/// What a control plane is made of.
pub struct Config<'a> {
    pub store: Store,
    /// Where the data log keeps its files.
    pub data_dir: &'a Path,
    /// The port of `store`'s peers, if it can have any.
    pub peer_port: Option<raft_store_peer::SharedPort>,
    pub images: Registry,
    pub pki: &'a Pki,
    pub listener: TcpListener,
    /// Where others reach the API.
    pub advertise: (IpAddr, u16),
    /// The schedulers that pods can ask for.
    pub profiles: Vec<euston_scheduler::Profile>,
    /// The CA for the certificates of Ingresses.
    pub issuer: Option<euston_acme::Issuer>,
    /// The cloud provider, if there is one.
    pub cloud: Option<euston_cloud::Cloud>,
    pub api_options: euston_apiserver::Options,
    pub provider_keys: crate::encryption::ProviderKeys,
    /// The heartbeat leases and node loss timeouts.
    pub terms: HeartbeatConfig,
}

/// A running control plane.
pub struct Plane {
    pub api: ApiServer,
    pub store: Store,
    pub data: euston_data_log::Service,
    pub(crate) health: euston_health::Health,
    events: Events,
    has_cloud: bool,
    /// Ends controllers and scheduler.
    working: CancellationToken,
    /// Ends watches and the caches.
    serving: CancellationToken,
    /// Closes the listener, and tells clients to send no further request on their connections.
    accepting: CancellationToken,
    /// The requests from the listener that have no response head yet.
    in_flight: TaskTracker,
}

impl Plane {
    /// Starts it. `routes` are served beside the API, on the same port.
    ///
    /// # Errors
    /// When a part cannot start; what was started by then ends with the process.
    pub async fn start(
        config: Config<'_>,
        parts: &mut Parts,
        routes: impl FnOnce(&ApiServer, &euston_data_log::Service) -> Routes,
    ) -> anyhow::Result<Self> {
        let (working, serving) = (CancellationToken::new(), CancellationToken::new());
        let has_cloud = config.cloud.is_some();
        let ca_pem = config.pki.authority.ca_pem();
        let node_client = HttpsClient::new(ca_pem, Some(&config.pki.node_client))?;
        let clock =
            clock::ClockSync::start(config.store.clone(), node_client.clone(), config.data_dir);
        parts.spawn("clock", Box::pin(clock).await.run(working.clone()));
        let front_proxy = FrontProxy {
            identity: config.pki.front_proxy.clone(),
            ca_pem: ca_pem.to_owned(),
        };
        let members = Arc::new(heartbeat::Members::new(config.store.clone()));
        let heartbeats =
            HeartbeatService::start(members.clone(), config.terms, Some(node_client.clone()));
        let api_config = euston_apiserver::Config {
            store: config.store.clone(),
            images: config.images.clone(),
            node_client: Some(node_client.clone()),
            front_proxy: Some(front_proxy),
            advertise: Some(config.advertise),
            shutdown: serving.clone(),
        };
        let encryption = config
            .provider_keys
            .encryption(config.pki.authority.clone());
        let mut api_options = config.api_options;
        api_options.encryption = encryption.clone();
        api_options.cloud_load_balancers = config
            .cloud
            .as_ref()
            .is_some_and(euston_cloud::Cloud::has_load_balancers);
        let api = Box::pin(ApiServer::start_with(api_config, api_options))
            .await
            .map_err(|e| anyhow!("cannot start the API server: {e}"))?;
        let renewer = config.pki.renewer.clone();
        let url = format!("https://{}", SocketAddr::from(config.advertise));
        renewer.keep_kubeconfig(url, &config.pki.admin);
        let at_rest = crate::encryption::Service {
            encryption: encryption.clone(),
            provider_keys: config.provider_keys,
            store: config.store.clone(),
            peers: node_client.clone(),
        };
        let is_dev = config.peer_port.is_none();
        let data_config = euston_data_log::Config {
            control: config.store.clone(),
            data_dir: config.data_dir.to_owned(),
            port: config.peer_port.clone(),
        };
        let data = Box::pin(data_log::start(data_config, &api, parts, &working)).await;
        let databases = euston_database_service::routes(&api, data.clone(), node_client.clone());
        let measured = data.clone();
        api.add_metrics(move || measured.metrics());
        let events = Events::new(data.clone(), node_client.clone());
        let measured = events.metrics();
        api.add_metrics(move || measured.encode());
        let event_routes = euston_event_service::routes(&events, members, node_client.clone());
        let transfers = Transfers::new(&api, node_client.clone());
        let volumes = volume_transfer::routes(transfers);
        let health = euston_health::Health::new(euston_health::Sources {
            api: api.clone(),
            store: config.store.clone(),
            data: data.clone(),
            images: config.images,
            authority: config.pki.authority.clone(),
            peers: node_client.clone(),
            data_dir: config.data_dir.to_owned(),
            is_dev,
            other_cluster: Box::new(move || config.peer_port.as_ref()?.other_cluster()),
            backups: Default::default(),
        });
        let certificates = crate::certificate::Service {
            encryption,
            renewer: renewer.clone(),
            store: config.store.clone(),
            api: api.client("system:euston:certificates", &[MASTERS]),
            peers: node_client,
        };
        api.add_metrics(move || renewer.metrics());
        api.add_metrics(clock::metrics);
        api.add_metrics(euston_acme::metrics);
        api.add_metrics(euston_platform::stdio::metrics);
        api.add_metrics(euston_scheduler::metrics);
        api.add_metrics(euston_client::work_queue_metrics);
        let routes = event_routes
            .merge(euston_database_service::history::routes(&api, data.clone()))
            .merge(euston_database_service::node_calls::routes(data.clone()))
            .merge(crate::library_routes::heartbeats(&heartbeats))
            .merge(databases)
            .merge(volumes)
            .merge(health.routes())
            .merge(clock::routes())
            .merge(certificates.routes())
            .merge(at_rest.routes())
            .merge(crate::acme::routes(config.issuer.is_some()))
            .merge(crate::releases::routes(config.store.clone()))
            .merge(routes(&api, &data));
        let mut port = Port::new(config.listener, ca_pem, config.pki.server.clone());
        port.limits.drain_timeout = DRAIN;
        let (accepting, in_flight) = (port.accepting.clone(), port.in_flight.clone());
        parts.spawn("API server", api.serve(routes, port)?);
        let options = euston_controllers::Options {
            signer: Some(Arc::new(signer::Signer(config.pki.authority.clone()))),
            heartbeats: Some(heartbeats),
            ..Default::default()
        };
        parts.spawn(
            "control loop",
            leading::run(
                config.store.clone(),
                api.clone(),
                (
                    options,
                    config.profiles,
                    config.issuer,
                    config.cloud,
                    events.clone(),
                ),
                config.pki.authority.trust().clone(),
                working.clone(),
            ),
        );
        let (store, ending) = (config.store.clone(), working.clone());
        parts.spawn("store", async move {
            tokio::select! {
                cause = store.stopped() => Err(anyhow!(cause)),
                () = ending.cancelled() => Ok(()),
            }
        });
        Ok(Self {
            api,
            store: config.store,
            data,
            health,
            events,
            has_cloud,
            working,
            serving,
            accepting,
            in_flight,
        })
    }

    /// Cancelled when the parts are to end.
    pub(crate) fn ending(&self) -> CancellationToken {
        self.working.clone()
    }

    /// The API, in process, with all rights.
    pub fn admin(&self) -> kube::Client {
        self.api.client("kubernetes-admin", &[MASTERS])
    }

    /// Waits until the API serves the kinds that the controllers define, so that a new cluster accepts them.
    pub async fn kinds_served(&self) {
        defined_kinds::served(&self.admin(), self.has_cloud).await;
    }

    /// Waits for the long deliveries in progress, before [`Self::stop_events`].
    pub(crate) async fn finish_deliveries(&self) {
        self.events.finish_deliveries().await;
    }

    /// Stops dispatching events. Call it while the node and the data log run, so that deliveries in progress are not repeated.
    pub async fn stop_events(&self) {
        self.events.stop().await;
    }

    /// Stops the parts in reverse order, so that each can still use its dependencies.
    pub async fn stop(self, mut parts: Parts) {
        self.accepting.cancel();
        tokio::time::sleep(LAST_REQUESTS).await;
        self.in_flight.close();
        // A write whose server stops has an unknown outcome, and its client cannot repeat it.
        let _ = tokio::time::timeout(DRAIN, self.in_flight.wait()).await;
        self.working.cancel();
        self.serving.cancel();
        parts.ended(PART_STOP).await;
        self.api.flush_audit_log().await;
        if tokio::time::timeout(PART_STOP, self.store.shutdown())
            .await
            .is_err()
        {
            tracing::warn!(
                "the store did not close within {PART_STOP:?}; it recovers at the next start"
            );
        }
    }
}

/// Opens this server's part of the image registry, whose index is in `store`, in `dir`.
///
/// # Errors
/// When it is damaged or cannot be written.
pub async fn open_registry(
    dir: &Path,
    store: &Store,
    siblings: Arc<dyn RegistryPeers>,
) -> anyhow::Result<Registry> {
    let catalog = Arc::new(ImageCatalog::new(store.clone()));
    Ok(Registry::open_shared(dir, catalog, siblings).await?)
}
