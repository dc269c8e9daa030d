//! A running container: its handle, its end, and what its sandboxes share.

use crate::admission::{Admission, Estimate};
use crate::command;
use crate::cpu::account::CpuAccount;
use crate::error::{HandleError, ResizeError, StartError};
use crate::exit::{CODE_INTERRUPTED, CODE_KILLED, CODE_TERMINATED, Exit};
use crate::host::mount::{Files, Mount};
use crate::host::open_files::FileAccounts;
use crate::host::services::Extensions;
use crate::http::body::Body;
use crate::http::buffered::Gateway;
use crate::http::gate::{Gate, Origin};
use crate::http::p2::idle::IdleInstances;
use crate::http::resident::spool::Disk;
use crate::http::resident::{ALL_PORTS, Resident, ResidentSpec};
use crate::http::reuse::available::Warm;
use crate::http::serve;
use crate::http::slow_clients::SlowClients;
use crate::image::{Http, Image, Linked};
use crate::limits::{MemoryAccount, MemoryAccounts};
use crate::process::Process;
use crate::runtime::Host;
use crate::spec::{ContainerSpec, Entry, Exec, Output, Reuse, StdStream};
use crate::state::{Accounts, Template};
use crate::window::{Recent, Window};
use euston_shares::Tenant;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The end of a grace period that a resident container keeps for its shutdown handlers, unless that is more than half.
const SHUTDOWN_TIME: Duration = Duration::from_secs(10);
/// For the cleanup of a command after Ctrl-C.
const INTERRUPT_TIME: Duration = Duration::from_secs(5);

/// What a container uses, now and since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Guest memory and tables that its sandboxes hold.
    pub memory_bytes: u64,
    /// The most they held at once.
    pub memory_peak_bytes: u64,
    /// CPU time of its sandboxes, host calls included.
    pub cpu_time: Duration,
    /// Requests that were given to a sandbox.
    pub requests: u64,
    /// Requests in a sandbox or waiting for one; 1 for a running command.
    pub in_flight: u64,
    /// How long ago it started.
    pub age: Duration,
    /// What it used lately.
    pub recent: Recent,
}

/// A handle to a container. Clones are the same container; when the last one is dropped, the
/// container is killed.
#[derive(Clone)]
pub struct Container {
    pub(crate) shared: Arc<Shared>,
    _owner: Arc<Owner>,
}

euston_auto_traits::send_and_sync!(Container: shared, _owner);

/// Kills the container with its last handle.
struct Owner(Arc<Shared>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0
            .end(Exit::stopped(CODE_KILLED, "its node released it"));
    }
}

/// What the handles and the sandboxes of a container share.
pub(crate) struct Shared {
    pub(crate) host: Arc<Host>,
    pub(crate) image: Arc<Image>,
    pub(crate) entry: Entry,
    /// Set for a command, and with `resident`.
    pub(crate) process: Option<Arc<Process>>,
    pub(crate) resident: Option<Arc<Resident>>,
    pub(crate) gateway: Option<Arc<dyn Gateway>>,
    pub(crate) template: Template,
    pub(crate) output: Arc<dyn Output>,
    pub(crate) memory: Arc<MemoryAccount>,
    pub(crate) cpu: Arc<CpuAccount>,
    pub(crate) gate: Gate,
    pub(crate) admission: Arc<Admission>,
    pub(crate) estimate: Arc<Estimate>,
    /// Memory that admission leaves for a call to another component.
    pub(crate) reserve_bytes: u64,
    /// The container's other components. They share its accounts, `admission`, `slow_clients`, `kill` and `guests`.
    pub(crate) others: Vec<Arc<Shared>>,
    pub(crate) slow_clients: Arc<SlowClients>,
    /// Reusable WASI 0.3 sandboxes with spare capacity, and their limits.
    pub(crate) warm: Warm,
    pub(crate) reuse: Reuse,
    /// Requests that one WASI 0.2 instance may handle.
    pub(crate) p2_requests: usize,
    pub(crate) idle_instances: IdleInstances,
    pub(crate) request_timeout: Duration,
    pub(crate) response_bytes_max: u64,
    pub(crate) requests: AtomicU64,
    /// No new requests. Set before `kill` is cancelled.
    pub(crate) closing: AtomicBool,
    /// Ends every sandbox at its next turn.
    pub(crate) kill: CancellationToken,
    /// Sandboxes, and requests that wait for one.
    pub(crate) guests: TaskTracker,
    /// The exit status, if the container was ended from outside.
    verdict: OnceLock<Exit>,
    exit: watch::Sender<Option<Exit>>,
    window: Mutex<Window>,
}

