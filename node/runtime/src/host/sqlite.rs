//! A pod's access to a replicated SQLite database.

use crate::fencing;
use crate::host::outbound::Outbound;
use euston_data::Name;
use euston_data_node::{BrokerAccess, CurrentAccess, Manager};
use euston_databases::sqlite::{Counters, Rows, Service, ServiceConnection, Value};
use euston_databases::{Allow, Error, Limits};
use euston_events::BROKER_HOST;
use euston_sandbox::Permission;
use futures::future::BoxFuture;
use std::sync::Arc;

pub(crate) struct ReplicatedSqlite {
    pub(crate) manager: Manager,
    pub(crate) name: Name,
    /// For a fenced pod.
    pub(crate) permission: Option<Arc<dyn Permission>>,
    pub(crate) brokers: CurrentAccess,
}

/// A component's transactions may publish where its requests may. `allow` accepts its outbound hosts.
pub(crate) fn broker_access(network: &Outbound, allow: &Allow) -> CurrentAccess {
    if !allow("http", BROKER_HOST, 80) {
        return Arc::new(|| {
            BrokerAccess::denied(format!("allowed_outbound_hosts lacks http://{BROKER_HOST}"))
        });
    }
    let (net, caller) = (network.net.clone(), network.caller.clone());
    Arc::new(move || match net.allowed_brokers(&caller) {
        Ok((is_allowed, exceptions)) => BrokerAccess {
            is_allowed,
            exceptions,
            why: "no NetworkPolicy allows it".into(),
        },
        Err(why) => BrokerAccess::denied(why),
    })
}

/// Starts no call while its pod is suspended, because a replacement of the pod may be using the database.
struct Fenced {
    connection: Box<dyn ServiceConnection>,
    permission: Arc<dyn Permission>,
}

impl Service for ReplicatedSqlite {
    fn connect(&self, limits: Arc<dyn Limits>) -> Box<dyn ServiceConnection> {
        let connection = self
            .manager
            .connect_with(self.name.clone(), limits, self.brokers.clone());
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
