//! Assembles and starts the API server.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use euston_access::{Action, RequestAttributes, User};
use euston_model::error::{ApiError, Result};
use euston_tls::{HttpsClient, TlsError};
use http::HeaderValue;
use http::header::USER_AGENT;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::access::Access;
use crate::access::oidc::Oidc;
use crate::admission::{
    self, Admission, DynamicAdmission, Mutations, Policies, Quotas, ServiceAddresses, Webhooks,
};
use crate::aggregate::{self, Aggregated, FrontProxy};
use crate::audit::AuditLog;
use crate::bootstrap::{self, Basics};
use crate::endpoints::routes::{self, Port, Routes, Serving};
use crate::endpoints::{Api, Filters};
use crate::fairness::{self, Fairness, FlowControl};
use crate::outbound::webhook::Caller;
use crate::registry::Registry;
use crate::resources::builtin;
use crate::resources::table::Table;
use crate::storage::encryption::Encryption;
use crate::storage::{CachedKind, CachedObjects, StartupRetry, Storage};
use crate::{custom, maintenance, servers};

/// The dependencies of an API server.
pub struct Config {
    /// The store for objects.
    pub store: raft_store::Store,
    /// The image registry, served under `/v2/`.
    pub images: euston_images::Registry,
    /// The client for requests to nodes, such as logs. Without it, those requests get 503.
    pub node_client: Option<HttpsClient>,
    /// The client certificate for aggregated API servers. Without it, requests to them are
    /// anonymous.
    pub front_proxy: Option<FrontProxy>,
    /// This server's address, for the Service `default/kubernetes`.
    pub advertise: Option<(IpAddr, u16)>,
    /// Ends watches and maintenance.
    pub shutdown: CancellationToken,
}

/// The optional settings of an API server.
#[derive(Default)]
#[non_exhaustive]
pub struct Options {
    /// Encryption at rest.
    pub encryption: Encryption,
    /// The audit log.
    pub audit: Option<AuditLog>,
    /// Authentication with ID tokens.
    pub oidc: Option<Oidc>,
    /// Limits on requests in flight.
    pub flow_control: FlowControl,
    /// The defaults and exemptions of Pod Security.
    pub pod_security: admission::PodSecurityConfig,
    /// Whether a cloud serves LoadBalancer Services, so that their settings need no warning.
    pub cloud_load_balancers: bool,
}

/// A running API server. It opens no socket: [`serve`](Self::serve) it on a port, or call it in
/// process through a [`client`](Self::client).
#[derive(Clone)]
pub struct ApiServer {
    router: Router,
    access: Arc<Access>,
    table: Arc<Table>,
    api: Arc<Api>,
    registry: Arc<Registry>,
    audit: Option<Arc<AuditLog>>,
}

impl ApiServer {
    /// Loads the caches, creates the initial objects and starts maintenance. While the store is slow or has no leader, it
    /// keeps trying until the store stops or [`Config::shutdown`] is cancelled.
    ///
    /// # Errors
    /// If the store cannot be read or written.
    pub async fn start(config: Config) -> Result<Self> {
        Self::start_with(config, Options::default()).await
    }

    /// As [`start`](Self::start), with other than the default options.
    ///
    /// # Errors
    /// If the store cannot be read or written.
    pub async fn start_with(config: Config, options: Options) -> Result<Self> {
        Self::start_boxed(config, options).await
    }

