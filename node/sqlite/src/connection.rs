//! An application's connection. Its calls go to the current owner, and are repeated on the next one if they had no effect.

use crate::events::{CurrentAccess, Producer};
use crate::owner::{LocalSession, Origin};
use crate::remote::client::{Link, LinkError, Links, RemoteSession};
use crate::remote::messages::Call;
use crate::routes::{Route, Routes};
use euston_data::Name;
use euston_data::log::Owner;
use euston_databases::sqlite::replica::{
    End, Failure, Response, State, Work, explain_missing_table,
};
use euston_databases::sqlite::{Counters, Rows, ServiceConnection, Value};
use euston_databases::{Error, Limits};
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A call fails after this many attempts and this time. A reloading owner releases its databases within it.
const ATTEMPTS_MIN: u32 = 10;
const REPEAT_FOR: Duration = Duration::from_secs(15);
/// A call fails once it could not reach the same owner this often. After the first time, the servers may still have received
/// the last commit of an owner that has died.
const UNREACHABLE_MAX: u32 = 2;
/// The pause before the third attempt. It doubles with each further one.
const PAUSE: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

const TRANSACTION_LOST: &str = "the transaction was rolled back, because it was idle or interrupted, or the database's owner changed";
const TEMPORARY_LOST: &str = "the connection's temporary tables or attached databases were lost, because a call was interrupted or the database's owner changed: open a new connection";

pub(crate) struct Connection {
    routes: Arc<Routes>,
    links: Arc<Links>,
    name: Name,
    limits: Arc<dyn Limits>,
    producer: Arc<Producer>,
    /// Held during a call.
    current: tokio::sync::Mutex<Current>,
    counters: parking_lot::Mutex<Counters>,
}

/// A call takes the session out, so one that fails or is interrupted leaves a state without its session.
#[derive(Default)]
struct Current {
    state: State,
    session: Option<Session>,
}

/// How a call's attempts on one owner have failed.
#[derive(Default)]
struct Misses {
    epoch: u64,
    unreachable: u32,
    was_misdirected: bool,
}

enum Session {
    Local(LocalSession),
    Remote(RemoteSession, Arc<Owner>),
}

impl Connection {
    pub(crate) fn new(
        routes: Arc<Routes>,
        links: Arc<Links>,
        name: Name,
        limits: Arc<dyn Limits>,
        access: CurrentAccess,
    ) -> Self {
        let database = name.clone();
        Self {
            producer: Arc::new(Producer { database, access }),
            routes,
            links,
            name,
            limits,
            current: tokio::sync::Mutex::default(),
            counters: parking_lot::Mutex::default(),
        }
    }

    pub(crate) async fn run(&self, work: Work) -> Result<Rows, Error> {
        let (work, mut current) = (Arc::new(work), self.current.lock().await);
        let (began, mut misses) = (Instant::now(), Misses::default());
        for attempt in 0.. {
            if attempt >= ATTEMPTS_MIN && began.elapsed() >= REPEAT_FOR {
                break;
            }
            let (session, state) = (current.session.take(), &mut current.state);
            if session.is_none() && state.has_temporary {
                return Err(Error::Connection(TEMPORARY_LOST.into()));
            }
            if session.is_none() && state.in_transaction {
                return self.end_lost_transaction(&work, state);
            }
            if attempt > 1 {
                sleep(euston_retry::exponential(PAUSE, PAUSE_MAX, attempt - 2)).await;
            }
            match self.attempt(&work, state, session, &mut misses).await {
                Ok(response) => {
                    *self.counters.lock() = response.state.counters;
                    (current.state, current.session) = (response.state, response.session);
                    let why = "transactions cannot publish until the node that owns the database is upgraded";
                    return response
                        .result
                        .map_err(|error| explain_missing_table(error, why));
                }
                Err(Failure::Repeat) => {}
                Err(Failure::Failed(_))
                    if state.in_transaction && work.end() == Some(End::Rollback) => {}
                Err(Failure::Failed(error)) => {
                    state.in_transaction &= work.end().is_none();
                    return Err(error);
                }
            }
        }
        let why = "the database's owner keeps changing; the call had no effect";
        Err(Error::Connection(why.into()))
    }

