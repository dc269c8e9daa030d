//! The handle of a running application.

use crate::capabilities::Confinement;
use crate::config::Resources;
use crate::error::{ExecError, StartError};
use crate::listener::Listener;
use crate::triggers::connection::{Connections, TriggerStatus};
use crate::triggers::cron::Schedules;
use crate::triggers::messaging::Subscriber;
use euston_interfaces::policy::Capabilities;
use euston_network::{PodNet, PortInUse};
use euston_sandbox::{
    Container, Exec, Exit, Image, Mount, Output, Paused, ResizeError, StartError as SandboxError,
    Usage,
};
use euston_spin::schedule::{RunRequest, RunState, Schedule};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A running application. Clones are the same one. It is killed when the last clone and its [`Listener`] are dropped.
#[derive(Clone)]
pub struct Application(pub(crate) Arc<Parts>);

pub(crate) struct Parts {
    pub(crate) container: Container,
    pub(crate) confinement: Arc<Confinement>,
    /// The directories that its first component sees.
    pub(crate) mounts: Arc<[Mount]>,
    /// `None` for a command.
    pub(crate) listener: Option<Arc<Listener>>,
    pub(crate) ports: Option<OpenPorts>,
    pub(crate) is_replicated: bool,
    pub(crate) has_sqlite: bool,
    pub(crate) schedules: Option<Box<Schedules>>,
    pub(crate) subscriber: Option<Box<Subscriber>>,
    pub(crate) triggers: Option<Box<Connections>>,
}

/// The ports of a pod that lead to a listener.
pub(crate) struct OpenPorts {
    net: Arc<PodNet>,
    ip: IpAddr,
    numbers: Vec<u16>,
}

impl OpenPorts {
    /// Opens all ports, or none.
    pub(crate) fn open(
        net: &Arc<PodNet>,
        ip: IpAddr,
        numbers: &[u16],
        listener: &Arc<Listener>,
    ) -> Result<Self, PortInUse> {
        let mut open = Self {
            net: net.clone(),
            ip,
            numbers: Vec::with_capacity(numbers.len()),
        };
        for port in numbers {
            let listening = net.listen(ip, *port, listener.clone());
            listening.inspect_err(|_| open.close())?;
            open.numbers.push(*port);
        }
        Ok(open)
    }

    fn close(&self) {
        for port in &self.numbers {
            self.net.unlisten(self.ip, *port);
        }
    }
}

impl Application {
    /// Starts `program`, or else the application's own, as a command with the same files, environment, network, limits and
    /// capabilities. It does not end with the application; it is killed when the result is dropped.
    ///
    /// # Errors
    /// See [`ExecError`].
    pub fn exec(&self, program: Option<Arc<Image>>, exec: Exec) -> Result<Container, ExecError> {
        let started = match program {
            Some(image) => {
                let imported = Capabilities::of_imports(&image.info().imports);
                let admitted = self.0.confinement.admit(imported);
                admitted.map_err(|why| ExecError::Forbidden {
                    command: exec.args.first().cloned().unwrap_or_default(),
                    why,
                })?;
                self.0.container.exec_image(image, exec)
            }
            None => self.0.container.exec(exec),
        };
        started.map_err(|error| match error {
            SandboxError::NoSuchEntry { .. } => ExecError::NotACommand(error),
            error => ExecError::Sandbox(error),
        })
    }

    /// Its cron triggers, given the name of its container.
    pub fn schedules(&self, container: &str) -> Vec<Schedule> {
        (self.0.schedules.as_ref()).map_or_else(Vec::new, |all| all.list(container))
    }

    /// Starts or looks up a run of a cron trigger, and waits briefly for its end.
    pub async fn run_schedule(&self, request: &RunRequest) -> RunState {
        match &self.0.schedules {
            Some(schedules) => schedules.run(request).await,
            None => request.without_container(),
        }
    }

    /// Whether it has a subscription to messages.
    pub fn subscribes(&self) -> bool {
        self.0.subscriber.is_some()
    }

    /// Waits until its subscription, if it has one, is registered or it has exited.
    pub async fn subscribed(&self) {
        if let Some(subscriber) = &self.0.subscriber {
            tokio::select! {
                () = subscriber.subscribed() => {}
                _ = self.wait() => {}
            }
        }
    }

    /// The state of its MQTT and Redis triggers; `None` if it has none or has exited.
    #[doc(hidden)]
    pub fn trigger_status(&self) -> Option<TriggerStatus> {
        let triggers = self.0.triggers.as_ref()?;
        self.exit().is_none().then(|| triggers.status())
    }

    /// Waits until that differs from `seen`.
    #[doc(hidden)]
    pub async fn triggers_changed(&self, seen: &TriggerStatus) {
        if let Some(triggers) = &self.0.triggers {
            tokio::select! {
                () = triggers.changed(seen) => {}
                _ = self.wait() => {}
            }
        }
    }

    /// Takes no new messages.
    pub fn unsubscribe(&self) {
        if let Some(triggers) = &self.0.triggers {
            triggers.close();
        }
        if let Some(subscriber) = &self.0.subscriber {
            subscriber.close();
        }
    }

