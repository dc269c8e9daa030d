//! Runs a node in a child process: keeps its listening sockets open, starts it again after a crash, and replaces it.
//!
//! - [`protocol`] has the messages, and [`channel`] carries them. `child` is the other side.
//! - [`process`] is one child, [`liveness`] decides whether it hangs, and [`crashes`] decides on the next.
//! - [`replace`] changes to a new child, and carries the supervisor across an `exec`.
//!
//! The supervisor has no task. Its owner polls it on the main thread, and all its futures are cancel safe.

mod channel;
mod crashes;
mod liveness;
mod process;
pub mod protocol;
mod replace;

use std::collections::{HashMap, HashSet};
use std::future::pending;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use euston_agent::SocketKey;
use euston_platform::activity;
use euston_platform::descriptors::{self, Class};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::channel::{Channel, Sender};
use self::crashes::Crashes;
pub(crate) use self::liveness::ALIVE_EVERY;
use self::process::{Event, Exit, Process, Stage};
use self::protocol::{Credentials, FromNode, NodePlan, Predecessor, ToNode};
pub(crate) use self::replace::Detached;

/// Sockets that are kept for a node: all node ports for TCP and UDP on two addresses. Further ones close in a crash.
const SOCKETS_MAX: usize = 16_384;
/// For each step of a stop, beyond the pods' grace period. The node's own limits add up to less.
const STOP_MAX: Duration = Duration::from_secs(60);

/// What the owner wants.
#[derive(Default)]
struct Wanted {
    has_process: bool,
    runs: bool,
    credentials: Option<Credentials>,
}

/// What the node has reached at least once.
#[derive(Default)]
struct Reached {
    is_started: bool,
    /// An agent's servers, once its Node is Ready.
    ready: Option<Vec<String>>,
}

/// Starts the node, while its [`Supervisor`] is polled.
#[derive(Clone)]
pub struct Node {
    wanted: watch::Sender<Wanted>,
    reached: watch::Sender<Reached>,
}

impl Node {
    /// Starts the process, which prepares its sandbox host and waits. A later call only renews the credentials.
    pub fn prepare(&self, credentials: Option<Credentials>) {
        self.wanted.send_if_modified(|wanted| {
            let is_new = !wanted.has_process || wanted.credentials != credentials;
            (wanted.has_process, wanted.credentials) = (true, credentials);
            is_new
        });
    }

    /// Starts the prepared node, and waits until it has its ports. The supervisor reports a failure.
    pub async fn start(&self) {
        self.wanted.send_modify(|wanted| wanted.runs = true);
        let mut reached = self.reached.subscribe();
        // The sender is in `self`.
        let _ = reached.wait_for(|reached| reached.is_started).await;
    }

    /// Waits until an agent's Node is Ready, and returns its servers.
    pub async fn ready(&self) -> Vec<String> {
        let mut reached = self.reached.subscribe();
        let reached = reached.wait_for(|reached| reached.ready.is_some()).await;
        let servers = reached.ok().and_then(|reached| reached.ready.clone());
        servers.unwrap_or_default()
    }
}

/// A process that finishes its requests.
struct Previous {
    process: Process,
    /// The pods that it has not released. `None` until it has yielded.
    exclusive: Option<HashSet<String>>,
    is_released: bool,
}

pub struct Supervisor {
    plan: Option<NodePlan>,
    node: Node,
    wanted: watch::Receiver<Wanted>,
    sockets: HashMap<SocketKey, Arc<OwnedFd>>,
    current: Option<Process>,
    previous: Option<Previous>,
    crashes: Crashes,
    /// How the last process ended unexpectedly, and when the next may start.
    crash: Option<(String, Instant)>,
    /// During a replacement, how the new process has ended if it has.
    trial: Option<Option<String>>,
    /// Why the node cannot run.
    failure: Option<String>,
    is_outdated: bool,
    is_stopping: bool,
    /// Within systemd's watchdog interval, to which 0.2.0 holds a node that it inherits.
    alive_every: Duration,
}

