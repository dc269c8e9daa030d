//! The agent's copies of the objects that its pods and routes depend on. The checkpoint saves and restores all of them.

use crate::config::AgentConfig;
use crate::pod::bound::BoundPod;
use crate::volumes::local_path;
use euston_client::{Api, Informer, Selection, without_managed_fields};
use euston_gateway::api::{Gateway, GatewayClass, GrpcRoute, HttpRoute, ReferenceGrant};
use k8s_openapi::api::core::v1::{Namespace, Node as ApiNode, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
pub(crate) struct Informers {
    /// Those that are bound to this node.
    pub(crate) pods: Informer<BoundPod>,
    pub(crate) nodes: Informer<ApiNode>,
    pub(crate) services: Informer<Service>,
    pub(crate) slices: Informer<EndpointSlice>,
    pub(crate) namespaces: Informer<Namespace>,
    pub(crate) policies: Informer<NetworkPolicy>,
    pub(crate) classes: Informer<IngressClass>,
    pub(crate) ingresses: Informer<Ingress>,
    /// The Gateway API, which an earlier control plane does not serve.
    pub(crate) gateway_classes: Informer<GatewayClass>,
    pub(crate) gateways: Informer<Gateway>,
    pub(crate) grants: Informer<ReferenceGrant>,
    pub(crate) http_routes: Informer<HttpRoute>,
    pub(crate) grpc_routes: Informer<GrpcRoute>,
}

impl Informers {
    /// Follows pods until `shutdown`, and the rest until `stop`.
    pub(crate) fn start(
        config: &AgentConfig,
        shutdown: &CancellationToken,
        stop: &CancellationToken,
    ) -> Self {
        let client = || without_managed_fields(&config.client);
        let mine = Selection::fields(format!("spec.nodeName={}", config.node_name));
        let (by_claim, claims_of) = local_path::pod_index();
        Self {
            pods: Informer::builder(Api::all(client()))
                .decode_with(BoundPod::decode)
                .select(mine)
                .index(by_claim, claims_of)
                .start(shutdown.clone()),
            nodes: Informer::start(client(), Selection::all(), stop.clone()),
            services: Informer::start(client(), Selection::all(), stop.clone()),
            slices: Informer::start(client(), Selection::all(), stop.clone()),
            namespaces: Informer::start(client(), Selection::all(), stop.clone()),
            policies: Informer::start(client(), Selection::all(), stop.clone()),
            classes: Informer::start(client(), Selection::all(), stop.clone()),
            ingresses: Informer::start(client(), Selection::all(), stop.clone()),
            gateway_classes: Informer::builder(Api::all(client()))
                .optional()
                .start(stop.clone()),
            gateways: Informer::builder(Api::all(client()))
                .optional()
                .start(stop.clone()),
            grants: Informer::builder(Api::all(client()))
                .optional()
                .start(stop.clone()),
            http_routes: Informer::builder(Api::<HttpRoute>::all(client()))
                .optional()
                .trim(|route| route.status = Value::Null)
                .start(stop.clone()),
            grpc_routes: Informer::builder(Api::<GrpcRoute>::all(client()))
                .optional()
                .trim(|route| route.status = Value::Null)
                .start(stop.clone()),
        }
    }

    /// The start of the longest current interruption of a watch.
    pub(crate) fn interrupted_since(&self) -> Option<std::time::Instant> {
        let all = [
            self.pods.interrupted_since(),
            self.nodes.interrupted_since(),
            self.services.interrupted_since(),
            self.slices.interrupted_since(),
            self.namespaces.interrupted_since(),
            self.policies.interrupted_since(),
            self.classes.interrupted_since(),
            self.ingresses.interrupted_since(),
        ];
        all.into_iter().flatten().min()
    }

    /// Waits until all have content, listed or restored; `false` if one stopped first.
    pub(crate) async fn populated(&self) -> bool {
        self.pods.populated().await
            && self.nodes.populated().await
            && self.services.populated().await
            && self.slices.populated().await
            && self.namespaces.populated().await
            && self.policies.populated().await
            && self.classes.populated().await
            && self.ingresses.populated().await
            && self.gateway_classes.populated().await
            && self.gateways.populated().await
            && self.grants.populated().await
            && self.http_routes.populated().await
            && self.grpc_routes.populated().await
    }
}