/// Starts a container of one or more components. Its memory and CPU limits are those of the first.
pub(crate) fn start(
    host: &Arc<Host>,
    tenant: &Tenant,
    components: Vec<(ContainerSpec, Extensions)>,
    resident: ResidentSpec,
) -> Result<Container, StartError> {
    let specs = || components.iter().map(|(spec, _)| spec);
    let several = components.len() > 1;
    let Some(first) = specs().next().filter(|_| {
        !several
            || specs().all(|spec| spec.entry == Entry::Http && !spec.image.info().is_resident())
    }) else {
        return Err(StartError::Invalid {
            reason: "a container runs one command, or one or more handlers".to_owned(),
        });
    };
    for (spec, extensions) in &components {
        check_spec(spec, extensions)?;
    }
    // Containers without a tenant are applications of one namespace.
    static ANONYMOUS: AtomicU64 = AtomicU64::new(0);
    let tenant = match tenant.namespace_name() {
        Some(_) => tenant.clone(),
        None => Tenant::application("", ANONYMOUS.fetch_add(1, Ordering::Relaxed).to_string()),
    };
    let cpu = Arc::new(CpuAccount::new(
        first.cpu_request_millis,
        first.cpu_limit_millis,
        host.threads.lanes(),
        first.permission.clone(),
        components[0].1.activity_tag,
        tenant.clone(),
        Arc::clone(&host.node_memory),
    ));
    let resident =
        (first.entry == Entry::Http && first.image.info().is_resident()).then_some(resident);
    let commands = resident.map_or(usize::from(first.entry == Entry::Command), |one| {
        one.workers.get()
    });
    let permits = (0..commands).map(|_| command::permits(host, &cpu, &first.image));
    let permits = permits.collect::<Result<_, _>>()?;
    let accounts = Accounts {
        memory: MemoryAccounts {
            container: Arc::new(
                MemoryAccount::new(first.memory_limit_bytes)
                    .within(&host.memory_shares, &cpu.namespace.tenant),
            ),
            node: Arc::clone(&host.node_memory),
        },
        cpu,
        files: FileAccounts::new(Arc::clone(&host.node_files), tenant),
    };
    let resident = resident.map(|spec| {
        let disk = Disk::of(&first.mounts, &accounts.files, &accounts.cpu.tenant);
        Resident::new(spec, disk)
    });
    let largest = specs().map(|spec| spec.image.initial_bytes).max();
    let reserve_bytes = largest.filter(|_| several).unwrap_or(0);
    let (admission, kill, guests) = (Arc::default(), CancellationToken::new(), TaskTracker::new());
    let slow_clients = Arc::default();
    let mut all = Vec::new();
    for (mut spec, extensions) in components {
        all.push(Shared {
            host: Arc::clone(host),
            p2_requests: if extensions.reuse_p2 {
                spec.reuse.requests
            } else {
                1
            },
            idle_instances: IdleInstances::default(),
            gate: Gate::new(
                &accounts.cpu.starts,
                spec.max_concurrent_requests,
                spec.queue,
            )
            .with_streams(extensions.streams_max),
            gateway: extensions.gateway.clone(),
            template: Template::new(&mut spec, extensions, accounts.clone())?,
            estimate: Estimate::new(spec.image.initial_bytes),
            image: spec.image,
            entry: spec.entry,
            process: None,
            resident: None,
            output: spec.output,
            memory: Arc::clone(&accounts.memory.container),
            cpu: Arc::clone(&accounts.cpu),
            admission: Arc::clone(&admission),
            reserve_bytes,
            others: Vec::new(),
            slow_clients: Arc::clone(&slow_clients),
            warm: Warm::default(),
            reuse: spec.reuse,
            request_timeout: spec.request_timeout,
            response_bytes_max: spec.response_bytes_max,
            requests: AtomicU64::new(0),
            closing: AtomicBool::new(false),
            kill: kill.clone(),
            guests: guests.clone(),
            verdict: OnceLock::new(),
            exit: watch::Sender::new(None),
            window: Mutex::new(Window::new(Instant::now())),
        });
    }
    let mut shared = all.remove(0);
    // Not collected in place, which would keep the larger allocation for each idle container.
    shared.others.extend(all.into_iter().map(Arc::new));
    shared.resident = resident;
    Ok(shared.begin(permits))
}

