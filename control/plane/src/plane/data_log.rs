//! Starts this server's part of the data log.

use std::sync::Arc;

use euston_apiserver::ApiServer;
use euston_data_log::{Config, Service, Supervisor};
use euston_database_service::{ApiCatalog, controller};
use raft_store::Store;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::plane::parts::Parts;

/// Starts the member and the controller of Database objects, which run until `stop`.
pub(super) async fn start(
    config: Config,
    api: &ApiServer,
    parts: &mut Parts,
    stop: &CancellationToken,
) -> Service {
    let control = config.control.clone();
    let supervisor = Supervisor::new(config).await;
    let service = Service::new(&supervisor, Arc::new(ApiCatalog::new(api, stop.clone())));
    let member = supervisor.run(stop.clone());
    // Distinguishes its messages from those of the control plane's store.
    let member = member.instrument(tracing::error_span!("data_log"));
    parts.spawn("data log", async {
        member.await;
        anyhow::Ok(())
    });
    let controller = control_while_leading(control, service.clone(), api.clone());
    let (controller, stop) = (Box::pin(controller), stop.clone());
    parts.spawn("database controller", async move {
        stop.run_until_cancelled(controller).await;
        stop.cancelled().await;
        anyhow::Ok(())
    });
    service
}

async fn control_while_leading(store: Store, service: Service, api: ApiServer) {
    let mut leadership = store.leadership();
    while leadership.wait_for(|now| now.here).await.is_ok() {
        let controller = Box::pin(controller::run(service.clone(), api.clone()));
        tokio::select! {
            () = controller => return,
            _ = leadership.wait_for(|now| !now.here) => {}
        }
    }
}
