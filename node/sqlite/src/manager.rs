//! The handle of a node's replicated databases.

use crate::budget::Budget;
use crate::config::{Config, Wire};
use crate::connection::Connection;
use crate::events::{BrokerAccess, CurrentAccess};
use crate::metrics::Metrics;
use crate::owner::on_disk;
use crate::remote::client::Links;
use crate::routes::Routes;
use crate::serve::Server;
use euston_data::{DataLog, Name, execute};
use euston_databases::sqlite::replica::Work;
use euston_databases::sqlite::{ServiceConnection, Value};
use euston_databases::{Error, Limits};
use futures::future::BoxFuture;
use prometheus::proto::MetricFamily;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::DropGuard;

/// Copies of an earlier process that are not used within this time are removed. An open copy is released no later.
const CLOSED_COPY_LIFETIME: Duration = Duration::from_secs(600);
const NO_EVENTS: &str = "the connection has no access to Brokers";

/// The replicated SQLite databases of one node. Clones share them.
#[derive(Clone)]
pub struct Manager {
    routes: Arc<Routes>,
    links: Arc<Links>,
    server: Arc<Server>,
}

impl Manager {
    /// Also returns a guard. Dropping that ends all tasks and links at once, as if the process had exited.
    ///
    /// # Errors
    /// If the directory cannot be emptied.
    ///
    /// # Panics
    /// Outside a tokio runtime, on which the tasks then run.
    pub fn new(config: Config) -> io::Result<(Self, DropGuard)> {
        match std::fs::remove_dir_all(&config.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let (config, metrics) = (Arc::new(config), Metrics::new().map_err(io::Error::other)?);
        let routes = Arc::new(Routes::new(config.clone(), metrics));
        let guard = routes.aborted.clone().drop_guard();
        let manager = Self {
            links: Arc::new(Links::new(config, routes.aborted.clone())),
            server: Arc::new(Server::new(routes.clone())),
            routes,
        };
        Ok((manager, guard))
    }

    /// Makes [`Self::stop`] leave its copies in `directory`, and uses current ones from there. It must be on the disk of
    /// [`Config::directory`].
    #[doc(hidden)]
    pub fn keep_copies_in(&self, directory: PathBuf) {
        let directory = self.routes.closed_copies.get_or_init(|| directory).clone();
        let expire = async {
            tokio::time::sleep(CLOSED_COPY_LIFETIME).await;
            on_disk(|| std::fs::remove_dir_all(directory)).await
        };
        tokio::spawn(
            self.routes
                .aborted
                .clone()
                .run_until_cancelled_owned(expire),
        );
    }

    /// The running nodes whose databases this one has recently failed to reach.
    #[doc(hidden)]
    pub fn unreachable_owners(&self) -> Vec<String> {
        self.links.unreachable()
    }

    /// The servers.
    pub fn log(&self) -> &Arc<dyn DataLog> {
        &self.routes.config.log
    }

    /// A connection for a pod. The database is opened, and created if needed, by the first call.
    pub fn connect(&self, name: Name, limits: Arc<dyn Limits>) -> Box<dyn ServiceConnection> {
        self.connect_with(name, limits, Arc::new(|| BrokerAccess::denied(NO_EVENTS)))
    }

    /// As [`Self::connect`], for a pod that may publish events.
    #[doc(hidden)]
    pub fn connect_with(
        &self,
        name: Name,
        limits: Arc<dyn Limits>,
        access: CurrentAccess,
    ) -> Box<dyn ServiceConnection> {
        Box::new(self.connection(name, limits, access))
    }

    /// Runs scripts as one transaction.
    ///
    /// # Errors
    /// [`Error::Connection`] and [`Error::TooManyConnections`] if the database is not available; others if a statement fails.
    pub fn execute(
        &self,
        name: Name,
        request: execute::Request,
    ) -> BoxFuture<'static, Result<execute::Response, Error>> {
        self.execute_with(name, request, BrokerAccess::denied(NO_EVENTS))
    }

    /// As [`Self::execute`], for a user that may publish events.
    #[doc(hidden)]
    pub fn execute_with(
        &self,
        name: Name,
        request: execute::Request,
        access: BrokerAccess,
    ) -> BoxFuture<'static, Result<execute::Response, Error>> {
        let budget = Budget::new(&self.server.memory, &name);
        let connection = self.connection(name, budget, Arc::new(move || access.clone()));
        Box::pin(async move {
            let result = connection.run(Work::Scripts(request.scripts)).await?;
            let row = |row: Vec<Value>| row.into_iter().map(to_json).collect();
            Ok(execute::Response {
                columns: result.columns,
                rows: result.rows.into_iter().map(row).collect(),
                changes: connection.counters().changes,
            })
        })
    }

    /// Serves the calls on a link from another node until it ends.
    pub fn serve(&self, wire: Box<dyn Wire>) -> BoxFuture<'static, ()> {
        Box::pin(self.server.clone().serve(wire))
    }

    /// Releases all databases, so that other nodes can take them without waiting. Later calls fail.
    pub async fn stop(&self) {
        self.routes.stop().await;
    }

    /// The current values of its metrics.
    pub fn metrics(&self) -> Vec<MetricFamily> {
        self.routes.metrics.collect()
    }

    fn connection(&self, name: Name, limits: Arc<dyn Limits>, access: CurrentAccess) -> Connection {
        Connection::new(
            self.routes.clone(),
            self.links.clone(),
            name,
            limits,
            access,
        )
    }
}

fn to_json(value: Value) -> execute::Value {
    match value {
        Value::Integer(number) => execute::Value::Integer(number),
        Value::Real(number) if number.is_finite() => execute::Value::Real(number),
        Value::Null | Value::Real(_) => execute::Value::Null,
        Value::Text(text) => execute::Value::Text(text),
        Value::Blob(bytes) => execute::Value::Blob {
            hex: hex::encode(bytes),
        },
    }
}
