//! Locks that the server takes for its clients.

use std::sync::Arc;

use bytes::Bytes;
use raft_store::{KeyRange, Txn};
use tonic::{Request, Response, Status};

use crate::context::Context;
use crate::leader::{self, Wanted};
use crate::translate::{Refused, status_of};
use crate::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse, lock_server};
use crate::wait_queue;

#[derive(Clone)]
pub(crate) struct LockService(pub(crate) Arc<Context>);

#[tonic::async_trait]
impl lock_server::Lock for LockService {
    /// Waits until the client has the lock or cancels, or until a required leader is lost.
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let over = leader::over(Arc::clone(&self.0), Wanted::by(request.metadata()));
        let LockRequest { name, lease } = request.into_inner();
        let (place, revision) = tokio::select! {
            taken = wait_queue::take(&self.0, name, lease, Bytes::new()) => taken?,
            why = over => return Err(why),
        };
        Ok(Response::new(LockResponse {
            header: Some(self.0.header(revision)),
            key: place.key,
        }))
    }

    /// A lock that is not held is no error, as in etcd.
    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        let key = request.into_inner().key;
        if key.is_empty() {
            return Err(Refused::EmptyKey.into());
        }
        let answer = self.0.store.txn(Txn::delete(KeyRange::Key(key))).await;
        let revision = answer.map_err(|error| status_of(&error))?.revision;
        let header = Some(self.0.header(revision));
        Ok(Response::new(UnlockResponse { header }))
    }
}