    /// Compiles the server's tasks once, in this crate, instead of in each crate that polls [`Self::start`].
    #[inline(never)]
    fn start_boxed(
        config: Config,
        options: Options,
    ) -> futures::future::BoxFuture<'static, Result<Self>> {
        Box::pin(Self::assemble(config, options))
    }

    async fn assemble(config: Config, options: Options) -> Result<Self> {
        let (store, shutdown) = (&config.store, &config.shutdown);
        let retry = StartupRetry { store, shutdown };
        let start = || Storage::start(store.clone(), options.encryption.clone(), shutdown.clone());
        let storage = Arc::new(retry.run(start).await?);
        let attach = || storage.attach(builtin().into_iter().map(Arc::new).collect());
        let table = Arc::new(Table::new(retry.run(attach).await?));
        let cache = |group: &str, plural: &str| {
            table
                .row_of(group, plural)
                .map(|row| row.cache)
                .ok_or_else(|| ApiError::internal(format!("the kind {plural} is not registered")))
        };
        let keys_url = match config.advertise {
            Some((ip, port)) => format!("https://{}/openid/v1/jwks", SocketAddr::new(ip, port)),
            None => "/openid/v1/jwks".to_owned(),
        };
        let oidc = options.oidc.map(Arc::new);
        if let Some(oidc) = oidc.clone() {
            tokio::spawn(
                config
                    .shutdown
                    .clone()
                    .run_until_cancelled_owned(oidc.run()),
            );
        }
        let start = || Access::start(&table, &storage, keys_url.clone(), oidc.clone());
        let access = Arc::new(retry.run(start).await?);
        let ips = cache("networking.k8s.io", "ipaddresses")?;
        let networks = cache("networking.k8s.io", "servicecidrs")?;
        let addresses = ServiceAddresses::new(cache("", "services")?, ips, networks);
        let quotas = Quotas::new(cache("", "resourcequotas")?, storage.clone(), table.clone());
        let plugins = admission::plugins(&access, cache)?;
        let namespaces = cache("", "namespaces")?;
        let policies = [
            "validatingadmissionpolicies",
            "validatingadmissionpolicybindings",
        ];
        let [policies, bindings] =
            policies.map(|plural| cache("admissionregistration.k8s.io", plural));
        let of = [policies?, bindings?, namespaces.clone()];
        let policies = Policies::new(of, table.clone(), access.clone());
        let mutations = [
            "mutatingadmissionpolicies",
            "mutatingadmissionpolicybindings",
        ];
        let [changes, bindings] =
            mutations.map(|plural| cache("admissionregistration.k8s.io", plural));
        let of = [changes?, bindings?, namespaces.clone()];
        let mutations = Mutations::new(of, table.clone(), access.clone());
        let webhooks = [
            "validatingwebhookconfigurations",
            "mutatingwebhookconfigurations",
        ];
        let [validating, mutating] =
            webhooks.map(|plural| cache("admissionregistration.k8s.io", plural));
        let caller = Arc::new(Caller::new(table.clone(), config.node_client.clone()));
        let configurations = [validating?, mutating?, namespaces.clone()];
        let webhooks = Webhooks::new(
            configurations,
            table.clone(),
            caller.clone(),
            access.clone(),
        );
        let mut admission = Admission::new(
            namespaces,
            addresses,
            plugins,
            admission::Knative::new(cache("", "configmaps")?, &*cache("", "podtemplates")?),
            admission::WorkloadPolicies::new(&table, config.images.clone(), options.pod_security)?,
            quotas,
            DynamicAdmission {
                policies,
                mutations,
                webhooks,
            },
        );
        admission.cloud_load_balancers = options.cloud_load_balancers;
        let registry = Arc::new(Registry::new(table.clone(), storage, admission));
        let (group, _, plural) = custom::DEFINITIONS;
        let definitions = table
            .row_of(group, plural)
            .ok_or_else(|| ApiError::internal(format!("the kind {plural} is not registered")))?;
        let port = config.advertise.map(|(_, port)| port);
        let basics = Basics {
            port,
            front_proxy: config
                .front_proxy
                .as_ref()
                .map(|proxy| proxy.ca_pem.clone()),
        };
        retry.run(|| bootstrap::run(&registry, &basics)).await?;
        let mut follower =
            custom::Follower::new(registry.clone(), definitions.clone(), caller.clone());
        if let Err(error) = follower.catch_up().await {
            tracing::warn!(%error, "failed to load custom resources; retrying");
        }
        tokio::spawn(follower.run(config.shutdown.clone()));
        tokio::spawn(custom::keep(
            registry.clone(),
            definitions,
            config.shutdown.clone(),
        ));
        let (group, version, plural) = aggregate::SERVICES;
        let services = table
            .find(group, version, plural)
            .ok_or_else(|| ApiError::internal(format!("the kind {plural} is not registered")))?;
        let identity = config.front_proxy.map(|proxy| proxy.identity);
        let aggregated = Aggregated::new(services.cache.clone(), table.clone(), caller, identity);
        let aggregated = Arc::new(aggregated);
        tokio::spawn(aggregate::run(
            aggregated.clone(),
            registry.clone(),
            services,
            config.shutdown.clone(),
        ));
        let limits = options.flow_control;
        let flows = [
            cache(fairness::GROUP, "flowschemas")?,
            cache(fairness::GROUP, "prioritylevelconfigurations")?,
        ];
        let fairness = limits
            .priority_and_fairness
            .then(|| Fairness::new(flows, limits));
        let audit = options.audit.map(Arc::new);
        let filters = Filters {
            audit: audit.clone(),
            fairness: fairness.transpose()?,
            limits,
        };
        let api = Api::new(
            registry.clone(),
            access.clone(),
            aggregated,
            config.node_client,
            filters,
            config.shutdown.clone(),
        );
        if let Some(address) = config.advertise {
            let (registry, shutdown) = (registry.clone(), config.shutdown.clone());
            tokio::spawn(servers::run(registry, address.into(), shutdown));
        }
        let pruning = maintenance::prune_images(config.images.clone(), registry.storage().clone());
        tokio::spawn(config.shutdown.clone().run_until_cancelled_owned(pruning));
        tokio::spawn(maintenance::run(
            registry.clone(),
            access.clone(),
            api.published().clone(),
            basics,
            config.shutdown,
        ));
        Ok(ApiServer {
            table,
            access,
            api: api.clone(),
            registry,
            audit,
            router: api.router(config.images.router()),
        })
    }

    /// Appends the metric families that `source` renders, in the Prometheus text format, to every `/metrics` response.
    pub fn add_metrics(&self, source: impl Fn() -> String + Send + 'static) {
        self.api.metric_sources.lock().push(Box::new(source));
    }

    /// Whether `user` is authorized for `action`. It reads only caches.
    pub fn allows(&self, user: &User, action: Action<'_>) -> bool {
        self.access.may(user, &RequestAttributes::Resource(action))
    }

    /// The objects of a built-in kind in this server's watch cache, without authorization. None if the kind is not served.
    pub fn cached(&self, group: &str, plural: &str) -> CachedObjects {
        let row = self.table.row_of(group, plural);
        CachedObjects(row.map(|row| row.cache.snapshot()).unwrap_or_default())
    }

    /// As [`cached`](Self::cached), for every built-in and custom kind.
    pub fn cached_kinds(&self) -> Vec<CachedKind> {
        let (rows, mut seen) = (self.table.now(), HashSet::new());
        let kinds = rows.iter().filter_map(|row| {
            let names = &row.kind.names;
            seen.insert((&names.group, &names.plural))
                .then(|| CachedKind {
                    group: names.group.clone(),
                    kind: names.kind.clone(),
                    plural: names.plural.clone(),
                    objects: CachedObjects(row.cache.snapshot()),
                })
        });
        kinds.collect()
    }

    /// The admission webhooks that this server cannot call.
    pub fn webhook_failures(&self) -> Vec<admission::WebhookFailure> {
        self.registry.admission().webhook_failures()
    }

    /// Waits until the buffered audit events are written, for a few seconds at most.
    pub async fn flush_audit_log(&self) {
        if let Some(log) = self.audit.clone() {
            // Fails only if the runtime is shutting down.
            let _ = tokio::task::spawn_blocking(move || log.flush()).await;
        }
    }

    /// Serves the API and `routes` on `port`. Call it once.
    ///
    /// # Errors
    /// If the port's certificates are unusable.
    pub fn serve(&self, routes: Routes, port: Port) -> std::result::Result<Serving, TlsError> {
        routes::serve(self.api.clone(), self.router(), routes, port)
    }

    /// The whole API. Identities are read from `euston_tls::PeerIdentity` in the
    /// requests' extensions, where `euston_tls::serve` puts them.
    pub fn router(&self) -> Router {
        self.router.clone()
    }

    /// An in-process client. It skips sockets and TLS but otherwise behaves like a remote one. With
    /// an empty `user`, requests are authenticated by their token or are anonymous.
    pub fn client(&self, user: &str, groups: &[&str]) -> kube::Client {
        let agent = user.rsplit(':').next().unwrap_or_default();
        let agent = HeaderValue::from_str(agent).unwrap_or(HeaderValue::from_static("euston"));
        let groups = groups.iter().map(|&g| g.to_owned());
        let user = (!user.is_empty()).then(|| Arc::new(User::known(user, groups)));
        let router = self.router.clone();
        let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let router = router.clone();
            let mut request = request.map(Body::new);
            if let Some(user) = user.clone() {
                request.extensions_mut().insert(user);
            }
            // The user agent provides the default field manager.
            request
                .headers_mut()
                .entry(USER_AGENT)
                .or_insert_with(|| agent.clone());
            router.oneshot(request)
        });
        kube::Client::new(service, "default")
    }
}
