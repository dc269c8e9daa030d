//! The reconcile loop shared by all controllers that work on one object at a time.

use std::future::Future;
use std::sync::Arc;

use euston_client::{Next, ObjectKey, WorkQueue, run_workers};

use crate::Shared;
use crate::error::{Error, unless_conflict};

/// A controller's reconcile function. It must tolerate duplicate, late and spurious calls.
pub(crate) trait Reconcile: Send + Sync + 'static {
    /// Reads the current state and writes the changes needed to reach the desired state.
    fn reconcile(&self, key: &ObjectKey) -> impl Future<Output = Result<Next, Error>> + Send;
}

/// Reconciles the keys of `queue` with `workers` concurrent tasks until shutdown.
pub(crate) async fn run_controller(
    name: &'static str,
    queue: WorkQueue<ObjectKey>,
    workers: usize,
    shared: &Shared,
    controller: impl Reconcile,
) {
    let controller = Arc::new(controller);
    let reconcile = move |key: ObjectKey| {
        let controller = controller.clone();
        async move { unless_conflict(controller.reconcile(&key).await) }
    };
    run_workers(name, queue, workers, shared.shutdown.clone(), reconcile).await;
}
