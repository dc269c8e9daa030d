//! Reloading a server or agent: the binary and the configuration file as they are now replace the running ones.
//!
//! 1. The new binary checks the flags and all files, and prints its [`Plan`]. This process checks the plan's [`Needs`], and a
//!    server gives the new control plane a [`trial`].
//! 2. Its node takes over from the old one ([`Supervisor::replace`]).
//! 3. A server stops its control plane, and the process executes the new binary, which [inherits](inheritance) the node and the
//!    API's listener. If that cannot start, it executes the old one again, which takes the node back.
//!
//! `euston reload` reads the result from [`status`].

mod inheritance;
pub mod status;
mod trial;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use euston_machine::data_dir::DataDir;
use euston_machine::{describe, systemd};
use futures::FutureExt;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub use self::inheritance::Inheritance;
use self::inheritance::{Fallback, Program, State};
use self::status::Status;
use crate::parent::Supervisor;
use crate::parent::protocol::{Needs, PLAN, Plan, VERSION};

/// For the new binary's plan.
const PLAN_MAX: Duration = Duration::from_secs(60);

/// What `main` knows about a server or agent.
pub struct Invocation<'a> {
    pub plan: Plan,
    /// A server's arguments, without its token and with the flags of its configuration file.
    pub fallback: Option<Vec<OsString>>,
    /// Taken when this program is ready. `main` falls back with it after an earlier error.
    pub inheritance: &'a mut Option<Inheritance>,
}

/// Why [`Service::run`] has returned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Stop,
    /// The new binary runs the node, and is to replace this one.
    Reload,
}

/// The node of a server or agent, and its reloads.
pub struct Service<'a> {
    pub supervisor: Supervisor,
    invocation: Invocation<'a>,
    program: Program,
    hangup: Signal,
    has_terminal: bool,
    status: Status,
    /// Set once the status file is written there.
    data_dir: Option<PathBuf>,
    /// Why the new program could not start, until its node is replaced.
    to_undo: Option<String>,
}

