//! A control plane in this process: the API server on its port, and controllers and scheduler where the store leads.

mod data_log;
mod events;
mod heartbeat;
mod leading;
mod parts;
mod pki;
mod signer;

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use axum::Router;
use euston_apiserver::{ApiServer, FrontProxy, ImageCatalog, MASTERS};
use euston_heartbeat::{HeartbeatConfig, HeartbeatService};
use euston_images::{Registry, RegistryPeers};
use euston_sandbox::{Compiler, Runtime, RuntimeConfig, SandboxError};
use euston_tls::{ClientAuth, HttpsClient, ServeLimits};
use raft_store::Store;
use tokio::net::TcpListener;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::Layer;
use tower::util::MapFutureLayer;

use crate::volume_transfer::{self, Transfers};
pub(crate) use parts::Parts;
pub(crate) use pki::{Pki, SERVERS};

/// How long requests in flight may take at shutdown. Watches end once the other requests have their responses.
const DRAIN: Duration = Duration::from_secs(2);
/// Requests that clients have sent before they learned of the shutdown arrive within this time on a local network.
const LAST_REQUESTS: Duration = Duration::from_millis(50);
/// How long a start waits for ports that are in use.
const PORTS_PATIENCE: Duration = Duration::from_secs(5);
const PORTS_AGAIN: Duration = Duration::from_millis(50);
/// How long each part may take to stop.
const PART_STOP: Duration = Duration::from_secs(5);

/// What a control plane is made of.
pub(crate) struct Config<'a> {
    pub(crate) store: Store,
    /// Where the data log keeps its files.
    pub(crate) data_dir: &'a Path,
    /// The port of `store`'s peers, if it can have any.
    pub(crate) peer_port: Option<raft_store_peer::SharedPort>,
    pub(crate) images: Registry,
    pub(crate) pki: &'a Pki,
    pub(crate) listener: TcpListener,
    /// Where others reach the API.
    pub(crate) advertise: (IpAddr, u16),
    /// The schedulers that pods can ask for.
    pub(crate) profiles: Vec<euston_scheduler::Profile>,
    /// The CA for the certificates of Ingresses.
    pub(crate) issuer: Option<euston_acme::Issuer>,
    /// The cloud provider, if there is one.
    pub(crate) cloud: Option<euston_cloud::Cloud>,
    pub(crate) api_options: euston_apiserver::Options,
    pub(crate) provider_keys: crate::encryption::ProviderKeys,
    /// The heartbeat leases and node loss timeouts.
    pub(crate) terms: HeartbeatConfig,
}