impl Supervisor {
    /// Without a plan there is no node, and nothing to do.
    pub fn new(plan: Option<NodePlan>) -> Self {
        let node = Node {
            wanted: watch::Sender::default(),
            reached: watch::Sender::default(),
        };
        Self {
            plan,
            wanted: node.wanted.subscribe(),
            node,
            sockets: HashMap::new(),
            current: None,
            previous: None,
            crashes: Crashes::default(),
            crash: None,
            trial: None,
            failure: None,
            is_outdated: false,
            is_stopping: false,
            alive_every: sd_notify::watchdog_enabled()
                .map_or(ALIVE_EVERY, |limit| ALIVE_EVERY.min(limit / 4)),
        }
    }

    pub fn node(&self) -> Node {
        self.node.clone()
    }

    /// Keeps the node running. Completes only if its first start fails, or it must not run.
    pub async fn failure(&mut self) -> anyhow::Error {
        loop {
            if let Some(failure) = &self.failure {
                return anyhow!("{failure}");
            }
            if std::mem::take(&mut self.is_outdated) {
                Box::pin(self.renew()).await;
            }
            self.step().await;
        }
    }

    /// Starts what is due, and handles one event.
    async fn step(&mut self) {
        let restart = self.advance();
        if self.failure.is_some() && !self.is_stopping {
            return;
        }
        let previous = self.previous.as_mut().map(|previous| &mut previous.process);
        tokio::select! {
            event = next(self.current.as_mut()) => self.of_current(event),
            event = next(previous) => self.of_previous(event),
            _ = self.wanted.changed() => {}
            () = sleep_until(restart.unwrap_or_else(Instant::now)), if restart.is_some() => {}
        }
    }

    /// Brings the process to the wanted stage. Returns the end of a back-off.
    fn advance(&mut self) -> Option<Instant> {
        let wanted = self.wanted.borrow_and_update();
        let plan = self
            .plan
            .as_ref()
            .filter(|_| wanted.has_process && !self.is_stopping)?;
        if self.current.is_none() && self.failure.is_none() {
            if let Some((_, at)) = self.crash.as_ref().filter(|(_, at)| Instant::now() < *at) {
                return Some(*at);
            }
            match Process::spawn(&euston_platform::process::executable(), plan) {
                Ok(process) => self.current = Some(process),
                Err(error) => {
                    drop(wanted);
                    let how = format!("cannot be started: {error}");
                    self.crashed(
                        &Exit {
                            how,
                            error: None,
                            is_fatal: false,
                        },
                        Duration::ZERO,
                        &[],
                    );
                    return self.crash.as_ref().map(|(_, at)| *at);
                }
            }
        }
        let process = self.current.as_mut()?;
        if process.credentials != wanted.credentials {
            process.credentials.clone_from(&wanted.credentials);
            process.send(&ToNode::Credentials(wanted.credentials.clone()?));
        }
        if !wanted.runs || process.stage != Stage::Spawned {
            return None;
        }
        let predecessor = match (&self.previous, &self.crash) {
            (Some(previous), _) => Some(Predecessor::Running(Vec::from_iter(
                previous.exclusive.clone()?,
            ))),
            (None, crash) => crash
                .as_ref()
                .map(|(how, _)| Predecessor::Crashed(how.clone())),
        };
        for socket in self.sockets.values() {
            let sender = &process.channel.sender;
            sender.send_with(&ToNode::Socket, Some(socket.clone()));
        }
        process.send(&ToNode::Run {
            predecessor,
            held_back: self.crashes.held_back(Instant::now().into_std()),
            alive_every: Some(self.alive_every),
        });
        if self.previous.as_ref().is_some_and(|one| one.is_released) {
            process.send(&ToNode::PredecessorReleased);
        }
        process.stage = Stage::Starting;
        if self.trial == Some(None) {
            process.allow(replace::START_MAX);
        }
        None
    }

