//! The name server in pods' `/etc/resolv.conf`, for programs that need other records than addresses or have their own resolver.
//!
//! It finds the same addresses as a lookup, and NetworkPolicies do not apply to either.

use super::lookup::LookupError;
use super::router::SocketRouter;
use crate::caller::Caller;
use crate::name_server::{NameServer, Outside, Transport, upstream};
use crate::socket_table::{Client, PodPorts, ReceiveQueue, Resource, Stream};
use crate::table::names::NAME_SERVER_ADDRESS;
use bytes::Bytes;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

pub(super) const ADDRESS: SocketAddr = SocketAddr::new(NAME_SERVER_ADDRESS, upstream::PORT);

/// Resolves external names within the limits of a pod.
struct ForPod {
    router: Arc<SocketRouter>,
    caller: Caller,
}

impl Outside for ForPod {
    const RECURSES: bool = true;

    async fn addresses(&self, _: &str, name: &str) -> io::Result<Vec<IpAddr>> {
        match self.router.lookup(&self.caller, name).await {
            Ok(found) => Ok(found),
            Err(LookupError::Invalid | LookupError::NoSuchName(_)) => Ok(Vec::new()),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    async fn forward(&self, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
        let tenant = self.router.policies.peer(self.caller.ip).tenant();
        let ports = self.router.sockets.enter(self.caller.ip);
        let _permits = (
            ports.permit(Resource::Lookups)?,
            self.router.host.socket(&tenant)?,
        );
        upstream::ask(&upstream::servers().await, query, transport).await
    }
}

impl SocketRouter {
    fn name_server(self: &Arc<Self>, caller: &Caller) -> NameServer<ForPod> {
        NameServer {
            table: self.table.clone(),
            topology: self.topology.clone(),
            address: NAME_SERVER_ADDRESS,
            outside: ForPod {
                router: self.clone(),
                caller: caller.clone(),
            },
        }
    }

    pub(super) fn to_name_server(
        self: &Arc<Self>,
        caller: &Caller,
        client: &Client<'_>,
    ) -> io::Result<Stream> {
        let permit = client.permit(Resource::Queries)?;
        let ((near, far), server) = (client.pair(ADDRESS), self.name_server(caller));
        self.relay.spawn(async move {
            // An error means that the client has disconnected.
            let _ = server.converse(far).await;
            drop(permit);
        });
        Ok(near)
    }

    /// Puts the response to a datagram into `replies`. A query beyond the pod's limit is dropped, and its client retries.
    pub(super) fn take_query(
        self: &Arc<Self>,
        caller: &Caller,
        ports: &Arc<PodPorts>,
        query: Bytes,
        replies: Arc<ReceiveQueue>,
    ) {
        let Ok(permit) = ports.permit(Resource::Queries) else {
            return;
        };
        let server = self.name_server(caller);
        self.relay.spawn(async move {
            if let Some(response) = server.answer(&query, Transport::Udp).await {
                replies.put(ADDRESS, response.into());
            }
            drop(permit);
        });
    }
}
