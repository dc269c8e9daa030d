//! Replaces the node's process with a new one, and the supervisor's program with another.

use std::io;
use std::net::{TcpListener, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use euston_agent::SocketKey;
use euston_machine::describe;
use rustix::process::Pid;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::crashes::Crashes;
use super::process::{Event, Process, Stage};
use super::protocol::{FromNode, NodePlan, Port, ToNode};
use super::{Channel, Previous, Supervisor, update_sockets};

/// For a new process's first message, and then for its agent to start.
pub(super) const START_MAX: Duration = Duration::from_secs(15);
/// For its routes and pods. The agent's own limits add up to less.
pub(super) const RESUME_MAX: Duration = Duration::from_secs(60);
/// For compiling the running images, while the old process serves.
const PRELOAD_MAX: Duration = Duration::from_secs(15 * 60);
/// For the old process to stop accepting, and then for its requests and pods.
const YIELD_MAX: Duration = Duration::from_secs(10);
const FINISH_MAX: Duration = Duration::from_secs(75);
/// For the rest of a message that has been read in part.
const MESSAGE_MAX: Duration = Duration::from_secs(1);

/// A supervisor's state. It names descriptors by their index in a list that is passed with it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Detached {
    /// The pid and the channel.
    process: Option<(i32, usize)>,
    activity: Option<usize>,
    sockets: Vec<usize>,
}

impl Supervisor {
    /// Checks that a new process could listen on a port.
    pub(crate) fn check_port(&self, port: &Port) -> anyhow::Result<()> {
        let (flag, address, is_udp) = (&port.flag, port.address, port.is_udp);
        let bound = match is_udp {
            _ if self.sockets.contains_key(&SocketKey { address, is_udp }) => Ok(()),
            true => UdpSocket::bind(address).map(drop),
            false => TcpListener::bind(address).map(drop),
        };
        bound.with_context(|| format!("cannot listen on {address} for --{flag}"))
    }

    /// Runs the node in a new process of `program`, and returns when the old one has exited.
    ///
    /// # Errors
    /// If the new process does not take over. The node then runs this program.
    pub(crate) async fn replace(&mut self, program: &Path, plan: &NodePlan) -> anyhow::Result<()> {
        // An earlier call may have been cancelled.
        self.run_while(|this| this.previous.is_some()).await;
        let mut new = Process::spawn(program, plan).context("cannot start the new node")?;
        let preloaded = tokio::select! {
            preloaded = preload(&mut new) => preloaded,
            () = self.run_while(|_| true) => Err("was not needed".to_owned()),
        };
        if let Err(how) = preloaded {
            bail!("the new node's process {how}");
        }
        match self.current.take() {
            Some(mut process) if process.stage >= Stage::Started => {
                process.send(&ToNode::HandOver);
                process.allow(YIELD_MAX);
                self.previous = Some(Previous {
                    process,
                    exclusive: None,
                    is_released: false,
                });
            }
            Some(mut starting) => drop(starting.end().await),
            None => {}
        }
        (self.current, self.trial) = (Some(new), Some(None));
        self.run_while(|this| {
            let is_resumed = this
                .current
                .as_ref()
                .is_some_and(|one| one.stage == Stage::Resumed);
            this.previous.is_some() || this.trial == Some(None) && !is_resumed
        })
        .await;
        if let Some(how) = self.trial.take().flatten().or_else(|| self.failure.clone()) {
            bail!("the new node's process {how}");
        }
        Ok(())
    }

    /// Gives the workloads that are held back another chance, with a program that may have a fix.
    pub(crate) fn forget_crashes(&mut self) {
        self.crashes = Crashes::default();
    }

    /// Replaces the node's process with one of this program.
    pub(crate) async fn renew(&mut self) {
        let Some(plan) = self.plan.clone() else {
            return;
        };
        let program = euston_platform::process::executable();
        if let Err(error) = self.replace(&program, &plan).await {
            tracing::error!("{}", describe::sentence(&error));
        }
    }

    async fn run_while(&mut self, is_needed: impl Fn(&Self) -> bool) {
        while self.failure.is_none() && is_needed(self) {
            self.step().await;
        }
    }

