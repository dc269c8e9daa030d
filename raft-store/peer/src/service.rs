//! The calls of other members.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use raft_store::{Inbox, InboxError};
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use crate::assembly::Assembly;
use crate::group::to_wire;
use crate::handshake::{self, Callee, Reason, Refusal};
use crate::network::Network;
use crate::peer::Peer;
use crate::proto::frames_request::What;
use crate::proto::{
    FramesRequest, FramesResponse, Handshake, HelloRequest, HelloResponse, MembersRequest,
    MembersResponse, SnapshotRequest, SnapshotResponse, peer_server, snapshot_request,
};
use crate::serve::Connection;
use crate::snapshot_in;
use crate::unreachable::LogDeduplicator;

/// Members that are remembered for invalid frames, so that each is logged once.
const NONSENSE_SAID_MAX: usize = 16;

#[derive(Clone)]
pub(crate) struct PeerService {
    network: Arc<Network>,
    inbox: Inbox,
    nonsense_said: Arc<Mutex<LogDeduplicator<u64>>>,
}

impl PeerService {
    pub(crate) fn new(network: Arc<Network>, inbox: Inbox) -> Self {
        Self {
            network,
            inbox,
            nonsense_said: Arc::new(Mutex::new(LogDeduplicator::new(NONSENSE_SAID_MAX))),
        }
    }

    pub(crate) fn belongs_to(&self, network: &Arc<Network>) -> bool {
        Arc::ptr_eq(&self.network, network)
    }

    /// The service of the group that a call is for.
    fn route(&self, call: Option<&Handshake>) -> Result<Self, Status> {
        if !call.is_some_and(|call| call.secondary) {
            return Ok(self.clone());
        }
        let secondary = self.network.secondary.read().clone();
        secondary.ok_or_else(|| Status::unavailable("its member of this group is not running"))
    }

    fn admit(
        &self,
        call: Option<&Handshake>,
        connection: Option<&Connection>,
    ) -> Result<Arc<Peer>, Status> {
        let (Some(call), Some(connection)) = (call, connection) else {
            return Err(Status::invalid_argument(
                "a peer call must begin with a handshake",
            ));
        };
        let identity = || connection.may_speak_for(call.from, &self.network);
        let peer = self.network.admit(&self.inbox, call, &identity)?;
        connection.admitted.store(true, Relaxed);
        Ok(peer)
    }

    /// Receives a stream's first message, with a timeout.
    async fn first<M>(&self, stream: &mut Streaming<M>) -> Result<Option<M>, Status> {
        let limit = self.network.config.connect_timeout;
        match timeout(limit, stream.message()).await {
            Ok(first) => first,
            Err(_) => Err(Status::deadline_exceeded(format!(
                "a peer call must begin with a handshake, but none arrived within {limit:?}"
            ))),
        }
    }

    /// Delivers frames until the stream ends.
    async fn deliver(
        &self,
        from: u64,
        stream: &mut Streaming<FramesRequest>,
    ) -> Result<(), Status> {
        let mut assembly = Assembly::new(self.network.config.frame_bytes_max);
        while let Some(FramesRequest { what }) = stream.message().await? {
            let frames = assembly
                .take(what)
                .map_err(|why| self.nonsense(from, &why))?;
            if frames.is_empty() {
                continue;
            }
            let received = &self.network.received;
            received.frames.add(frames.len() as u64);
            received
                .bytes
                .add(frames.iter().map(|frame| frame.len() as u64).sum());
            let delivered = self.inbox.deliver(from, frames).await;
            delivered.map_err(|error| self.refused_by_inbox(from, &error))?;
        }
        Ok(())
    }

    fn refused_by_inbox(&self, from: u64, error: &InboxError) -> Status {
        match error {
            InboxError::Undecodable { what } => self.nonsense(from, what),
            InboxError::Stopped => Status::unavailable(error.to_string()),
            InboxError::Busy => Status::resource_exhausted(error.to_string()),
            InboxError::Failed { .. } => Status::internal(error.to_string()),
        }
    }

    fn nonsense(&self, from: u64, why: &str) -> Status {
        if self.nonsense_said.lock().is_news(from) {
            let member = self.network.name_of(from);
            tracing::warn!(member, "another member sent an invalid message: {why}");
        }
        Status::invalid_argument(format!("invalid message: {why}"))
    }

