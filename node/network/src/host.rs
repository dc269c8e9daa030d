//! Shares of the host's file descriptors and resolver.

use crate::relay::Relay;
use euston_platform::descriptors;
use euston_shares::{Permit, Pool, Tenant};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Concurrent lookups. Each takes one of the relay runtime's 512 blocking threads.
const LOOKUPS_MAX: usize = 128;
/// How long a lookup waits for its tenant's share.
const LOOKUP_WAIT: Duration = Duration::from_secs(10);

/// What the applications of a node share outside the pod network.
pub(crate) struct Host {
    /// For clients' connections, node ports and external sockets.
    pub(crate) descriptors: Pool,
    descriptors_max: usize,
    lookups: Pool,
    relay: Relay,
}

impl Default for Host {
    fn default() -> Self {
        // With guests' files (a quarter) and connections without a request (an eighth), one namespace stays below the
        // control plane's reserve (at most a quarter).
        Self::new(descriptors::limit() / 5 * 2)
    }
}

impl Host {
    pub(crate) fn new(descriptors: usize) -> Self {
        Self {
            descriptors: Pool::new(descriptors),
            descriptors_max: descriptors,
            lookups: Pool::new(LOOKUPS_MAX),
            relay: Relay::current(),
        }
    }

    /// The sockets of the tenant's namespace, and those of all others.
    pub(crate) fn sockets_held(&self, tenant: &Tenant) -> (usize, usize) {
        let own = self.descriptors.held(tenant).0;
        let others = self
            .descriptors_max
            .saturating_sub(self.descriptors.free() + own);
        (own, others)
    }

    /// Counts one socket.
    pub(crate) fn socket(&self, tenant: &Tenant) -> io::Result<Permit> {
        let why = "the application or its namespace has used its share of the node's sockets";
        self.descriptors
            .try_acquire(tenant, 1)
            .ok_or_else(|| io::Error::new(ErrorKind::QuotaExceeded, why))
    }

    /// Resolves a name with the host's resolver. `TimedOut` means that the tenant has too many lookups.
    pub(crate) async fn lookup(
        &self,
        tenant: &Tenant,
        name: &str,
        port: u16,
    ) -> io::Result<Vec<SocketAddr>> {
        self.begin_lookup(tenant, name, port).await?.await
    }

    /// The same in two steps: the wait for the tenant's share, and that for the resolver.
    pub(crate) async fn begin_lookup(
        &self,
        tenant: &Tenant,
        name: &str,
        port: u16,
    ) -> io::Result<impl Future<Output = io::Result<Vec<SocketAddr>>> + use<>> {
        let permit = timeout(LOOKUP_WAIT, self.lookups.acquire(tenant, 1)).await?;
        let (name, (result, looked_up)) = (name.to_owned(), oneshot::channel());
        // The lookup cannot be cancelled, so it holds the permit until it returns.
        self.relay.spawn(async move {
            let found = tokio::net::lookup_host((name, port)).await;
            let _ = result.send(found.map(Iterator::collect));
            drop(permit);
        });
        Ok(async { looked_up.await.map_err(io::Error::other)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_namespace_whose_lookups_hang_delays_only_its_own() {
        let (host, [greedy, quiet]) = (Host::default(), ["greedy", "quiet"].map(Tenant::namespace));
        let _hanging = Vec::from_iter(std::iter::from_fn(|| host.lookups.try_acquire(&greedy, 1)));
        let refused = host.lookup(&greedy, "127.0.0.1", 1).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::TimedOut);
        assert_eq!(host.lookup(&quiet, "127.0.0.1", 1).await.unwrap().len(), 1);
    }
}
