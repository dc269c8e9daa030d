//! A warm standby as the pod network holds it.

use crate::addresses::SharedAddress;
use crate::volumes::StandbyDir;
use async_trait::async_trait;
use euston_network::{Body, HttpHandler, Undelivered};
use euston_runtime::Listener;
use http::{Request, Response};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The age at which a standby stops serving, before its token expires.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(300 * 24 * 60 * 60);

/// An HTTP container that outlives its pod.
pub(crate) struct StandbyHandler {
    pub(crate) listener: Arc<Listener>,
    pub(crate) _address: Option<Arc<SharedAddress>>,
    /// Keeps its pod in the checkpoint.
    pub(crate) _saved: Option<Arc<[u8]>>,
    /// Its own volumes, if it has a new container, and when they expire.
    pub(crate) volumes: Option<(StandbyDir, Instant)>,
}

#[async_trait]
impl HttpHandler for StandbyHandler {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        if self
            .volumes
            .as_ref()
            .is_some_and(|(_, expiry)| *expiry < Instant::now())
        {
            return Err(Undelivered::Refused {
                request: Box::new(request),
                why: "the warm standby has expired",
            });
        }
        self.listener.handle(request).await
    }

    fn queued(&self) -> usize {
        self.listener.queued()
    }

    fn unattended(&self) -> usize {
        self.listener.unattended()
    }
}
