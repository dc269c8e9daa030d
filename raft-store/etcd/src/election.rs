//! Elections among clients: the first candidate in the queue leads, and others can observe it.

use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use raft_store::{EventKind, KeyRange, KeyValue, Op, Revision, WatchError, Watcher};
use tonic::{Request, Response, Status};

use crate::context::Context;
use crate::leader::{self, Wanted};
use crate::translate::{Refused, key_value, status_of, watch_status, wire};
use crate::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse, election_server,
};
use crate::wait_queue::{self, Contender};

#[derive(Clone)]
pub(crate) struct ElectionService(pub(crate) Arc<Context>);

#[tonic::async_trait]
impl election_server::Election for ElectionService {
    /// Waits until the client is elected or cancels, or until a required Raft leader is lost.
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let over = leader::over(Arc::clone(&self.0), Wanted::by(request.metadata()));
        let CampaignRequest { name, lease, value } = request.into_inner();
        let (place, revision) = tokio::select! {
            taken = wait_queue::take(&self.0, name.clone(), lease, value) => taken?,
            why = over => return Err(why),
        };
        Ok(Response::new(CampaignResponse {
            header: Some(self.0.header(revision)),
            leader: Some(LeaderKey {
                name,
                key: place.key,
                revision: wire(place.since),
                lease: place.lease,
            }),
        }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let ProclaimRequest { leader, value } = request.into_inner();
        let place = place(leader)?;
        let put = Op::put_with_lease(place.key.clone(), value, place.lease);
        let revision = place.update(&self.0, put).await?;
        let revision = revision.ok_or(Refused::NotElected)?;
        let header = Some(self.0.header(revision));
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let keys = wait_queue::keys_of(&request.into_inner().name);
        let (first, revision) = wait_queue::first(&self.0, &keys).await?;
        let first = first.ok_or(Refused::NobodyElected)?;
        Ok(Response::new(response(&self.0, first, revision)))
    }

    type ObserveStream = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let over = leader::over(Arc::clone(&self.0), Wanted::by(request.metadata()));
        let observer = Observer {
            context: Arc::clone(&self.0),
            keys: wait_queue::keys_of(&request.into_inner().name),
            elected: None,
        };
        let answers = futures::stream::try_unfold(observer, |mut observer| async move {
            let answer = observer.next().await?;
            Ok(Some((answer, observer)))
        });
        Ok(Response::new(Box::pin(leader::until(answers, over))))
    }

    /// Resigning after losing leadership is not an error, as in etcd.
    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        let left = place(request.into_inner().leader)?.leave(&self.0).await?;
        let header = match left {
            Some(revision) => self.0.header(revision),
            None => self.0.header_now(),
        };
        let header = Some(header);
        Ok(Response::new(ResignResponse { header }))
    }
}

fn place(leader: Option<LeaderKey>) -> Result<Contender, Status> {
    let leader = leader.ok_or(Refused::LeaderKeyMissing)?;
    Ok(Contender {
        key: leader.key,
        // A create revision of 0 would match a key that does not exist.
        since: u64::try_from(leader.revision)
            .ok()
            .filter(|since| *since > 0)
            .ok_or(Refused::NotElected)?,
        lease: leader.lease,
    })
}

fn response(context: &Context, elected: KeyValue, revision: Revision) -> LeaderResponse {
    LeaderResponse {
        header: Some(context.header(revision)),
        kv: Some(key_value(elected)),
    }
}

/// Follows the elected leader and its proclamations.
struct Observer {
    context: Arc<Context>,
    keys: KeyRange,
    /// Watches the key of the last known leader.
    elected: Option<Watcher>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            if let Some(elected) = &mut self.elected {
                match elected.next().await {
                    Ok(batch) => match batch.events.last() {
                        Some(event) if event.kind == EventKind::Put => {
                            return Ok(response(&self.context, event.kv.clone(), batch.revision));
                        }
                        _ => self.elected = None,
                    },
                    Err(WatchError::Compacted { .. }) => self.elected = None,
                    Err(error) => return Err(watch_status(&error)),
                }
                continue;
            }
            let (first, revision) = wait_queue::first(&self.context, &self.keys).await?;
            let range = match &first {
                Some(first) => KeyRange::Key(first.key.clone()),
                None => self.keys.clone(),
            };
            let watch = self.context.store.watch(range, revision + 1);
            let mut watch = match watch {
                Ok(watch) => watch,
                Err(raft_store::Error::Compacted { .. }) => continue,
                Err(error) => return Err(status_of(&error)),
            };
            match first {
                Some(first) => {
                    self.elected = Some(watch);
                    return Ok(response(&self.context, first, revision));
                }
                // A new candidate, or compacted history: read again in both cases.
                None => match watch.next().await {
                    Ok(_) | Err(WatchError::Compacted { .. }) => {}
                    Err(error) => return Err(watch_status(&error)),
                },
            }
        }
    }
}