    /// The status with which this side ends a stream.
    fn ended(&self, call: &Handshake, peer: &Peer) -> Status {
        if self.network.stop.is_cancelled() {
            return Status::unavailable("this member is shutting down");
        }
        let refuse = |reason, why| {
            let callee = Callee {
                cluster_id: self.inbox.cluster_id(),
                member_id: self.inbox.member_id(),
                removed: true,
                welcome: false,
                identity: &|| Ok(()),
            };
            Status::from(Refusal::new(reason, call, &callee, why))
        };
        if peer.stop.is_cancelled() {
            return refuse(Reason::Removed, "the caller was removed from the cluster");
        }
        if peer.lane.is_past(call.run) {
            return refuse(Reason::Replaced, "another process now uses the caller's id");
        }
        Status::aborted("replaced by a newer stream from the same member")
    }
}

#[tonic::async_trait]
impl peer_server::Peer for PeerService {
    async fn hello(
        &self,
        request: Request<HelloRequest>,
    ) -> Result<Response<HelloResponse>, Status> {
        let connection = request.extensions().get::<Arc<Connection>>().map(|c| &**c);
        let call = request.get_ref().handshake.as_ref();
        self.route(call)?.admit(call, connection)?;
        Ok(Response::new(HelloResponse {
            version: handshake::VERSION,
        }))
    }

    async fn members(
        &self,
        request: Request<MembersRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        let asked = request.into_inner().version;
        if asked != handshake::VERSION {
            return Err(Status::failed_precondition(format!(
                "this member uses peer protocol version {}, but the request has version {asked}",
                handshake::VERSION
            )));
        }
        Ok(Response::new(MembersResponse {
            cluster_id: self.inbox.cluster_id(),
            members: self.network.members().into_iter().map(to_wire).collect(),
        }))
    }

    async fn frames(
        &self,
        request: Request<Streaming<FramesRequest>>,
    ) -> Result<Response<FramesResponse>, Status> {
        let connection = request
            .extensions()
            .get::<Arc<Connection>>()
            .map(Arc::clone);
        let mut stream = request.into_inner();
        let call = match self.first(&mut stream).await?.and_then(|first| first.what) {
            Some(What::Handshake(call)) => Some(call),
            _ => None,
        };
        let this = self.route(call.as_ref())?;
        let peer = this.admit(call.as_ref(), connection.as_deref())?;
        let call = call.unwrap_or_default();
        let turn = peer.lane.enter(call.run).await;
        tokio::select! {
            biased;
            () = turn.over.cancelled() => Err(this.ended(&call, &peer)),
            () = peer.stop.cancelled() => Err(this.ended(&call, &peer)),
            result = this.deliver(peer.id, &mut stream) => {
                result.map(|()| Response::new(FramesResponse {}))
            }
        }
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotRequest>>,
    ) -> Result<Response<SnapshotResponse>, Status> {
        let connection = request
            .extensions()
            .get::<Arc<Connection>>()
            .map(Arc::clone);
        let mut stream = request.into_inner();
        let begin = match self.first(&mut stream).await?.and_then(|first| first.what) {
            Some(snapshot_request::What::Begin(begin)) => begin,
            _ => Default::default(),
        };
        let this = self.route(begin.handshake.as_ref())?;
        let peer = this.admit(begin.handshake.as_ref(), connection.as_deref())?;
        let call = begin.handshake.unwrap_or_default();
        let stall_max = this.network.config.snapshot_stall_max;
        let taken = tokio::select! {
            biased;
            () = peer.stop.cancelled() => return Err(this.ended(&call, &peer)),
            taken = snapshot_in::take(&this.inbox, peer.id, begin.header, &mut stream, stall_max) => taken,
        };
        let member = this.network.name_of(peer.id);
        match taken {
            Ok(bytes) => {
                this.network.received.snapshots.add(1);
                tracing::info!(member, bytes, "received a snapshot");
                Ok(Response::new(SnapshotResponse {}))
            }
            Err(snapshot_in::Failed::Inbox(error)) => {
                tracing::warn!(member, "failed to receive a snapshot: {error}");
                Err(this.refused_by_inbox(peer.id, &error))
            }
            Err(snapshot_in::Failed::Stream(status)) => {
                tracing::warn!(member, "a snapshot was discarded: {}", status.message());
                Err(status)
            }
        }
    }
}