    fn of_current(&mut self, event: Event) {
        let Some(process) = &mut self.current else {
            return;
        };
        match event {
            Event::Message(FromNode::Started) => {
                process.stage = Stage::Started;
                if self.trial == Some(None) {
                    process.allow(replace::RESUME_MAX);
                }
                self.node
                    .reached
                    .send_modify(|reached| reached.is_started = true);
            }
            Event::Message(FromNode::Resumed) if !self.is_stopping => {
                (process.stage, process.deadline) = (Stage::Resumed, None);
            }
            Event::Message(FromNode::Drained) => process.stage = Stage::Drained,
            Event::Message(FromNode::Ready { servers }) => {
                self.node
                    .reached
                    .send_modify(|reached| reached.ready = Some(servers));
            }
            Event::Message(FromNode::Outdated) => self.is_outdated = true,
            Event::Message(message) => {
                update_sockets(&mut self.sockets, &message, &mut process.channel);
                if self.is_stopping {
                    self.sockets.clear();
                }
            }
            Event::Exited(exit) => {
                let running = process.activity.as_ref().map(activity::read);
                let lifetime = process.since.elapsed();
                self.current = None;
                if !self.is_stopping {
                    self.crashed(&exit, lifetime, &running.unwrap_or_default());
                }
            }
        }
    }

    fn crashed(&mut self, exit: &Exit, lifetime: Duration, running: &[u64]) {
        let sentence = format!("the node's process {}", exit.how);
        if exit.is_fatal || !self.node.reached.borrow().is_started {
            self.failure = Some(exit.error.clone().unwrap_or(sentence));
            return;
        }
        let now = Instant::now();
        let delay = self.crashes.record(now.into_std(), lifetime, running);
        match delay.is_zero() {
            true => tracing::error!("{sentence}; starting it again"),
            false => tracing::error!("{sentence}; starting it again in {delay:?}"),
        }
        self.crash = Some((exit.how.clone(), now + delay));
        if self.trial == Some(None) {
            self.trial = Some(Some(exit.how.clone()));
        }
    }

    /// Takes the pods out of their Services. From now on the node is not started again, and its ports close with it.
    pub async fn drain(&mut self) {
        self.is_stopping = true;
        self.sockets.clear();
        let Some(process) = &mut self.current else {
            return;
        };
        if process.stage < Stage::Starting {
            process.end().await;
            self.current = None;
            return;
        }
        process.send(&ToNode::Drain);
        process.allow(STOP_MAX);
        while self
            .current
            .as_ref()
            .is_some_and(|one| one.stage != Stage::Drained)
        {
            self.step().await;
        }
    }

    /// After [`Self::drain`], stops the pods, which have `grace` to terminate, and waits for the exit.
    pub async fn shutdown(&mut self, grace: Duration) {
        if let Some(process) = &mut self.current {
            process.send(&ToNode::Shutdown);
            process.allow(grace.saturating_add(STOP_MAX));
        }
        while self.current.is_some() || self.previous.is_some() {
            self.step().await;
        }
    }

    /// Ends what still runs, so that the node's ports are free when this process exits.
    pub(crate) async fn kill(&mut self) {
        let previous = self.previous.take().map(|previous| previous.process);
        for mut process in self.current.take().into_iter().chain(previous) {
            process.end().await;
        }
    }
}

async fn next(process: Option<&mut Process>) -> Event {
    match process {
        Some(process) => process.next().await,
        None => pending().await,
    }
}

fn update_sockets(
    sockets: &mut HashMap<SocketKey, Arc<OwnedFd>>,
    message: &FromNode,
    channel: &mut Channel,
) {
    match *message {
        FromNode::Socket => {
            let socket = channel.descriptor().filter(|socket| {
                sockets.len() < SOCKETS_MAX
                    && descriptors::admit(socket, Class::Application).is_ok()
            });
            match socket.and_then(|socket| Some((SocketKey::of(&socket).ok()?, socket))) {
                Some((key, socket)) => drop(sockets.insert(key, Arc::new(socket))),
                None => tracing::warn!("cannot keep a port of the node open across its restarts"),
            }
        }
        FromNode::Close { address, is_udp } => drop(sockets.remove(&SocketKey { address, is_udp })),
        _ => {}
    }
}