fn check_spec(spec: &ContainerSpec, extensions: &Extensions) -> Result<(), StartError> {
    match extensions.gateway {
        Some(_) if spec.image.has_large_stack || spec.image.info().is_resident() => {
            return Err(StartError::Invalid {
                reason: "a command that imports euston:process cannot be run for each request"
                    .to_owned(),
            });
        }
        Some(_) => check_entry(&spec.image, Entry::Command)?,
        None => check_entry(&spec.image, spec.entry)?,
    }
    if spec.max_concurrent_requests == 0 {
        return Err(StartError::Invalid {
            reason: "max_concurrent_requests must be at least 1".to_owned(),
        });
    }
    if spec.reuse.requests == 0 || spec.reuse.at_once == 0 {
        return Err(StartError::Invalid {
            reason: "a sandbox must be used for at least 1 request".to_owned(),
        });
    }
    check_strings(&spec.args)?;
    let variables = spec.env.iter();
    check_strings(variables.flat_map(|(name, value)| [name, value]))
}

/// Whether the image has this entry.
fn check_entry(image: &Image, entry: Entry) -> Result<(), StartError> {
    let offered = image.entries();
    let (offers, wanted) = match entry {
        Entry::Http => (offered.http || image.handles_messages(), "an HTTP server"),
        Entry::Command => (offered.command, "a command"),
    };
    if offers {
        return Ok(());
    }
    Err(StartError::NoSuchEntry {
        wanted,
        offered: match image.handles_messages() {
            true => "a message handler, which runs as part of a Spin application",
            false => offered.describe(),
        },
    })
}

/// Arguments and environment are C strings to the guest.
fn check_strings<'a>(strings: impl IntoIterator<Item = &'a String>) -> Result<(), StartError> {
    if strings.into_iter().any(|text| text.contains('\0')) {
        return Err(StartError::Invalid {
            reason: "an argument or environment variable contains a NUL byte".to_owned(),
        });
    }
    Ok(())
}

impl Container {
    /// Waits for the container's end; every caller gets it, also later. Its sandboxes are gone by
    /// then.
    pub async fn wait(&self) -> Exit {
        let mut exit = self.shared.exit.subscribe();
        match exit.wait_for(Option::is_some).await {
            Ok(exit) => exit.clone(),
            Err(_) => None,
        }
        // The sender lives in `shared`, which we hold.
        .unwrap_or_else(|| Exit::stopped(CODE_KILLED, "its node released it"))
    }

    /// The end, if it has ended.
    pub fn exit(&self) -> Option<Exit> {
        self.shared.exit.borrow().clone()
    }

