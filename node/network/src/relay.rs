//! The runtime that relays connections, which keeps that work off the guests' threads.

use std::io;
use std::sync::{Arc, OnceLock};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

/// A handle to the relay runtime.
#[derive(Clone)]
pub(crate) struct Relay {
    own: Option<Handle>,
    guests: Arc<OnceLock<Handle>>,
}

impl Relay {
    /// The calling runtime. Without one, each task runs on the runtime that spawns it.
    pub(crate) fn current() -> Self {
        Self {
            own: Handle::try_current().ok(),
            guests: Arc::default(),
        }
    }

    fn handle(&self) -> Handle {
        self.own.clone().unwrap_or_else(Handle::current)
    }

    /// Spawns a detached task, which must end with its connection.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.handle().spawn(task);
    }

    pub(crate) fn set_guests(&self, runtime: Handle) {
        let _ = self.guests.set(runtime);
    }

    /// Spawns a task on the path of requests to guests. On their runtime, it wakes no other thread.
    pub(crate) fn spawn_beside_guests(&self, task: impl Future<Output = ()> + Send + 'static) {
        let runtime = self.guests.get().cloned();
        runtime.unwrap_or_else(|| self.handle()).spawn(task);
    }

    /// Runs host network I/O on the relay runtime, even if a guest's thread awaits it.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let task = AbortOnDropHandle::new(self.handle().spawn(task));
        task.await.map_err(io::Error::other)?
    }
}
