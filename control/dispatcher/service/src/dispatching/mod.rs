//! Runs the event dispatcher beside the controllers.

mod links;
mod placement;

use std::sync::Arc;
use std::time::Duration;

use euston_client::Informer;
use euston_dispatcher::{Dispatcher, Metrics};
use euston_tls::HttpsClient;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Longer than [`Dispatcher::run`] takes to return.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// As long as a reload waits for other requests.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);

/// What the successive dispatchers of one server share.
#[derive(Clone)]
pub struct Events {
    pub(crate) data: euston_data_log::Service,
    nodes: HttpsClient,
    metrics: Metrics,
    current: watch::Sender<Option<Dispatcher>>,
    stopping: CancellationToken,
}

/// Withdraws the current dispatcher, also if its future is dropped.
struct Registration(watch::Sender<Option<Dispatcher>>);

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

impl Events {
    /// `nodes` is the server's client of the nodes' API.
    pub fn new(data: euston_data_log::Service, nodes: HttpsClient) -> Self {
        Self {
            data,
            nodes,
            metrics: Metrics::new(),
            current: watch::Sender::new(None),
            stopping: CancellationToken::new(),
        }
    }

    pub fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }

    /// The dispatcher, while this server has one.
    pub fn current(&self) -> watch::Receiver<Option<Dispatcher>> {
        self.current.subscribe()
    }

    /// A new dispatcher, and the future that runs it and its links until `working` is cancelled or [`Self::stop`] is called.
    pub fn start(
        &self,
        client: &kube::Client,
        pods: &Informer<Pod>,
        working: CancellationToken,
    ) -> (Dispatcher, impl Future<Output = ()> + use<>) {
        let placement = placement::follow(client, pods, working.clone());
        let dispatcher = Dispatcher::new(self.data.clone(), Arc::new(placement), &self.metrics);
        let (events, client, running) = (self.clone(), client.clone(), dispatcher.clone());
        let run = async move {
            events.current.send_replace(Some(running.clone()));
            let _registration = Registration(events.current);
            let stop = events.stopping.child_token();
            let others = async {
                working.cancelled().await;
                stop.cancel();
                std::future::pending().await
            };
            // The links outlast the stop signal, because deliveries in progress complete over them.
            tokio::select! {
                () = Box::pin(running.run(stop.clone())) => {}
                () = Box::pin(links::maintain(&client, &running, &events.nodes)) => {}
                () = others => {}
            }
        };
        (dispatcher, run)
    }

    /// Lets long deliveries end before [`Self::stop`]. Short ones and publishing continue meanwhile.
    pub async fn finish_deliveries(&self) {
        let current = self.current.borrow().clone();
        if let Some(dispatcher) = current
            && tokio::time::timeout(FINISH_TIMEOUT, dispatcher.finish_deliveries())
                .await
                .is_err()
        {
            tracing::warn!(
                "deliveries that did not end within {FINISH_TIMEOUT:?} will be repeated"
            );
        }
    }

    /// Stops dispatching permanently, and waits until the results of deliveries in progress are stored.
    pub async fn stop(&self) {
        self.stopping.cancel();
        let mut current = self.current();
        let stopped = tokio::time::timeout(STOP_TIMEOUT, current.wait_for(Option::is_none));
        if stopped.await.is_err() {
            tracing::warn!("the event dispatcher did not stop within {STOP_TIMEOUT:?}");
        }
    }
}