    /// Stops the container gracefully and waits for it.
    ///
    /// An HTTP container accepts no new requests, and those in flight are cancelled after `grace`.
    /// A command that [handles the stop signal](Self::handles_stop) is killed unless it exits within `grace`. Any other ends
    /// immediately, like a process without a SIGTERM handler. A resident container is drained, and then stopped as a command.
    pub async fn stop(&self, mut grace: Duration) {
        let shared = &self.shared;
        if shared.resident.is_some() {
            shared.closing.store(true, Ordering::SeqCst);
            shared.guests.close();
            let (began, drain) = (Instant::now(), grace - SHUTDOWN_TIME.min(grace / 2));
            let _ = tokio::time::timeout(drain, shared.guests.wait()).await;
            grace = grace.saturating_sub(began.elapsed());
        }
        match &shared.process {
            Some(process) if process.signal_stop() => {
                if tokio::time::timeout(grace, self.wait()).await.is_err() {
                    let message = "it did not exit within the grace period after the stop signal";
                    shared.end(Exit::stopped(CODE_KILLED, message));
                }
            }
            Some(_) => {
                shared.end(Exit::stopped(CODE_TERMINATED, "stopped on request"));
            }
            None => {
                for component in shared.components() {
                    component.closing.store(true, Ordering::SeqCst);
                    component.warm.close();
                    component.idle_instances.close();
                }
                shared.guests.close();
                let drained = tokio::time::timeout(grace, shared.idle()).await;
                if drained.is_ok() {
                    shared.end(Exit::drained());
                } else {
                    let cut = shared.guests.len();
                    shared.end(Exit::stopped(
                        CODE_KILLED,
                        format!("{cut} requests were aborted at the end of the grace period"),
                    ));
                }
            }
        }
        self.wait().await;
    }

    /// Whether it is a command that is subscribed to `euston:process/signals`, or was when it was told to stop.
    pub fn handles_stop(&self) -> bool {
        (self.shared.process.as_ref()).is_some_and(|process| process.handles_stop())
    }

    /// Whether it is a command that imports `euston:process`.
    pub fn is_process(&self) -> bool {
        self.shared.process.is_some() && self.shared.image.info().imports_process()
    }

    /// Whether its requests go to sandboxes that last as long as it does.
    pub fn is_resident(&self) -> bool {
        self.shared.resident.is_some()
    }

    /// Whether it is resident, and a worker does not listen yet.
    pub fn is_starting(&self) -> bool {
        self.shared.is_starting()
    }

    /// Whether it is resident, and requests wait behind one that has a client and is within its deadline.
    pub fn is_occupied(&self) -> bool {
        self.shared
            .resident
            .as_ref()
            .is_some_and(|one| one.is_occupied())
    }

    /// Waits until all workers listen, or until a command has listened on one of these TCP ports, or on any if there are none.
    /// False if it ends first, or has only handlers.
    pub async fn listened(&self, ports: &[u16]) -> bool {
        let Some(process) = &self.shared.process else {
            return false;
        };
        let ports = if self.is_resident() {
            &[ALL_PORTS]
        } else {
            ports
        };
        tokio::select! {
            biased;
            () = process.listened(ports) => true,
            _ = self.wait() => false,
        }
    }

    /// Ends the container at once, with code 137. Does not wait.
    pub fn kill(&self) {
        self.shared.end(Exit::stopped(CODE_KILLED, "killed"));
    }

    /// Ends the container as Ctrl-C ends a program, with code 130. Does not wait.
    ///
    /// A command that [handles the stop signal](Self::handles_stop) gets that first, and a few seconds to exit. A second call ends it.
    pub fn interrupt(&self) {
        let (shared, exit) = (
            Arc::clone(&self.shared),
            Exit::stopped(CODE_INTERRUPTED, "interrupted"),
        );
        let process = shared.process.as_ref();
        if !process.is_some_and(|process| !process.is_stopping() && process.signal_stop()) {
            return shared.end(exit);
        }
        self.shared.host.spawn(async move {
            if shared
                .unless_killed(tokio::time::sleep(INTERRUPT_TIME))
                .await
                .is_some()
            {
                shared.end(exit);
            }
        });
    }

