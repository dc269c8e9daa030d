//! What a sandbox holds on the host's side: the data of a wasmtime store.

use crate::cpu::account::CpuAccount;
use crate::cpu::slice;
use crate::host::environment::{Program, at_terminal};
use crate::host::file_writes::{CreationModes, Spaces, p1};
use crate::host::mount::Files;
use crate::host::open_files::{FileAccounts, OpenFiles};
use crate::host::outbound::Hooks;
use crate::host::process::{Readiness, Stacks};
use crate::host::services::{Extensions, HostServices};
use crate::host::sockets::{GuestSockets, SocketsView};
use crate::host::stdio::{Sink, Source};
use crate::host::unix::directory_locks::Unguarded;
use crate::host::unix::locks::Locks;
use crate::http::resident::Worker;
use crate::limits::{Limits, MemoryAccounts};
use crate::process::Process;
use crate::spec::{Echo, Exec, Input, Output, StdStream};
use crate::trace::TraceScope;
use crate::{ContainerSpec, StartError};
use parking_lot::Mutex;
use std::sync::Arc;
use wasmtime::component::ResourceTable;
use wasmtime::{Engine, Store, UpdateDeadline};
use wasmtime_wasi::cli::AsyncStdinStream;
use wasmtime_wasi::filesystem::WasiFilesystemCtxView;
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::{WasiCtx, WasiCtxBuilder, WasiCtxView, WasiView};
use wasmtime_wasi_http::p2::body::HostOutgoingBody;
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};

/// Bytes of headers that a guest may put into one request or response, as they are kept in memory;
/// wasmtime's default.
pub(crate) const HEADER_BYTES_MAX: usize = 128 << 10;

/// Open files, streams, headers and the like that one sandbox may hold on the host; the next one
/// ends it. Servers hold tens of them, and a guest must not use up the node's file descriptors.
const HANDLES_MAX: usize = 4_096;
/// Streams, futures, tasks and resources of its own that a component may hold. The host keeps half a KiB for each, which no
/// limit of memory counts; composed programs pass thousands of them between their parts.
const COMPONENT_HANDLES_MAX: usize = 10_000;
/// Random bytes that a guest may ask for in one call; more ends it. Keys and nonces take tens.
const RANDOM_BYTES_MAX: u64 = 1 << 20;

/// What the sandboxes of a container are charged to.
#[derive(Clone)]
pub(crate) struct Accounts {
    pub(crate) memory: MemoryAccounts,
    pub(crate) cpu: Arc<CpuAccount>,
    pub(crate) files: FileAccounts,
}

/// The template for a container's sandboxes. Everything is cheap to clone, because an HTTP
/// container creates a sandbox for every request.
#[derive(Clone)]
pub(crate) struct Template {
    program: Arc<Program>,
    pub(crate) files: Files,
    input: Input,
    services: Arc<HostServices>,
    accounts: Accounts,
    instance_memory_bytes: Option<u64>,
}

impl Template {
    /// Also checks that the mounts can be opened.
    ///
    /// # Errors
    /// [`StartError::Mount`] for the first that cannot be opened.
    pub(crate) fn new(
        spec: &mut ContainerSpec,
        extensions: Extensions,
        accounts: Accounts,
    ) -> Result<Self, StartError> {
        Ok(Self {
            program: Arc::new(Program {
                args: std::mem::take(&mut spec.args),
                env: at_terminal(std::mem::take(&mut spec.env), &*spec.output),
                shared_env: std::mem::take(&mut spec.shared_env),
                work_dir: spec.work_dir.take(),
            }),
            files: Files::new(Arc::clone(&spec.mounts))?,
            input: spec.input.clone(),
            instance_memory_bytes: extensions.instance_memory_bytes,
            services: Arc::new(HostServices::new(spec, extensions)),
            accounts,
        })
    }

    /// The same for another command in the container.
    pub(crate) fn exec(&self, exec: Exec) -> Self {
        self.exec_with(exec, Vec::new())
    }

    /// As [`Self::exec`], with variables in addition to the container's, which take precedence.
    pub(crate) fn exec_with(&self, exec: Exec, mut more: Vec<(String, String)>) -> Self {
        let mut env = self.program.env.clone();
        more.retain(|(name, _)| !env.iter().any(|(own, _)| own == name));
        env.extend(more);
        Self {
            program: Arc::new(Program {
                args: exec.args,
                env: at_terminal(env, &*exec.output),
                shared_env: self.program.shared_env.clone(),
                work_dir: self.program.work_dir.clone(),
            }),
            input: exec.input,
            services: self.services.with_output(exec.output),
            ..self.clone()
        }
    }

    /// A copy for a server that outlives its container, with its own files.
    pub(crate) fn again(&self, output: Arc<dyn Output>, files: Files) -> Self {
        Self {
            files,
            input: Input::default(),
            services: self.services.with_output(output),
            ..self.clone()
        }
    }