/// A running control plane.
pub(crate) struct Plane {
    pub(crate) api: ApiServer,
    pub(crate) store: Store,
    pub(crate) data: euston_data_log::Service,
    events: events::Events,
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
    pub(crate) async fn start(
        config: Config<'_>,
        parts: &mut Parts,
        routes: impl FnOnce(&ApiServer, &euston_data_log::Service) -> Router,
    ) -> anyhow::Result<Self> {
        let (working, serving) = (CancellationToken::new(), CancellationToken::new());
        let ca_pem = config.pki.authority.ca_pem();
        let node_client = HttpsClient::new(ca_pem, Some(&config.pki.node_client))?;
        let front_proxy = FrontProxy {
            identity: config.pki.front_proxy.clone(),
            ca_pem: ca_pem.to_owned(),
        };
        let members = Arc::new(heartbeat::Members::new(config.store.clone()));
        let heartbeats =
            HeartbeatService::start(members.clone(), config.terms, Some(node_client.clone()));
        let api_config = euston_apiserver::Config {
            store: config.store.clone(),
            images: config.images,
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
        let tls = euston_tls::server_config(ca_pem, &config.pki.server, ClientAuth::Optional)?;
        let limits = ServeLimits {
            drain_timeout: DRAIN,
            ..ServeLimits::default()
        };
        let renewer = config.pki.renewer.clone();
        let url = format!("https://{}", SocketAddr::from(config.advertise));
        renewer.keep_kubeconfig(url, &config.pki.admin);
        let at_rest = crate::encryption::Service {
            encryption: encryption.clone(),
            provider_keys: config.provider_keys,
            store: config.store.clone(),
            peers: node_client.clone(),
        };
        let data_config = euston_data_log::Config {
            control: config.store.clone(),
            data_dir: config.data_dir.to_owned(),
            port: config.peer_port,
        };
        let data = Box::pin(data_log::start(data_config, &api, parts, &working)).await;
        let databases = crate::db::router(&api, data.clone(), node_client.clone());
        let measured = data.clone();
        api.add_metrics(move || measured.metrics());
        let events = events::Events::new(data.clone(), node_client.clone());
        let measured = events.metrics();
        api.add_metrics(move || measured.encode());
        let event_routes =
            crate::event::router(api.router(), events.current(), members, node_client.clone());
        let transfers = Transfers::new(&api, node_client.clone());
        let volumes = volume_transfer::router(api.router(), transfers);
        let certificates = crate::certificate::Service {
            encryption,
            renewer: renewer.clone(),
            store: config.store.clone(),
            api: api.client("system:euston:certificates", &[MASTERS]),
            peers: node_client,
        };
        api.add_metrics(move || renewer.metrics());
        api.add_metrics(euston_acme::metrics);
        api.add_metrics(euston_scheduler::metrics);
        api.add_metrics(euston_client::work_queue_metrics);
        let router = api
            .router()
            .merge(heartbeats.router())
            .merge(routes(&api, &data));
        let router = router.merge(certificates.router()).merge(at_rest.router());
        let router = router.merge(volumes).merge(databases).merge(event_routes);
        let router = router.merge(crate::acme::router(api.router(), config.issuer.is_some()));
        let router = router.merge(data_log::router(data.clone()));
        let (accepting, in_flight) = (CancellationToken::new(), TaskTracker::new());
        let tracker = in_flight.clone();
        let track = MapFutureLayer::new(move |response| tracker.track_future(response));
        let router = Router::new().fallback_service(track.layer(router));
        parts.spawn(
            "API server",
            euston_tls::serve(config.listener, tls, router, limits, accepting.clone()),
        );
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
            events,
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
    pub(crate) fn admin(&self) -> kube::Client {
        self.api.client("kubernetes-admin", &[MASTERS])
    }

    /// Stops dispatching events. Call it while the node and the data log run, so that deliveries in progress are not repeated.
    pub(crate) async fn stop_events(&self) {
        self.events.stop().await;
    }

    /// Stops the parts in reverse order, so that each can still use its dependencies.
    pub(crate) async fn stop(self, mut parts: Parts) {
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

/// Waits a limited time for `ports` to become free. A killed process keeps its ports until the
/// kernel has reclaimed its memory, which would fail an immediate restart. If a port stays in use,
/// the code that binds it reports the error.
pub(crate) async fn until_free(ports: &[SocketAddr]) {
    let until = Instant::now() + PORTS_PATIENCE;
    let mut said = false;
    for port in ports {
        while is_taken(*port).await && Instant::now() < until {
            if !said {
                tracing::warn!(
                    "{port} is in use: waiting up to {PORTS_PATIENCE:?}, in case its process is exiting"
                );
                said = true;
            }
            tokio::time::sleep(PORTS_AGAIN).await;
        }
    }
}

async fn is_taken(port: SocketAddr) -> bool {
    let taken = TcpListener::bind(port).await;
    taken.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Binds the API's port.
///
/// # Errors
/// When it is in use. The message suggests a remedy.
pub(crate) async fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.map_err(|e| match e.kind() {
        ErrorKind::AddrInUse => anyhow!(
            "cannot serve the Kubernetes API on {address}: the port is in use, perhaps by another \
             Euston; stop that one, or choose another port with --api-port"
        ),
        ErrorKind::PermissionDenied => anyhow!(
            "cannot serve the Kubernetes API on {address}: ports below 1024 need privileges; \
             choose another one with --api-port"
        ),
        ErrorKind::AddrNotAvailable => anyhow!(
            "cannot serve the Kubernetes API on {address}: this machine does not have that address"
        ),
        _ => anyhow!("cannot serve the Kubernetes API on {address}: {e}"),
    })
}

/// Opens this server's part of the image registry, whose index is in `store`, in `dir`.
///
/// # Errors
/// When it is damaged or cannot be written.
pub(crate) async fn open_registry(
    dir: &Path,
    store: &Store,
    siblings: Arc<dyn RegistryPeers>,
) -> anyhow::Result<Registry> {
    let catalog = Arc::new(ImageCatalog::new(store.clone()));
    Ok(Registry::open_shared(dir, catalog, siblings).await?)
}

/// The argument with which the sandbox host starts this program again, to compile an image.
pub(crate) const COMPILE: &str = "compile-for-parent";

/// This program as the compiler process.
pub(crate) fn compiler() -> Compiler {
    Compiler {
        // The allocator would commit a gigabyte at the start, which counts against the memory limit.
        env: vec![("MIMALLOC_ARENA_EAGER_COMMIT".into(), "0".into())],
        ..Compiler::this_program([COMPILE])
    }
}

/// Starts the sandbox host with one of its constructors. It keeps compiled code in `code`.
///
/// # Errors
/// When the runtime cannot be created on this machine.
pub(crate) async fn make_runtime(
    code: &Path,
    new: fn(RuntimeConfig) -> Result<Runtime, SandboxError>,
) -> anyhow::Result<Runtime> {
    let mut config = RuntimeConfig::new(code.to_owned());
    config.compiler = Some(compiler());
    blocking(move || new(config).context("cannot start the sandbox host")).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Raises the limit on open files to the hard limit: every connection needs one, and shells set a
/// low default.
pub(crate) fn raise_file_limit() {
    if let Err(e) = euston_platform::descriptors::raise_limit() {
        tracing::debug!(error = %e, "cannot raise the limit on open files");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_taken_port_is_explained() {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = taken.local_addr().unwrap();
        let error = listen(address).await.unwrap_err().to_string();
        assert!(
            error.contains("choose another port with --api-port"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn ports_of_a_process_that_is_ending_are_waited_for() {
        // An address that no other test uses, so that a free port stays free.
        let taken = TcpListener::bind("127.83.0.1:0").await.unwrap();
        let ports = [taken.local_addr().unwrap()];
        // The listener is dropped after `until_free` has found the port in use.
        tokio::join!(until_free(&ports), async move { drop(taken) });
        listen(ports[0]).await.unwrap();
    }
}