    /// Handles a request. Returns when the response's head is there; its body
    /// streams. If the sandbox fails later, the body ends in an error. A handler that has started runs to its end or its
    /// timeout, even if the future or the body is dropped.
    ///
    /// # Errors
    /// See [`HandleError`].
    pub async fn handle(
        &self,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, HandleError> {
        serve::yield_to_batch(&self.shared).await;
        let mut answer = serve::handle(&self.shared, request, Origin::External).await;
        serve::conclude(&self.shared, &mut answer);
        serve::yield_to_batch(&self.shared).await;
        answer
    }

    /// Starts another command in this container: a sandbox of the same image with the same files,
    /// environment and network, whose memory and CPU count towards this container's limits. It does
    /// not end with this container; the caller must stop it.
    ///
    /// # Errors
    /// [`StartError::NoSuchEntry`] for an image that is not a command; see there for the others.
    pub fn exec(&self, exec: Exec) -> Result<Container, StartError> {
        self.exec_image(Arc::clone(&self.shared.image), exec)
    }

    /// The same with another program.
    ///
    /// # Errors
    /// As [`Container::exec`].
    pub fn exec_image(&self, image: Arc<Image>, mut exec: Exec) -> Result<Container, StartError> {
        image.info().complete_command(&mut exec.args);
        let parent = &self.shared;
        check_entry(&image, Entry::Command)?;
        check_strings(&exec.args)?;
        let permits = command::permits(&parent.host, &parent.cpu, &image)?;
        let output = Arc::clone(&exec.output);
        let template = parent.template.exec(exec);
        let shared = parent.beside(
            Entry::Command,
            template,
            output,
            Gate::new(&parent.cpu.starts, 1, None),
        );
        Ok(Shared { image, ..shared }.begin(vec![permits]))
    }

    /// Starts a fresh instance of this HTTP container with `mounts`. It shares this container's
    /// limits, and does not end with it.
    ///
    /// # Errors
    /// [`StartError::NoSuchEntry`] for a container that is a command, [`StartError::Mount`] for the first directory that
    /// cannot be opened.
    pub fn again(
        &self,
        output: Arc<dyn Output>,
        mounts: Arc<[Mount]>,
    ) -> Result<Container, StartError> {
        let first = &self.shared;
        if first.process.is_some() {
            return Err(StartError::NoSuchEntry {
                wanted: "an HTTP server",
                offered: "a running command",
            });
        }
        let files = Files::new(mounts)?;
        let template = first.template.again(Arc::clone(&output), files);
        let shared = first.beside(
            Entry::Http,
            template,
            output,
            first.gate.again(&first.cpu.starts),
        );
        Ok(shared.begin(Vec::new()))
    }

    /// Changes its limits and CPU request while it runs; `None` means no limit or no request.
    ///
    /// # Errors
    /// When it holds more memory than the new limit. It keeps its old limits then.
    pub fn resize(
        &self,
        memory_limit_bytes: Option<u64>,
        cpu_request_millis: Option<u32>,
        cpu_limit_millis: Option<u32>,
    ) -> Result<(), ResizeError> {
        let resized = self.shared.memory.resize(memory_limit_bytes);
        resized.map_err(|used_bytes| ResizeError {
            used_bytes,
            limit_bytes: memory_limit_bytes.unwrap_or(u64::MAX),
        })?;
        self.shared.cpu.resize(cpu_request_millis, cpu_limit_millis);
        Ok(())
    }

    /// What it uses.
    pub fn usage(&self) -> Usage {
        let shared = &self.shared;
        let now = Instant::now();
        let (cpu_time, high) = (shared.cpu.used(), shared.memory.high());
        let window = shared.window.lock();
        Usage {
            memory_bytes: shared.memory.used(),
            memory_peak_bytes: window.peak(high),
            cpu_time,
            requests: shared
                .components()
                .map(|component| component.requests.load(Ordering::Relaxed))
                .sum(),
            in_flight: shared.guests.len() as u64,
            age: now.saturating_duration_since(window.began()),
            recent: window.read(now, cpu_time, high),
        }
    }

    /// Stops its guests at the end of their time slices. Requests wait, and their timeouts keep running.
    pub fn pause(&self) -> crate::Paused {
        crate::Paused::new(&self.shared.cpu)
    }

    /// Whether requests beyond its explicit concurrency limit wait for CPU time, and so may be shed.
    #[doc(hidden)]
    pub fn is_cpu_bound(&self) -> bool {
        let has_sandboxes = |one: &Shared| one.gate.waiting_for_sandboxes() == 0;
        self.shared.cpu.starts.is_cpu_bound() && self.shared.components().all(has_sandboxes)
    }

    /// The number of requests that wait for a CPU, for the concurrency limit, for memory or for a sandbox.
    pub fn queued(&self) -> usize {
        let gates = self.shared.components().map(|one| one.gate.queued());
        gates
            .chain(self.shared.resident.as_ref().map(|one| one.queued()))
            .sum()
    }

    /// The number of handlers that still run although their callers left before the end of the response.
    pub fn unattended(&self) -> usize {
        let components = self.shared.components();
        components.map(|one| one.gate.unattended.len()).sum()
    }

    /// Moves the window that [`Usage::recent`] looks back over, and closes the files of a container without sandboxes. To
    /// be called at regular times: the window is between one and two of them long.
    pub fn mark(&self) {
        let shared = &self.shared;
        if shared.guests.is_empty() && shared.resident.is_none() {
            shared
                .components()
                .for_each(|component| component.template.files.close());
        }
        let (cpu_time, high) = (shared.cpu.used(), shared.memory.mark());
        shared.window.lock().turn(Instant::now(), cpu_time, high);
    }
}

impl Shared {
    fn components(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.others.iter().map(Arc::as_ref))
    }

