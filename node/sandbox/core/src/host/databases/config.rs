//! The databases that a container and its components may use.

use super::network::PodNetwork;
use crate::sockets::Sockets;
use crate::{HostDir, Output};
use euston_databases::sqlite::Service;
use euston_databases::{Allow, Error, Pools, Unlimited, mqtt, redis};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// The database connections of one container. Clones share them.
#[derive(Clone)]
pub struct DatabasePools(pub(super) Arc<Pools>, pub(super) SqliteServices);

/// SQLite databases that are not files of the container, by label.
pub type SqliteServices = BTreeMap<String, Arc<dyn Service>>;

impl DatabasePools {
    /// Empty pools that connect through `sockets`, verify servers with `tls`, and log denied addresses
    /// and rejected certificates to `output`.
    pub fn new(
        sockets: Arc<dyn Sockets>,
        tls: Arc<rustls::ClientConfig>,
        output: Arc<dyn Output>,
    ) -> Self {
        let pools = Pools::new(Arc::new(PodNetwork { sockets, output }), tls);
        Self(Arc::new(pools), SqliteServices::new())
    }

    /// The same pools, which connect to `services` for labels that [`Databases::sqlite`] lists without a file.
    #[must_use]
    pub fn with_sqlite(self, services: SqliteServices) -> Self {
        Self(self.0, services)
    }

    /// A pooled Redis connection for the node's own use. No allow-list applies.
    ///
    /// # Errors
    /// If the URL is invalid or the connection fails.
    pub async fn redis(&self, url: &str) -> Result<redis::Connection, Error> {
        self.0
            .redis(url, &|_, _, _| true, Arc::new(Unlimited))
            .await
    }

    /// Subscribes to Redis channels. No allow-list applies.
    ///
    /// # Errors
    /// If the URL is invalid, the connection fails or the server rejects the subscription.
    pub async fn subscribe(
        &self,
        url: &str,
        channels: &[String],
    ) -> Result<redis::Subscription, Error> {
        self.0.subscribe(url, channels).await
    }

    /// Subscribes to an MQTT topic filter. No allow-list applies.
    ///
    /// # Errors
    /// If the connection fails or the broker rejects the subscription.
    pub async fn subscribe_mqtt(
        &self,
        broker: &mqtt::Broker,
        filter: &mqtt::Filter,
    ) -> Result<mqtt::Subscription, Error> {
        self.0.subscribe_mqtt(broker, filter).await
    }
}

/// The databases of one component.
#[derive(Clone)]
pub struct Databases {
    /// The connections of its container.
    pub pools: DatabasePools,
    /// The servers that it may use. The scheme is `postgres`, `mysql`, or that of a Redis or MQTT URL.
    pub allow: Arc<Allow>,
    /// The SQLite labels that it may open. A label without a file or a service gives `no-such-database`.
    pub sqlite: BTreeMap<String, Option<SqliteFile>>,
}

/// The location of a SQLite database.
#[derive(Debug, Clone)]
pub struct SqliteFile {
    /// A writable directory. Guests may have access to it too.
    pub dir: HostDir,
    /// The file, relative to the directory and confined to it. Parent directories are created.
    pub path: PathBuf,
}
