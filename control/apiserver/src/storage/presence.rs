//! Which API servers there are. Each keeps a key alive, which ends soon after the server.

use std::net::SocketAddr;

use bytes::Bytes;
use euston_model::error::Result;
use raft_store::{Error, KeyRange, Op, RangeRequest, Txn, Watcher};

use super::Storage;

/// Below this, a key for each server: its address.
const ROOT: &str = "/euston/servers/";

/// How long a server that is no longer heard of counts as one (that of kube-apiserver's lease reconciler).
const TTL_SECONDS: i64 = 15;

impl Storage {
    /// Says that a server answers at `address`, for the next 15 s. `lease` is what the last call returned, if any did.
    ///
    /// # Errors
    /// The store's.
    pub async fn appear(&self, address: SocketAddr, lease: Option<i64>) -> Result<i64> {
        if let Some(lease) = lease {
            match self.store.lease_keep_alive(lease).await {
                Ok(_) => return Ok(lease),
                // This server was away for too long.
                Err(Error::LeaseNotFound { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let lease = self.store.lease_grant(0, TTL_SECONDS).await?.id;
        let put = Op::put_with_lease(format!("{ROOT}{address}"), Bytes::new(), lease);
        let txn = Txn {
            success: vec![put],
            ..Txn::default()
        };
        self.store.txn(txn).await?;
        Ok(lease)
    }

    /// Says that the server which has this lease is going.
    ///
    /// # Errors
    /// The store's.
    pub async fn disappear(&self, lease: i64) -> Result<()> {
        self.store.lease_revoke(lease).await?;
        Ok(())
    }

    /// Where API servers answer now, in order.
    ///
    /// # Errors
    /// The store's.
    pub async fn servers(&self) -> Result<Vec<SocketAddr>> {
        let range = RangeRequest::new(KeyRange::prefix(ROOT));
        let found = self.store.range(range).await?;
        let address = |key: &[u8]| -> Option<SocketAddr> {
            let key = std::str::from_utf8(key).ok()?;
            key.strip_prefix(ROOT)?.parse().ok()
        };
        let mut servers: Vec<SocketAddr> =
            found.kvs.iter().filter_map(|kv| address(&kv.key)).collect();
        servers.sort_unstable();
        Ok(servers)
    }

    /// Servers as they come and go, from now on.
    ///
    /// # Errors
    /// If the store has stopped.
    pub fn server_changes(&self) -> Result<ServerChanges> {
        let watcher = self.store.watch(KeyRange::prefix(ROOT), 0)?;
        Ok(ServerChanges(watcher))
    }
}

/// Tells when servers come or go.
pub struct ServerChanges(Watcher);

impl ServerChanges {
    /// Waits until one did. False if no more is told here, and something may have been missed.
    pub async fn next(&mut self) -> bool {
        self.0.next().await.is_ok()
    }
}