    /// With the standard streams. Must be called on the threads that run guests, where the task
    /// that reads ahead of the guest belongs.
    fn builder(&self) -> WasiCtxBuilder {
        // Without sockets: those of components are ours, and core modules have no call to open one.
        let mut builder = WasiCtx::builder();
        builder
            .max_random_size(RANDOM_BYTES_MAX)
            .stdout(Sink::new(&self.services.output, StdStream::Stdout))
            .stderr(Sink::new(&self.services.output, StdStream::Stderr));
        if let Some(reader) = self.input.take() {
            let reader = AsyncStdinStream::new(reader);
            builder.stdin(Source::new(reader, self.input.is_terminal()));
        }
        builder
    }

    /// Populates lazily filled directories, and writes failures to the container's log.
    async fn fill_files(&self) {
        for missing in self.files.filled().await {
            let line = format!("{missing}\n");
            self.services
                .output
                .write(StdStream::Stderr, line.as_bytes());
        }
    }

    fn limits(&self) -> Limits {
        let MemoryAccounts { container, node } = self.accounts.memory.clone();
        Limits::new(container, node).at_most(self.instance_memory_bytes)
    }

    /// A new sandbox for a component.
    ///
    /// # Errors
    /// [`StartError::Mount`] for the first mount that cannot be opened.
    pub(crate) async fn component_store(
        &self,
        engine: &Engine,
    ) -> Result<Store<Guest>, StartError> {
        self.fill_files().await;
        let (mut wasi, (files, spaces)) = (self.builder().build(), self.files.get()?);
        *wasi.filesystem() = files;
        let mut table = ResourceTable::new();
        table.set_max_capacity(HANDLES_MAX);
        let mut http = WasiHttpCtx::new();
        http.set_field_size_limit(HEADER_BYTES_MAX);
        let mut store = store(
            engine,
            Guest {
                program: Arc::clone(&self.program),
                services: Arc::clone(&self.services),
                cpu: Arc::clone(&self.accounts.cpu),
                process: None,
                readiness: None,
                stacks: None,
                worker: None,
                echo: self.input.echo(),
                tls: None,
                wasi,
                spaces,
                creation_modes: None,
                locks: None,
                unguarded: Unguarded::default(),
                http,
                hooks: Hooks::new(&self.services.network, self.services.request_timeout),
                sockets: GuestSockets {
                    net: Arc::clone(&self.services.sockets),
                    open: 0,
                },
                table,
                open_files: OpenFiles::new(self.accounts.files.clone()),
                limits: self.limits(),
            },
        );
        store.set_max_component_handles(COMPONENT_HANDLES_MAX);
        Ok(store)
    }

    /// A new sandbox for a core module.
    ///
    /// # Errors
    /// [`StartError::Mount`] for the first mount that cannot be opened.
    pub(crate) async fn module_store(
        &self,
        engine: &Engine,
    ) -> Result<Store<ModuleGuest>, StartError> {
        self.fill_files().await;
        let mut builder = self.builder();
        builder.args(&self.program.args).envs(&self.program.env());
        let mut wasi = builder.build_p1();
        let view = wasi.ctx();
        let (files, spaces) = self.files.get()?;
        *view.ctx.filesystem() = files;
        view.table.set_max_capacity(HANDLES_MAX);
        Ok(store(
            engine,
            ModuleGuest {
                wasi,
                descriptors: p1::Descriptors::new(&spaces),
                unguarded: Unguarded::default(),
                open_files: OpenFiles::new(self.accounts.files.clone()),
                limits: self.limits(),
            },
        ))
    }
}

/// A store whose guest yields at every tick and stays within its limits.
fn store<T: Limited>(engine: &Engine, data: T) -> Store<T> {
    let mut store = Store::new(engine, data);
    store.limiter_async(|guest| guest.limits());
    let call_bytes_max = store.data_mut().limits().call_bytes_max();
    store.set_hostcall_fuel(call_bytes_max as usize);
    store.set_epoch_deadline(1);
    store.epoch_deadline_callback(|_| Ok(end_slice()));
    store
}

/// What a running guest does at a tick.
pub(crate) fn end_slice() -> UpdateDeadline {
    if !slice::expire() {
        return UpdateDeadline::Continue(1);
    }
    // tokio's own yield: it lets the worker poll timers and I/O before this guest goes on, which
    // waking ourselves would not.
    UpdateDeadline::YieldCustom(1, Box::pin(tokio::task::yield_now()))
}

/// Store data that has a limiter.
pub(crate) trait Limited: Send + 'static {
    fn limits(&mut self) -> &mut Limits;
}