impl<'a> Service<'a> {
    pub fn new(mut invocation: Invocation<'a>) -> anyhow::Result<Self> {
        let inherited = invocation.inheritance.as_ref();
        let state = inherited.map(|inherited| &inherited.state);
        if let Some(state) = state.filter(|state| state.failure.is_some()) {
            invocation.plan = state.plan.clone();
        }
        let mut supervisor = Supervisor::new(invocation.plan.node.clone());
        if let Some(Inheritance { state, descriptors }) = inherited {
            supervisor
                .attach(&state.supervisor, descriptors)
                .context("cannot take over the node")?;
        }
        Ok(Self {
            supervisor,
            program: state.map_or_else(Program::current, |state| state.program.clone()),
            hangup: signal(SignalKind::hangup()).context("cannot listen for signals")?,
            has_terminal: std::io::stderr().is_terminal(),
            status: Status {
                pid: std::process::id(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                reloads: state.map_or(0, |state| state.reloads),
                ..Status::default()
            },
            data_dir: None,
            to_undo: None,
            invocation,
        })
    }

    /// Whether this program continues another one, whose node runs.
    pub fn is_reloading(&self) -> bool {
        self.invocation.inheritance.is_some()
    }

    /// The listener of the previous program's API.
    pub fn api_listener(&self) -> Option<OwnedFd> {
        let inherited = self.invocation.inheritance.as_ref()?;
        inherited
            .descriptors
            .get(inherited.state.api?)?
            .try_clone()
            .ok()
    }

    /// Takes the data directory. Only the future creates it, so that a start with invalid flags changes nothing.
    pub fn lock(&self, dir: &Path) -> impl Future<Output = anyhow::Result<DataDir>> + use<> {
        let (dir, is_reloading) = (dir.to_owned(), self.is_reloading());
        async move {
            let opened = DataDir::open(Some(&dir), "")?;
            if is_reloading {
                // It is private already, and guests run.
                return opened.acquire().await;
            }
            let place = opened.lock().await?;
            Status::remove(place.path());
            Ok(place)
        }
    }

    /// Allows `euston reload`, and ends the one that has started this program. Call it before reporting readiness.
    pub fn ready(&mut self, place: &DataDir) {
        self.data_dir = Some(place.path().to_owned());
        let Some(Inheritance { state, .. }) = self.invocation.inheritance.take() else {
            return self.status.write(place.path());
        };
        self.to_undo = state.failure;
        if self.to_undo.is_none() {
            self.report(None);
        }
        systemd::ready();
        if state.is_pending {
            let _ = rustix::process::kill_process(
                rustix::process::getpid(),
                rustix::process::Signal::HUP,
            );
        }
    }

    fn report(&mut self, failure: Option<String>) {
        let version = &self.status.version;
        match &failure {
            Some(why) => {
                tracing::error!("the reload failed, and Euston {version} keeps running: {why}")
            }
            None => tracing::info!("reloaded; this is Euston {version}"),
        }
        systemd::status(
            &failure
                .as_ref()
                .map_or(String::new(), |why| format!("The reload failed: {why}")),
        );
        self.status.reloads += 1;
        self.status.failure = failure;
        self.set_reloading(false);
    }

    fn set_reloading(&mut self, is_reloading: bool) {
        self.status.is_reloading = is_reloading;
        self.data_dir.iter().for_each(|dir| self.status.write(dir));
    }

    /// Keeps the node running, and replaces it on SIGHUP if `check_needs` accepts the new configuration. Cancel safe.
    ///
    /// # Errors
    /// When the node must not run.
    pub async fn run(
        &mut self,
        check_needs: impl AsyncFn(&Needs) -> anyhow::Result<()>,
    ) -> anyhow::Result<Ending> {
        if let Some(failure) = self.to_undo.take() {
            Box::pin(self.supervisor.renew()).await;
            self.report(Some(failure));
        }
        loop {
            tokio::select! {
                failure = self.supervisor.failure() => return Err(failure),
                _ = self.hangup.recv() => {}
            }
            // The signal also means that the terminal was closed.
            if self.has_terminal && !std::io::stderr().is_terminal() {
                return Ok(Ending::Stop);
            }
            self.set_reloading(true);
            match Box::pin(self.replace_node(&check_needs)).await {
                Ok(()) => return Ok(Ending::Reload),
                Err(error) => self.report(Some(describe::sentence(&error))),
            }
        }
    }

    async fn replace_node(
        &mut self,
        check_needs: &impl AsyncFn(&Needs) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let path = Path::new(&self.program.path);
        let unusable = || format!("cannot reload {}", path.display());
        let checked = async {
            let mut plan = plan_of(path, &self.program).await.with_context(unusable)?;
            check(&self.invocation.plan, &plan)?;
            if plan.needs.is_none() {
                let own = euston_platform::process::executable();
                plan.needs = plan_of(&own, &self.program).await?.needs;
            }
            let needs = plan.needs.take().unwrap_or_default();
            check_needs(&needs).await?;
            let is_server = self.invocation.fallback.is_some();
            if let Some(dir) = self.data_dir.as_ref().filter(|_| is_server) {
                trial::run(path, dir).await.with_context(unusable)?;
            }
            anyhow::Ok((plan, needs))
        };
        let (plan, needs) = tokio::select! {
            checked = checked => checked?,
            failure = self.supervisor.failure() => return Err(failure),
        };
        for port in &needs.ports {
            self.supervisor.check_port(port)?;
        }
        self.supervisor.forget_crashes();
        match &plan.node {
            Some(node) => self.supervisor.replace(path, node).await,
            None => Ok(()),
        }
    }

    /// What the new binary needs to continue after [`Ending::Reload`].
    pub async fn bequeath(mut self, api: Option<OwnedFd>) -> anyhow::Result<Inheritance> {
        let mut descriptors = Vec::new();
        let supervisor = self.supervisor.detach(&mut descriptors).await?;
        let mut add = |descriptor| {
            descriptors.push(descriptor);
            descriptors.len() - 1
        };
        let executable = std::fs::File::open(euston_platform::process::executable()).ok();
        let fallback = self.invocation.fallback.zip(executable);
        let state = State {
            program: self.program,
            supervisor,
            api: api.map(&mut add),
            reloads: self.status.reloads,
            is_pending: self.hangup.recv().now_or_never().is_some(),
            fallback: fallback.map(|(arguments, file)| Fallback {
                executable: add(file.into()),
                arguments,
            }),
            plan: self.invocation.plan,
            failure: None,
        };
        Ok(Inheritance { state, descriptors })
    }

    /// Ends the node if it still runs, unless the previous program may get it back.
    pub async fn close(mut self) {
        if !self.is_reloading() {
            self.supervisor.kill().await;
        }
        self.data_dir.iter().for_each(|dir| Status::remove(dir));
    }
}

/// Asks the binary at `path` about the program's arguments.
async fn plan_of(path: &Path, program: &Program) -> anyhow::Result<Plan> {
    let run = tokio::process::Command::new(path)
        .arg(PLAN)
        .args(program.arguments.iter().skip(1))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(PLAN_MAX, run).await;
    let output = output
        .ok()
        .with_context(|| format!("it did not respond within {PLAN_MAX:?}"))??;
    let error = String::from_utf8_lossy(&output.stderr);
    let error = error.lines().find(|line| !line.is_empty());
    match error.filter(|_| !output.status.success()) {
        Some(error) if error.contains(PLAN) => {
            bail!("it is of a release without reloads, and needs a restart")
        }
        Some(error) => bail!("{}", error.trim_start_matches("error: ")),
        None => ensure!(output.status.success(), "it ended with {}", output.status),
    }
    serde_json::from_slice(&output.stdout)
        .ok()
        .context("it is not Euston")
}

/// Whether a reload can lead from `old` to `new`.
fn check(old: &Plan, new: &Plan) -> anyhow::Result<()> {
    ensure!(
        new.version == VERSION,
        "the new release cannot take over from this one, and needs a restart"
    );
    for (flag, before) in &old.fixed {
        if let Some(after) = new.fixed.get(flag).filter(|after| *after != before) {
            bail!("changing --{flag} from {before} to {after} needs a restart");
        }
    }
    Ok(())
}
