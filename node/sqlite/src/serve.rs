//! The owner's end of a link: runs the calls of another node.

use crate::budget::{Budget, NODE_BYTES_MAX};
use crate::config::Wire;
use crate::events::{BrokerAccess, Producer};
use crate::owner::{LocalSession, Origin};
use crate::remote::frames::{self, Frame};
use crate::remote::messages::{Call, Reply, Request};
use crate::remote::{CALLS_MAX, QUEUED_MAX};
use crate::routes::Routes;
use euston_data::Name;
use euston_databases::sqlite::replica::Failure;
use euston_databases::{Charge, Error, Limits};
use euston_shares::{Permit, Pool};
use parking_lot::Mutex;
use prost::Message;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Calls in progress and open sessions of all other nodes, of which one database gets 512. Each can have a thread. Further
/// calls wait.
const SESSIONS_MAX: usize = 683;
const SESSION_WAIT: Duration = Duration::from_secs(30);

/// Serves the links from all other nodes.
pub(crate) struct Server {
    routes: Arc<Routes>,
    pub(crate) memory: Pool,
    sessions: Pool,
    links: AtomicU64,
}

struct Link {
    server: Arc<Server>,
    origin: Origin,
    outgoing: mpsc::Sender<Frame>,
    /// By the ID of the call.
    open: Mutex<HashMap<u64, Open>>,
    closing: CancellationToken,
}

enum Open {
    Call { _task: AbortOnDropHandle<()> },
    Session(Session),
}

struct Session {
    local: LocalSession,
    budget: Arc<Budget>,
    permit: Permit,
}

/// Interrupts a link's calls and closes its sessions.
struct CloseOnDrop(Arc<Link>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        let open = std::mem::take(&mut *self.0.open.lock());
        drop(open);
    }
}

impl Server {
    pub(crate) fn new(routes: Arc<Routes>) -> Self {
        Self {
            routes,
            memory: Pool::new(NODE_BYTES_MAX),
            sessions: Pool::new(SESSIONS_MAX),
            links: AtomicU64::new(0),
        }
    }

    pub(crate) async fn serve(self: Arc<Self>, wire: Box<dyn Wire>) {
        let (outgoing, queue) = mpsc::channel(QUEUED_MAX);
        let silence_timeout = self.routes.config.silence_timeout * 2;
        let link = CloseOnDrop(Arc::new(Link {
            origin: Origin::Link(self.links.fetch_add(1, Ordering::Relaxed)),
            outgoing,
            open: Mutex::default(),
            closing: self.routes.aborted.child_token(),
            server: self,
        }));
        let receive = |message| link.0.receive(Request::decode(message)?);
        let queue = (link.0.outgoing.clone(), queue);
        let exchange = frames::exchange(wire, queue, silence_timeout, receive);
        if let Some(error) = link.0.closing.run_until_cancelled(exchange).await {
            tracing::debug!(%error, "a link for database calls has ended");
        }
    }
}

impl Link {
    fn receive(self: &Arc<Self>, request: Request) -> io::Result<()> {
        let (id, mut open) = (request.id, self.open.lock());
        let Some(call) = request.call else {
            open.remove(&id);
            return Ok(());
        };
        let session = match open.remove(&call.session) {
            Some(Open::Session(session)) => Some(session),
            None if call.session == 0 => None,
            _ => return Err(io::Error::other("a call names an unknown session")),
        };
        // Closes that are still on their way count too.
        if open.len() >= 2 * CALLS_MAX {
            return Err(io::Error::other("there are too many calls"));
        }
        let _task = AbortOnDropHandle::new(tokio::spawn(self.clone().respond(id, call, session)));
        open.insert(id, Open::Call { _task });
        Ok(())
    }

    async fn respond(self: Arc<Self>, id: u64, call: Call, session: Option<Session>) {
        let (mut reply, charge, session) = match self.run(call, session).await {
            Ok(ended) => ended,
            Err(reply) => (*reply, None, None),
        };
        (reply.id, reply.has_session) = (id, session.is_some());
        let frame = Frame::new(&reply, charge);
        let mut open = self.open.lock();
        // Otherwise the caller has stopped waiting.
        if open.remove(&id).is_some() {
            open.extend(session.map(|session| (id, Open::Session(session))));
            if self.outgoing.try_send(frame).is_err() {
                self.closing.cancel();
            }
        }
    }

    async fn run(
        &self,
        mut call: Call,
        session: Option<Session>,
    ) -> Result<(Reply, Option<Charge>, Option<Session>), Box<Reply>> {
        let failed = |failure| Box::new(Reply::of_failure(failure));
        let (owned, pinned, budget, permit) = match session {
            Some(session) => {
                let owned = session.local.owned.upgrade();
                let owned = owned.ok_or_else(|| failed(Failure::Repeat))?;
                (
                    owned,
                    Some(session.local.pinned),
                    session.budget,
                    session.permit,
                )
            }
            None => {
                let name = Name::new(&call.namespace, &call.name)
                    .map_err(|_| Box::new(Reply::misdirected()))?;
                let owned = self.server.routes.find_owned(&name).await;
                let owned = owned.filter(|owned| owned.accepts(&call.caller_token));
                let owned = owned.ok_or_else(|| Box::new(Reply::misdirected()))?;
                let budget = Budget::new(&self.server.memory, &name);
                let tenant = budget.tenant();
                let permit = timeout(SESSION_WAIT, self.server.sessions.acquire(&tenant, 1));
                let Ok(permit) = permit.await else {
                    return Err(failed(Failure::Failed(Error::TooManyConnections)));
                };
                (owned, None, budget, permit)
            }
        };
        let outdated = || BrokerAccess::denied("the caller's node is not upgraded yet");
        let access = call.access.take().unwrap_or_else(outdated);
        let producer = Arc::new(Producer {
            database: owned.name.clone(),
            access: Arc::new(move || access.clone()),
        });
        let (work, state) = call.into_parts();
        let (work, limits) = (Arc::new(work), budget.clone() as Arc<dyn Limits>);
        let response = owned.call((self.origin, producer), &work, &state, pinned, &limits);
        let response = response.await.map_err(failed)?;
        let (mut reply, charge) = Reply::of_result(response.result, response.state);
        reply.cpu_micros = budget.take_cpu_micros();
        let session = response.session.map(|local| Session {
            local,
            budget,
            permit,
        });
        Ok((reply, charge, session))
    }
}