/// A component's sandbox.
pub(crate) struct Guest {
    pub(crate) program: Arc<Program>,
    pub(crate) services: Arc<HostServices>,
    pub(crate) cpu: Arc<CpuAccount>,
    /// Set for a command.
    pub(crate) process: Option<Arc<Process>>,
    /// Created by the first use of `euston:process/readiness`.
    pub(crate) readiness: Option<Readiness>,
    /// Set for a command that imports `euston:process/stacks`.
    pub(crate) stacks: Option<Box<Stacks>>,
    /// Set in a resident container.
    pub(crate) worker: Option<Box<Worker>>,
    pub(crate) echo: Option<Echo>,
    /// Created by the first use of `wasi:tls`.
    pub(crate) tls: Option<wasmtime_wasi_tls::WasiTlsCtx>,
    wasi: WasiCtx,
    pub(crate) spaces: Spaces,
    /// Set by the first use of `euston:files`.
    pub(crate) creation_modes: Option<CreationModes>,
    /// Created with the first open file.
    pub(crate) locks: Option<Arc<Mutex<Locks>>>,
    pub(crate) unguarded: Unguarded,
    http: WasiHttpCtx,
    hooks: Hooks,
    sockets: GuestSockets,
    pub(crate) table: ResourceTable,
    open_files: OpenFiles,
    pub(crate) limits: Limits,
}

impl Limited for Guest {
    fn limits(&mut self) -> &mut Limits {
        &mut self.limits
    }
}

impl Guest {
    pub(crate) fn hooks(&mut self) -> &mut Hooks {
        &mut self.hooks
    }

    pub(crate) fn trace_scope(&self) -> &TraceScope {
        &self.hooks.scope
    }

    pub(crate) fn file_view(&mut self) -> WasiFilesystemCtxView<'_> {
        if let Some(why) = self.open_files.look(&mut self.table) {
            self.limits.end(why);
        }
        WasiFilesystemCtxView {
            ctx: self.wasi.filesystem(),
            table: &mut self.table,
        }
    }

    /// Counts a file that is about to be opened, and raises the limit on handles for it.
    pub(crate) fn reserve_file(&mut self) -> Result<(), String> {
        self.open_files.reserve_next(&mut self.table)?;
        let sockets = self.sockets.open;
        self.socket_view().count(sockets);
        Ok(())
    }

    pub(crate) fn locks(&mut self) -> Arc<Mutex<Locks>> {
        let new = || Locks::new(self.services.image_locks.clone(), self.open_files.another());
        self.locks
            .get_or_insert_with(|| Arc::new(Mutex::new(new())))
            .clone()
    }

    /// Whether it has ended each body that it began to send.
    pub(crate) fn has_sent_all(&mut self) -> bool {
        let mut all = self.table.iter_mut();
        !all.any(|entry| entry.is::<HostOutgoingBody>())
    }

    /// Whether earlier requests left so much open that a later one could reach a limit.
    pub(crate) fn is_leaking_handles(&mut self) -> bool {
        self.table.iter_mut().count() > HANDLES_MAX / 8 || self.hooks.is_leaking_exchanges()
    }

    pub(crate) fn socket_view(&mut self) -> SocketsView<'_> {
        SocketsView::new(
            &mut self.sockets,
            &mut self.table,
            self.process.as_deref(),
            HANDLES_MAX + self.creation_modes.map_or(0, |_| self.open_files.handles()),
        )
    }
}

impl WasiView for Guest {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView {
            ctx: &mut self.wasi,
            table: &mut self.table,
        }
    }
}

impl WasiHttpView for Guest {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        self.hooks.hoard.count(&mut self.table);
        WasiHttpCtxView {
            ctx: &mut self.http,
            table: &mut self.table,
            hooks: &mut self.hooks,
        }
    }
}

/// A core module's sandbox.
pub(crate) struct ModuleGuest {
    /// Each call of the guest goes through [`Self::wasi`] first.
    pub(crate) wasi: WasiP1Ctx,
    pub(crate) descriptors: p1::Descriptors,
    pub(crate) unguarded: Unguarded,
    open_files: OpenFiles,
    limits: Limits,
}

impl ModuleGuest {
    pub(crate) fn wasi(&mut self) -> &mut WasiP1Ctx {
        if let Some(why) = self.open_files.look(self.wasi.ctx().table) {
            self.limits.end(why);
        }
        &mut self.wasi
    }
}

impl Limited for ModuleGuest {
    fn limits(&mut self) -> &mut Limits {
        &mut self.limits
    }
}

#[cfg(test)]
impl ModuleGuest {
    pub(crate) fn for_tests(limits: Limits) -> Self {
        Self {
            wasi: WasiCtx::builder().build_p1(),
            descriptors: p1::Descriptors::default(),
            unguarded: Unguarded::default(),
            open_files: OpenFiles::new(FileAccounts::default()),
            limits,
        }
    }
}