    /// Another container of the same image, with the limits in common.
    fn beside(
        &self,
        entry: Entry,
        template: Template,
        output: Arc<dyn Output>,
        gate: Gate,
    ) -> Self {
        Self {
            host: Arc::clone(&self.host),
            image: Arc::clone(&self.image),
            entry,
            process: None,
            resident: None,
            gateway: self.gateway.clone().filter(|_| entry == Entry::Http),
            template,
            output,
            memory: Arc::clone(&self.memory),
            cpu: Arc::clone(&self.cpu),
            gate,
            admission: Arc::clone(&self.admission),
            estimate: Arc::clone(&self.estimate),
            reserve_bytes: 0,
            others: Vec::new(),
            slow_clients: Arc::clone(&self.slow_clients),
            warm: Warm::default(),
            reuse: self.reuse,
            p2_requests: self.p2_requests,
            idle_instances: IdleInstances::default(),
            request_timeout: self.request_timeout,
            response_bytes_max: self.response_bytes_max,
            requests: AtomicU64::new(0),
            closing: AtomicBool::new(false),
            kill: CancellationToken::new(),
            guests: TaskTracker::new(),
            verdict: OnceLock::new(),
            exit: watch::Sender::new(None),
            window: Mutex::new(Window::new(Instant::now())),
        }
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.resident.as_ref().is_some_and(|one| one.is_starting())
    }