    /// The rest of a lost transaction must not run on its own.
    fn end_lost_transaction(&self, work: &Work, state: &mut State) -> Result<Rows, Error> {
        let end = work.end();
        state.in_transaction = end.is_none();
        match end {
            Some(End::Rollback) => Rows::charged(Vec::new(), Vec::new(), &self.limits),
            Some(End::Commit) => Err(Error::Connection(TRANSACTION_LOST.into())),
            None => Err(Error::Connection(format!(
                "{TRANSACTION_LOST}: end it with ROLLBACK"
            ))),
        }
    }

    async fn attempt(
        &self,
        work: &Arc<Work>,
        state: &State,
        session: Option<Session>,
        misses: &mut Misses,
    ) -> Result<Response<Session>, Failure> {
        let (owned, pinned) = match session {
            Some(Session::Local(local)) => {
                let owned = local.owned.upgrade().ok_or(Failure::Repeat)?;
                (owned, Some(local.pinned))
            }
            Some(Session::Remote(session, owner)) => {
                let link = session.link.clone();
                return self
                    .forward(link, owner, Some(session), work, state, misses)
                    .await;
            }
            None => match self
                .routes
                .find(&self.name)
                .await
                .map_err(Failure::Failed)?
            {
                Route::Local(owned) => (owned, None),
                Route::Remote(owner) => {
                    let link = self.links.get(&owner.address);
                    return self.forward(link, owner, None, work, state, misses).await;
                }
            },
        };
        let caller = (Origin::Local, self.producer.clone());
        let response = owned.call(caller, work, state, pinned, &self.limits);
        Ok(response.await?.map_session(Session::Local))
    }

    async fn forward(
        &self,
        link: Arc<Link>,
        owner: Arc<Owner>,
        session: Option<RemoteSession>,
        work: &Work,
        state: &State,
        misses: &mut Misses,
    ) -> Result<Response<Session>, Failure> {
        if misses.epoch != owner.epoch {
            *misses = Misses {
                epoch: owner.epoch,
                ..Misses::default()
            };
        }
        if misses.unreachable >= UNREACHABLE_MAX {
            let (node, address) = (&owner.node, &owner.address);
            self.links.note_unreachable(node);
            return Err(Failure::Failed(Error::Connection(format!(
                "the database is in use on the node {node}, which this node cannot reach at {address}; the call had no effect"
            ))));
        }
        // The owner's CPU time for earlier calls has been charged.
        while let Some(pause) = self.limits.pause() {
            sleep(pause).await;
        }
        let (mut call, is_continued) = (Call::new(work, state), session.is_some());
        call.access = Some((self.producer.access)());
        if !is_continued {
            self.name.namespace().clone_into(&mut call.namespace);
            self.name.name().clone_into(&mut call.name);
            call.caller_token = owner.caller_token.clone();
        }
        self.routes.metrics.remote_calls.inc();
        let failure = match link.call(call, session).await {
            Ok((reply, _)) if reply.is_misdirected => {
                // After a reload, the link may still lead to the node's former process.
                if std::mem::replace(&mut misses.was_misdirected, true) {
                    self.links.retire(&link);
                }
                Failure::Repeat
            }
            Ok((reply, session)) => {
                let session = session.map(|session| Session::Remote(session, owner));
                return reply.into_response(session, &self.limits);
            }
            Err(LinkError::Overloaded) => return Err(Failure::Failed(Error::TooManyConnections)),
            // The session's link failed earlier, and a new one may work.
            Err(LinkError::Unreachable) if is_continued => return Err(Failure::Repeat),
            Err(LinkError::Broken(why)) if work.may_commit(state.in_transaction) => {
                let node = &owner.node;
                Failure::uncertain(format_args!("the database's owner {node} failed: {why}"))
            }
            Err(LinkError::Unreachable | LinkError::Broken(_)) => {
                misses.unreachable += 1;
                Failure::Repeat
            }
        };
        self.routes.replace(&self.name, &owner);
        Err(failure)
    }
}

impl ServiceConnection for Connection {
    fn execute(&self, sql: String, parameters: Vec<Value>) -> BoxFuture<'_, Result<Rows, Error>> {
        Box::pin(self.run(Work::Sql(sql, parameters)))
    }

    fn counters(&self) -> Counters {
        *self.counters.lock()
    }
}
