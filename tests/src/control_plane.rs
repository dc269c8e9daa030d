//! An API server over a real store in a temporary folder, without nodes.

use euston_apiserver::{ApiServer, Config, FrontProxy, MASTERS, Options};
use tokio_util::sync::CancellationToken;

/// A control plane that goes away when dropped.
pub struct ControlPlane {
    /// The server.
    pub api: ApiServer,
    /// A client that may do everything.
    pub client: kube::Client,
    /// Its store.
    pub store: raft_store::Store,
    shutdown: CancellationToken,
    _dir: tempfile::TempDir,
}

impl ControlPlane {
    /// Runs the controllers until `stop`, each under its own role as in a server.
    pub fn spawn_controllers(&self, stop: CancellationToken) {
        const USER: &str = "system:kube-controller-manager";
        let (api, client) = (self.api.clone(), self.api.client(USER, &[]));
        let mut environment = euston_controllers::Environment::default();
        environment.client_for = Some(Box::new(move |group| api.client(USER, &[group])));
        let pods = euston_client::pods::all_pods(&client, stop.clone());
        tokio::spawn(euston_controllers::run_in(
            environment,
            client,
            pods,
            Default::default(),
            stop,
        ));
    }

    /// Starts one.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start() -> Self {
        Self::start_as(None).await
    }

    /// Starts one with this identity for aggregated API servers.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start_as(front_proxy: Option<FrontProxy>) -> Self {
        Self::start_with(front_proxy, Options::default()).await
    }

    /// Starts one with other than the default options.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start_with(front_proxy: Option<FrontProxy>, options: Options) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let shutdown = CancellationToken::new();
        let config = raft_store::Config::new("s1", dir.path().join("store"));
        let store = raft_store::Store::open(config)
            .await
            .expect("the store opens");
        let images = euston_images::Registry::open(&dir.path().join("images")).expect("images");
        let config = Config {
            store: store.clone(),
            images,
            node_client: None,
            front_proxy,
            advertise: None,
            shutdown: shutdown.clone(),
        };
        let api = ApiServer::start_with(config, options).await;
        let api = api.expect("the API server starts");
        let client = api.client("test-admin", &[MASTERS]);
        ControlPlane {
            api,
            client,
            store,
            shutdown,
            _dir: dir,
        }
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}
