//! The pod network as the transport of a guest's outgoing HTTP requests.

use crate::fencing;
use crate::host::hints::{Hints, is_localhost};
use crate::host::trust::Trust;
use async_trait::async_trait;
use euston_network::internal::UpgradePorts;
use euston_network::{Body, Caller, PodNet, SendError, SendOptions};
use euston_sandbox::{OutboundError, OutboundHttp, OutboundOptions, Permission};
use http::uri::Scheme;
use http::{Request, Response};
use std::sync::Arc;

/// The network as a guest of one pod sees it.
pub(crate) struct Outbound {
    pub(crate) net: Arc<PodNet>,
    pub(crate) caller: Caller,
    pub(crate) permission: Option<Arc<dyn Permission>>,
    pub(crate) trust: Arc<Trust>,
    pub(crate) hints: Arc<Hints>,
    pub(crate) upgrades: Arc<UpgradePorts>,
}

#[async_trait]
impl OutboundHttp for Outbound {
    async fn send(
        &self,
        mut request: Request<Body>,
        options: OutboundOptions,
    ) -> Result<Response<Body>, OutboundError> {
        if let Some(permission) = &self.permission {
            fencing::permitted(&**permission).await;
        }
        if request.uri().scheme() == Some(&Scheme::HTTPS)
            && let Some(tls) = self.trust.https().await
        {
            request.extensions_mut().insert(tls);
        }
        let options = SendOptions {
            connect_timeout: options.connect_timeout,
            first_byte_timeout: options.first_byte_timeout,
        };
        let own = request
            .uri()
            .authority()
            .filter(|to| is_localhost(to.host()))
            .cloned();
        self.net
            .send(&self.caller, request, options)
            .await
            .inspect_err(|_| {
                if let Some(to) = own {
                    self.hints.explain_localhost(&self.net, to);
                }
            })
            .map_err(|error| match error {
                SendError::NoSuchName(name) => OutboundError::Dns(name),
                SendError::Refused { .. } | SendError::NoEndpoints { .. } => {
                    OutboundError::ConnectionRefused
                }
                SendError::Timeout { .. } => OutboundError::Timeout,
                SendError::Denied { .. } => {
                    self.hints.explain_denial(&error.to_string());
                    OutboundError::Denied(error.to_string())
                }
                SendError::Certificate { .. } => {
                    self.trust.log_rejection(&error.to_string());
                    OutboundError::Certificate(error.to_string())
                }
                other => OutboundError::Other(other.to_string()),
            })
    }
}
