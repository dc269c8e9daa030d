//! Work other than requests for which a Deployment needs pods.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_client::{ObjectKey, WorkQueue};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Longer than the autoscaler's sampling interval, so that it sees every wakeup.
const LASTS: Duration = Duration::from_secs(2);

/// Lets other controllers scale a Deployment up from zero. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Wakeups {
    /// The autoscaler's.
    pub(super) queue: WorkQueue<ObjectKey>,
    until: Arc<Mutex<HashMap<ObjectKey, Instant>>>,
    backlogs: Arc<Mutex<HashMap<ObjectKey, f64>>>,
}

impl Wakeups {
    /// Counts as a request in flight for a moment. Repeat it every second while the work lasts.
    pub(crate) fn wake(&self, deployment: ObjectKey) {
        let until = Instant::now() + LASTS;
        self.until.lock().insert(deployment.clone(), until);
        self.queue.add(deployment);
    }

    /// Replaces the numbers of events that wait to be sent to each Deployment.
    pub(crate) fn set_backlogs(&self, backlogs: HashMap<ObjectKey, f64>) {
        let mut all = self.backlogs.lock();
        for deployment in backlogs.keys().filter(|key| !all.contains_key(key)) {
            self.queue.add(deployment.clone());
        }
        *all = backlogs;
    }

    pub(super) fn backlog(&self, deployment: &ObjectKey) -> f64 {
        self.backlogs.lock().get(deployment).copied().unwrap_or(0.0)
    }

    pub(super) fn is_pending(&self, deployment: &ObjectKey) -> bool {
        let mut all = self.until.lock();
        let is_pending = all.get(deployment).is_some_and(|at| *at > Instant::now());
        if !is_pending {
            all.remove(deployment);
        }
        is_pending
    }
}
