//! The database connections of one container.

use crate::network::Dialer;
use crate::pool::{CONNECT_TIMEOUT, Pool, Slots, bounded};
use crate::{Allow, Error, Limits, Network, mqtt, mysql, postgres, redis, sqlite};
use rustls::ClientConfig;
use std::sync::{Arc, LazyLock};

/// Opens and pools connections. Dropping it closes the idle ones.
///
/// Every method fails with [`Error::TooManyConnections`] if no connection becomes free in time, and those
/// that take an address with [`Error::Address`], [`Error::Denied`] or [`Error::Connection`].
pub struct Pools {
    dialer: Dialer,
    postgres: LazyLock<Arc<Pool<postgres::Session>>>,
    mysql: LazyLock<Arc<Pool<mysql::Session>>>,
    redis: LazyLock<Arc<Pool<redis::Session>>>,
    mqtt: mqtt::Publishers,
    sqlite: LazyLock<Slots>,
    sqlite_threads: Arc<sqlite::Threads>,
}

impl Pools {
    /// Empty pools whose TLS connections are verified by `tls`.
    pub fn new(network: Arc<dyn Network>, tls: Arc<ClientConfig>) -> Self {
        Self {
            dialer: Dialer { network, tls },
            postgres: LazyLock::new(Pool::new),
            mysql: LazyLock::new(Pool::new),
            redis: LazyLock::new(Pool::new),
            mqtt: mqtt::Publishers::default(),
            sqlite: LazyLock::new(Slots::new),
            sqlite_threads: Arc::default(),
        }
    }

    /// Connects to a PostgreSQL URL or `key=value` string. `roots` replace the trusted CAs.
    pub async fn postgres(
        &self,
        address: &str,
        roots: Option<&postgres::Roots>,
        allow: &Allow,
        limits: Arc<dyn Limits>,
    ) -> Result<postgres::Connection, Error> {
        let parsed = postgres::Address::parse(address)?;
        for server in &parsed.servers {
            self.dialer.authorize(allow, "postgres", &server.endpoint)?;
        }
        let mut dialer = self.dialer.clone();
        if let Some(roots) = roots {
            dialer.tls = roots.tls.clone();
        }
        let key = format!("{:?} {address}", roots.map(|roots| roots.digest));
        let connect = Box::pin(postgres::Session::connect(&dialer, &parsed));
        self.postgres
            .lease(key, limits, connect)
            .await
            .map(postgres::Connection)
    }

    /// Connects to a `mysql://` URL.
    pub async fn mysql(
        &self,
        address: &str,
        allow: &Allow,
        limits: Arc<dyn Limits>,
    ) -> Result<mysql::Connection, Error> {
        let parsed = mysql::Address::parse(address)?;
        self.dialer
            .authorize(allow, "mysql", &parsed.url.endpoint)?;
        let connect = Box::pin(mysql::Session::connect(&self.dialer, &parsed));
        self.mysql
            .lease(address.to_owned(), limits, connect)
            .await
            .map(mysql::Connection)
    }

    /// Connects to a `redis://` or `rediss://` URL.
    pub async fn redis(
        &self,
        address: &str,
        allow: &Allow,
        limits: Arc<dyn Limits>,
    ) -> Result<redis::Connection, Error> {
        let url = redis::parse_address(address)?;
        self.dialer.authorize(allow, &url.scheme, &url.endpoint)?;
        let connect = Box::pin(redis::Session::connect(&self.dialer, &url));
        self.redis
            .lease(address.to_owned(), limits, connect)
            .await
            .map(redis::Connection)
    }

    /// Subscribes to Redis channels on a dedicated connection, and returns once the server has confirmed.
    pub async fn subscribe(
        &self,
        address: &str,
        channels: &[String],
    ) -> Result<redis::Subscription, Error> {
        let url = redis::parse_address(address)?;
        bounded(
            CONNECT_TIMEOUT,
            Box::pin(redis::Subscription::open(&self.dialer, &url, channels)),
        )
        .await
    }

    /// A publisher of MQTT messages. It connects for its first message.
    pub fn mqtt(
        &self,
        broker: mqtt::Broker,
        allow: &Allow,
        limits: Arc<dyn Limits>,
    ) -> Result<mqtt::Publisher, Error> {
        (self.dialer).authorize(allow, &broker.scheme, &broker.endpoint)?;
        self.mqtt.open(&self.dialer, broker, limits)
    }

    /// Subscribes to an MQTT topic filter on a dedicated connection, and returns once the broker has confirmed.
    pub async fn subscribe_mqtt(
        &self,
        broker: &mqtt::Broker,
        filter: &mqtt::Filter,
    ) -> Result<mqtt::Subscription, Error> {
        let open = mqtt::Subscription::open(&self.dialer, broker, filter);
        bounded(CONNECT_TIMEOUT, Box::pin(open)).await
    }

    /// Opens a SQLite database, and creates it and its parent directories if needed.
    pub async fn sqlite(
        &self,
        location: sqlite::Location,
        limits: Arc<dyn Limits>,
    ) -> Result<sqlite::Connection, Error> {
        let slot = self.sqlite.acquire().await?;
        sqlite::Connection::open(location, limits, slot, &self.sqlite_threads).await
    }

    /// Connects to a SQLite database that is not a file of the container.
    pub async fn sqlite_service(
        &self,
        service: &dyn sqlite::Service,
        limits: Arc<dyn Limits>,
    ) -> Result<sqlite::Connection, Error> {
        let slot = self.sqlite.acquire().await?;
        Ok(sqlite::Connection::to_service(
            service.connect(limits),
            slot,
        ))
    }
}