    /// Refuses new requests, so that senders retry elsewhere, and waits up to `at_most` until accepted ones have their
    /// response head and received messages are handled.
    pub async fn drain(&self, at_most: Duration) {
        let began = Instant::now();
        self.unsubscribe();
        if let Some(schedules) = &self.0.schedules {
            schedules.close();
        }
        if let Some(listener) = &self.0.listener {
            // A resident container drains as it stops, so that time remains for its shutdown handlers.
            let share = if self.is_resident() { 8 } else { 1 };
            listener.drain(at_most / share).await;
        }
        if let Some(subscriber) = &self.0.subscriber {
            let left = at_most.saturating_sub(began.elapsed());
            let _ = Box::pin(tokio::time::timeout(left, subscriber.drained())).await;
        }
        if let Some(triggers) = &self.0.triggers {
            let left = at_most.saturating_sub(began.elapsed());
            let _ = Box::pin(tokio::time::timeout(left, triggers.drained())).await;
        }
    }

    /// Drains, stops and waits for the exit. Requests and messages in flight are cancelled after `grace`. For a
    /// command, see [`Container::stop`].
    pub async fn stop(&self, grace: Duration) {
        let began = Instant::now();
        self.drain(grace).await;
        let left = grace.saturating_sub(began.elapsed());
        self.0.container.stop(left).await;
    }

    /// See [`Container::handles_stop`].
    pub fn handles_stop(&self) -> bool {
        self.0.container.handles_stop()
    }

    /// See [`Container::is_process`].
    pub fn is_process(&self) -> bool {
        self.0.container.is_process()
    }

    /// See [`Container::is_resident`].
    pub fn is_resident(&self) -> bool {
        self.0.container.is_resident()
    }

    /// See [`Container::is_occupied`].
    pub fn is_occupied(&self) -> bool {
        self.0.container.is_occupied()
    }

    /// See [`Container::listened`].
    pub async fn listened(&self, ports: &[u16]) -> bool {
        self.0.container.listened(ports).await
    }

    /// Ends it immediately, with code 137. Does not wait.
    pub fn kill(&self) {
        self.unsubscribe();
        self.0.container.kill();
    }

    /// Ends it as Ctrl-C ends a program, with code 130. Does not wait.
    pub fn interrupt(&self) {
        self.0.container.interrupt();
    }

    /// Waits for its exit.
    pub async fn wait(&self) -> Exit {
        self.0.container.wait().await
    }

    /// Its exit, if it has ended.
    pub fn exit(&self) -> Option<Exit> {
        self.0.container.exit()
    }

    /// Suspends its guests until the result is dropped.
    pub fn pause(&self) -> Paused {
        self.0.container.pause()
    }

    /// Changes its resources.
    ///
    /// # Errors
    /// If it holds more memory than the new limit. It keeps its old resources then.
    pub fn resize(&self, resources: Resources) -> Result<(), ResizeError> {
        self.0.container.resize(
            resources.memory_limit_bytes,
            resources.cpu_request_millis,
            resources.cpu_limit_millis,
        )
    }

    /// What it uses, now and since its start.
    pub fn usage(&self) -> Usage {
        self.0.container.usage()
    }

    /// Advances the window of [`Usage::recent`]. To be called at regular intervals.
    pub fn mark(&self) {
        self.0.container.mark();
    }

    /// Why the capability policy no longer allows it, if so. Completes the sentence "the container ...".
    pub fn violation(&self) -> Option<String> {
        self.0.confinement.violation()
    }

    /// Whether its SQLite databases and its blob store, if it has any, are all replicated.
    pub fn is_replicated(&self) -> bool {
        self.0.is_replicated
    }

    /// Whether a copy in another process can take over while this one finishes its requests: it only handles HTTP, is not resident, and has
    /// no SQLite database, which one process locks.
    pub fn can_overlap(&self) -> bool {
        let parts = &*self.0;
        parts.listener.is_some()
            && !parts.container.is_resident()
            && !parts.has_sqlite
            && parts.schedules.is_none()
            && parts.subscriber.is_none()
            && parts.triggers.is_none()
    }

    /// Whether it may use a SQLite database that a node runs.
    pub fn has_sqlite(&self) -> bool {
        self.0.has_sqlite
    }

    /// Whether the host calls it, for requests, schedules or messages.
    pub fn has_handlers(&self) -> bool {
        let parts = &*self.0;
        parts.listener.is_some()
            || parts.schedules.is_some()
            || parts.subscriber.is_some()
            || parts.triggers.is_some()
    }

    /// Its HTTP server; `None` for a command.
    pub fn listener(&self) -> Option<&Arc<Listener>> {
        self.0.listener.as_ref()
    }

    /// The ports that it listens on.
    pub fn ports(&self) -> &[u16] {
        self.0.ports.as_ref().map_or(&[], |open| &open.numbers)
    }

    /// Frees its ports. To be called once, because another container may take them afterwards.
    pub fn close_ports(&self) {
        if let Some(open) = &self.0.ports {
            open.close();
        }
    }

    /// A warm standby with this application's settings and backends, for an image that needs no
    /// [grant](crate::StandbyNeeds::Grant). `recreate` copies the directories that the guest sees.
    ///
    /// # Errors
    /// If the application is a command or has a manifest, or a directory cannot be copied.
    pub fn copy_as_standby(
        &self,
        output: Arc<dyn Output>,
        recreate: impl FnOnce(&[Mount]) -> io::Result<Arc<[Mount]>>,
    ) -> Result<Arc<Listener>, StartError> {
        let Some(listener) = self.listener().filter(|one| one.is_standalone()) else {
            let why = "only an HTTP handler without a manifest can be copied";
            return Err(StartError::Config(why.into()));
        };
        let mounts = recreate(&self.0.mounts).map_err(|error| StartError::Config(error.into()))?;
        let standby = Arc::new(listener.for_copy(self.0.container.again(output, mounts)?));
        self.0.confinement.watch_standby(standby.clone());
        Ok(standby)
    }
}
