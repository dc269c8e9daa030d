//! A pod's access to a replicated SQLite database.

use crate::fencing;
use euston_data::Name;
use euston_data_node::Manager;
use euston_databases::sqlite::{Counters, Rows, Service, ServiceConnection, Value};
use euston_databases::{Error, Limits};
use euston_sandbox::Permission;
use futures::future::BoxFuture;
use std::sync::Arc;

pub(crate) struct ReplicatedSqlite {
    pub(crate) manager: Manager,
    pub(crate) name: Name,
    /// For a fenced pod.
    pub(crate) permission: Option<Arc<dyn Permission>>,
}

/// Starts no call while its pod is suspended, because a replacement of the pod may be using the database.
struct Fenced {
    connection: Box<dyn ServiceConnection>,
    permission: Arc<dyn Permission>,
}

impl Service for ReplicatedSqlite {
    fn connect(&self, limits: Arc<dyn Limits>) -> Box<dyn ServiceConnection> {
        let connection = self.manager.connect(self.name.clone(), limits);
        match self.permission.clone() {
            Some(permission) => Box::new(Fenced {
                connection,
                permission,
            }),
            None => connection,
        }
    }
}

impl ServiceConnection for Fenced {
    fn execute(&self, sql: String, parameters: Vec<Value>) -> BoxFuture<'_, Result<Rows, Error>> {
        Box::pin(async move {
            fencing::permitted(&*self.permission).await;
            self.connection.execute(sql, parameters).await
        })
    }

    fn counters(&self) -> Counters {
        self.connection.counters()
    }
}