    pub(super) fn of_previous(&mut self, event: Event) {
        let Some(previous) = &mut self.previous else {
            return;
        };
        let successor = self
            .current
            .as_ref()
            .filter(|one| one.stage >= Stage::Starting);
        let tell = |message| successor.into_iter().for_each(|one| one.send(&message));
        match event {
            Event::Message(FromNode::Yielded { exclusive }) if previous.exclusive.is_none() => {
                previous.exclusive = Some(exclusive.into_iter().collect());
                previous.process.allow(FINISH_MAX);
            }
            Event::Message(FromNode::PodReleased { uid }) => {
                if previous
                    .exclusive
                    .as_mut()
                    .is_some_and(|all| all.remove(&uid))
                {
                    tell(ToNode::PodReleased { uid });
                }
            }
            Event::Message(FromNode::Released) => {
                previous.is_released = true;
                tell(ToNode::PredecessorReleased);
            }
            Event::Message(FromNode::Demand { namespace, name }) => {
                tell(ToNode::Wake { namespace, name })
            }
            Event::Message(message) if previous.exclusive.is_none() => {
                update_sockets(&mut self.sockets, &message, &mut previous.process.channel);
            }
            Event::Message(_) => {}
            Event::Exited(exit) => {
                tell(ToNode::PredecessorReleased);
                tell(ToNode::PredecessorExited);
                if !previous.is_released {
                    tracing::warn!("the node's previous process {}", exit.how);
                }
                // For a successor that has not started yet.
                self.crash.get_or_insert((exit.how, Instant::now()));
                self.previous = None;
            }
        }
    }

    /// Leaves the node running for the next program of this process. Adds the descriptors that the result names to `all`.
    pub(crate) async fn detach(mut self, all: &mut Vec<OwnedFd>) -> io::Result<Detached> {
        let is_reading = |this: &Self| {
            this.current
                .as_ref()
                .is_some_and(|one| !one.channel.is_between_messages())
        };
        let _ = timeout(MESSAGE_MAX, self.run_while(is_reading)).await;
        let mut add = |descriptor: &dyn AsFd| {
            all.push(descriptor.as_fd().try_clone_to_owned()?);
            io::Result::Ok(all.len() - 1)
        };
        let mut detached = Detached::default();
        for socket in self.sockets.values() {
            detached.sockets.push(add(socket)?);
        }
        if let Some(process) = self
            .current
            .as_mut()
            .filter(|one| one.stage >= Stage::Starting)
        {
            process.channel.sender.flush().await;
            detached.process = Some((process.pid.as_raw_pid(), add(&process.channel)?));
            detached.activity = process
                .activity
                .as_ref()
                .map(|file| add(file))
                .transpose()?;
            process.kept = true;
        }
        self.current.take_if(|one| one.kept);
        self.kill().await;
        Ok(detached)
    }

    /// Continues from [`Self::detach`], with duplicates of the descriptors.
    pub(crate) fn attach(&mut self, detached: &Detached, all: &[OwnedFd]) -> io::Result<()> {
        let get = |index: usize| all.get(index).ok_or(io::ErrorKind::NotFound)?.try_clone();
        for index in &detached.sockets {
            let socket = get(*index)?;
            self.sockets
                .insert(SocketKey::of(&socket)?, Arc::new(socket));
        }
        self.node
            .reached
            .send_modify(|reached| reached.is_started = true);
        let Some((pid, channel)) = detached.process else {
            self.crash = Some(("ended during a reload".to_owned(), Instant::now()));
            return Ok(());
        };
        let pid = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidData)?;
        let mut process = Process::new(pid, Channel::new(get(channel)?)?);
        process.activity = detached.activity.map(get).transpose()?.map(Into::into);
        // If this program fails to start, the previous one gets the node back.
        (process.stage, process.kept) = (Stage::Resumed, true);
        self.current = Some(process);
        Ok(())
    }
}

/// The error completes the sentence "The node's process ...".
async fn preload(process: &mut Process) -> Result<(), String> {
    process.allow(START_MAX);
    process.send(&ToNode::Preload);
    loop {
        match process.next().await {
            Event::Message(FromNode::Activity) => process.allow(PRELOAD_MAX),
            Event::Message(FromNode::Preloaded) => break,
            Event::Message(_) => {}
            Event::Exited(exit) => return Err(exit.how),
        }
    }
    process.deadline = None;
    Ok(())
}
