//! Configures the pod network and the gateway from API objects.
//!
//! - [`services`]: Services and nodes. [`endpoints`]: EndpointSlices.
//! - [`policies`]: NetworkPolicies, namespaces and the identities of local pods.
//! - [`host_ports`]: the `hostPort`s of local pods.
//! - [`gateway`]: the route table, from [`ingresses`] and the [`gateway_api`]. [`secrets`]: their certificates and passwords.
//!   [`sockets`]: the ports of Gateways.

pub(crate) mod endpoints;
mod gateway;
mod gateway_api;
pub(crate) mod host_ports;
mod ingresses;
mod isolation;
mod policies;
mod secrets;
pub(crate) mod services;
mod sockets;

pub(crate) use policies::{follow_pods, identity};

use crate::config::{AgentConfig, AgentError};
use crate::configs::Configs;
use crate::informers::Informers;
use euston_network::internal::AccessLog;
use euston_network::{Certificates, Gateway, GatewayConfig, PodNet, Routes};
use futures::FutureExt;
use gateway::GatewaySync;
use secrets::SecretSync;
use sockets::SocketSync;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Concurrent connections to the gateway. A low limit on open files allows fewer.
const CONNECTIONS_MAX: usize = 32_768;

/// The gateway, with the routes and certificates that it serves.
pub(crate) struct NetworkSync {
    pub(crate) gateway: Gateway,
    /// Cancelled when the network has the cluster's objects.
    pub(crate) loaded: CancellationToken,
    routes: Arc<Routes>,
    certificates: Arc<Certificates>,
}

impl NetworkSync {
    /// Opens the gateway's ports. It responds with 503 until it has its routes, and no request reaches a pod before the policies are known.
    pub(crate) async fn open(
        config: &AgentConfig,
        net: &Arc<PodNet>,
        overflow: Handle,
    ) -> Result<Self, AgentError> {
        net.policies().set_known(false);
        let routes = Arc::new(Routes::default());
        routes.set_loading(true);
        let shown = euston_tls::self_signed("Euston, without a certificate for this name")?;
        let certificates = Certificates::new(&shown.cert_pem, &shown.key_pem)?;
        let certificates = Arc::new(certificates);
        let wished = GatewayConfig {
            addresses: config.addresses(),
            http: config.ingress_http,
            https: config.ingress_https,
            connections_max: CONNECTIONS_MAX,
        };
        let gateway = Gateway::with_overflow(
            wished,
            net.clone(),
            routes.clone(),
            certificates.clone(),
            overflow,
        );
        Ok(Self {
            gateway: gateway.await.map_err(AgentError::Gateway)?,
            loaded: CancellationToken::new(),
            routes,
            certificates,
        })
    }

    /// The gateway's HTTP and HTTPS ports, for display and so that node ports avoid them.
    pub(crate) fn ports(&self) -> (Option<u16>, Option<u16>) {
        (self.gateway.http(), self.gateway.https())
    }

    /// Sets where access logs go.
    pub(crate) fn log_to(&self, log: impl AccessLog) {
        self.routes.log_to(Box::new(log));
    }

    /// Begins to follow the API. The node's own object is written until `shutdown`.
    pub(crate) fn follow(
        &self,
        (config, shutdown): (&Arc<AgentConfig>, &CancellationToken),
        (net, configs): (&Arc<PodNet>, &Arc<Configs>),
        tasks: &mut JoinSet<()>,
        informers: &Informers,
    ) {
        tasks.spawn(policies::follow(net.clone(), informers.clone()));
        let sockets = SocketSync::new(&self.gateway);
        let report = sockets.report(config.clone(), informers.nodes.clone());
        tasks.spawn(shutdown.clone().run_until_cancelled_owned(report).map(drop));
        let secrets = SecretSync::new(
            configs.clone(),
            self.routes.clone(),
            self.certificates.clone(),
        );
        let sync = GatewaySync::new(informers.clone(), self.routes.clone(), secrets, sockets);
        tasks.spawn(sync.follow(configs.subscribe(), self.loaded.clone()));
    }
}
