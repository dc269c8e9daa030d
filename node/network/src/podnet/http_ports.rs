//! Serves a pod's connection to an HTTP port of a Service, and routes each of its requests.

use super::PodNet;
use crate::body::{Body, plain};
use crate::caller::Caller;
use crate::error::SendError;
use crate::netpolicy::Peer;
use crate::server::{self, Switched, Upgrade};
use crate::socket_table::{Client, Stream};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

struct Connection {
    net: Arc<PodNet>,
    from: Peer,
    to: SocketAddr,
    switched: Switched,
}

impl PodNet {
    /// `None` for other destinations, and for a Service that has to refuse the connection.
    pub(super) fn connect_http_port(
        self: &Arc<Self>,
        caller: &Caller,
        from: Option<SocketAddr>,
        dialed: SocketAddr,
    ) -> Option<Stream> {
        let to = SocketAddr::new(dialed.ip().to_canonical(), dialed.port());
        if to.ip().is_loopback() || self.topology.is_pod(to.ip()) {
            return None;
        }
        let (service, port, _) = self.router.service_at(to, caller.ip).ok()?;
        let def = &service.def;
        let has_backends = def.scales || !def.split.is_empty() || !service.endpoints().is_empty();
        if !service.is_http_port(port) || !has_backends {
            return None;
        }
        let ports = self.delivery.sockets.enter(caller.ip);
        let own = SocketAddr::new(
            caller.ip,
            from.map_or_else(|| ports.any_port(), |from| from.port()),
        );
        let mut client = Client::remote(own, self.policies().peer(caller.ip));
        client.pod = Some(&ports);
        let (near, far) = client.pair(dialed);
        let connection = Arc::new(Connection {
            net: self.clone(),
            from: client.sender,
            to,
            switched: Switched::default(),
        });
        self.delivery
            .relay
            .spawn_beside_guests(connection.serve(far));
        Some(near)
    }
}

impl Connection {
    async fn serve(self: Arc<Self>, stream: Stream) {
        let (this, to_client) = (self.clone(), stream.outward.clone());
        let service = service_fn(move |request| {
            let this = this.clone();
            async move { Ok::<_, Infallible>(this.respond(request).await) }
        });
        tokio::select! {
            biased;
            () = server::serve(stream, service, true, CancellationToken::new(), Duration::ZERO) => {}
            // Closing the socket cancels a request, and shutting down its write side does not.
            () = poll_fn(|cx| to_client.poll_stopped(cx)) => return,
        }
        self.switched.relay().await;
    }

    async fn respond(&self, mut request: Request<Incoming>) -> Response<Body> {
        let upgrade = Upgrade::of(&mut request);
        let mut request = match server::read_request(request, self.to.port(), None) {
            Ok(request) => request,
            Err(response) => return response,
        };
        if let Some(upgrade) = &upgrade {
            upgrade.restore(request.headers_mut());
        }
        let from = self.net.policies().current(&self.from);
        match self
            .net
            .router
            .send_to_address(from, self.to, request)
            .await
        {
            Ok(response) => self.switched.respond(upgrade, response),
            Err(error @ SendError::Denied { .. }) => {
                plain(StatusCode::FORBIDDEN, &error.to_string())
            }
            Err(error) => server::failure(&error),
        }
    }
}