    /// Starts the container: a command or its workers immediately, each with its pool permits; a handler on its first request.
    fn begin(mut self, commands: Vec<command::Permits>) -> Container {
        self.process = (!commands.is_empty()).then(Arc::default);
        let shared = Arc::new(self);
        command::announce_optimized_code(&shared, shared.exit.subscribe());
        for (process, permits) in shared.process.iter().cycle().zip(commands) {
            command::spawn(&shared, Arc::clone(process), permits);
        }
        if let Some(resident) = shared.resident.clone() {
            let owned = Arc::clone(&shared);
            shared.host.spawn(async move {
                if let Some(exit) = owned.unless_killed(resident.supervise(&owned)).await {
                    owned.end(exit);
                }
            });
        }
        Container {
            _owner: Arc::new(Owner(Arc::clone(&shared))),
            shared,
        }
    }

    /// Ends the container with `exit`, unless its exit status is already set.
    fn end(self: &Arc<Self>, exit: Exit) {
        if self.exit.borrow().is_some() || self.verdict.set(exit).is_err() {
            return;
        }
        for component in self.components() {
            component.closing.store(true, Ordering::SeqCst);
        }
        if let Some((resident, exit)) = self.resident.as_ref().zip(self.verdict.get()) {
            resident.close(exit);
        }
        self.kill.cancel();
        self.guests.close();
        let shared = Arc::clone(self);
        self.host.spawn(async move {
            shared.idle().await;
            shared.conclude(None);
        });
    }

    /// Waits for the end of all requests and sandboxes; there must be no new ones.
    async fn idle(&self) {
        self.guests.wait().await;
        if let Some(resident) = &self.resident {
            resident.sandboxes.wait().await;
        }
        for component in self.components() {
            component.idle_instances.close();
            component.warm.gone().await;
        }
    }

    /// Called when the sandbox of a command or a worker is gone. `by_itself` is `None` if it was killed.
    pub(crate) fn exited(self: &Arc<Self>, by_itself: Option<Exit>) {
        let Some((resident, process)) = self.resident.as_ref().zip(self.process.as_ref()) else {
            return self.conclude(by_itself);
        };
        if let Some(exit) =
            by_itself.and_then(|own| resident.record_exit(own, process.is_stopping()))
        {
            self.end(exit);
        }
    }

    /// Publishes the exit status once all sandboxes are gone. `by_itself` applies unless the
    /// container was ended from outside first.
    fn conclude(&self, by_itself: Option<Exit>) {
        let Some(exit) = self.verdict.get().cloned().or(by_itself) else {
            return;
        };
        self.closing.store(true, Ordering::SeqCst);
        self.exit.send_if_modified(|slot| {
            let first = slot.is_none();
            slot.get_or_insert(exit);
            first
        });
    }

    /// Runs `work` until the container is killed. Work that finishes at its first poll does not register for that.
    pub(crate) async fn unless_killed<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (mut work, mut killed) = (pin!(work), pin!(self.kill.cancelled()));
        let mut registered: Option<Waker> = None;
        poll_fn(|cx| {
            // The token takes a lock, so the flag is read first, and the token is polled only for a new waker.
            if self.closing.load(Ordering::SeqCst) && self.kill.is_cancelled() {
                return Poll::Ready(None);
            }
            match work.as_mut().poll(cx) {
                Poll::Ready(result) => Poll::Ready(Some(result)),
                Poll::Pending
                    if registered
                        .as_ref()
                        .is_some_and(|old| old.will_wake(cx.waker())) =>
                {
                    Poll::Pending
                }
                Poll::Pending => {
                    registered = Some(cx.waker().clone());
                    killed.as_mut().poll(cx).map(|()| None)
                }
            }
        })
        .await
    }

    /// Writes a message from the host to the guest's stderr.
    pub(crate) fn note(&self, line: &str) {
        self.output
            .write(StdStream::Stderr, format!("{line}\n").as_bytes());
    }

    pub(crate) fn linked(&self) -> &Linked {
        self.image.code()
    }

    /// The export that handles requests, if this is an HTTP server.
    pub(crate) fn http_handler(&self) -> Option<&Http> {
        match self.linked() {
            Linked::Component { http, .. } if self.entry == Entry::Http => http.as_ref(),
            _ => None,
        }
    }
}
