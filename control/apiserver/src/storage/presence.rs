//! The list of running API servers. Each holds a leased key, which expires soon after it stops.

use std::net::SocketAddr;

use bytes::Bytes;
use euston_model::error::Result;
use raft_store::{Error, KeyRange, Op, RangeRequest, Txn, Watcher};

use super::Storage;

/// Below this, a key for each server: its address.
const ROOT: &str = "/euston/servers/";

/// The lease duration, as in kube-apiserver's lease reconciler.
const TTL_SECONDS: i64 = 15;

impl Storage {
    /// Registers a server at `address` for the next 15 s. `lease` is the result of the previous
    /// call, if any.
    ///
    /// # Errors
    /// The store's.
    pub async fn appear(&self, address: SocketAddr, lease: Option<i64>) -> Result<i64> {
        if let Some(lease) = lease {
            match self.store.lease_keep_alive(lease).await {
                Ok(_) => return Ok(lease),
                // The lease has expired.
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

    /// Deregisters the server that holds this lease.
    ///
    /// # Errors
    /// The store's.
    pub async fn disappear(&self, lease: i64) -> Result<()> {
        self.store.lease_revoke(lease).await?;
        Ok(())
    }

    /// The addresses of the running API servers, sorted.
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
    /// Waits for a change. False if the watch has ended, in which case changes may have been
    /// missed.
    pub async fn next(&mut self) -> bool {
        self.0.next().await.is_ok()
    }
}
