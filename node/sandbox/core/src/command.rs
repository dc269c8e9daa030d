//! Running commands: one sandbox from start to exit.

use crate::container::Shared;
use crate::cpu::account::CpuAccount;
use crate::cpu::meter::Metered;
use crate::cpu::task;
use crate::engine::LARGE_STACK_BYTES;
use crate::error::StartError;
use crate::exit::Exit;
use crate::host::open_files::FILE_HANDLES_MAX;
use crate::host::process::Stacks;
use crate::host::sockets::SOCKET_HANDLES_MAX;
use crate::http::resident::Worker;
use crate::image::{Command, Image, Linked, stacks};
use crate::pool::SlotPermit;
use crate::process::Process;
use crate::runtime::Host;
use crate::state::{Guest, Limited, ModuleGuest};
use crate::trap::Failure;
use euston_interfaces::{Provider, uses};
use std::future::poll_fn;
use std::sync::Arc;
use tokio::sync::watch;
use wasmtime::component::Accessor;
use wasmtime::{InstancePre, Store};
use wasmtime_wasi::p3::bindings::CommandPre;

/// Tells a garbage collector how much memory its guest may use.
const MEMORY_LIMIT_VARIABLE: &str = "EUSTON_MEMORY_LIMIT";
/// Lets the workers of a container report different process IDs.
const WORKER_INDEX_VARIABLE: &str = "EUSTON_WORKER_INDEX";

/// Pool slots, held while the command runs.
pub(crate) type Permits = [SlotPermit; 2];

/// Reserves pool slots for a command. Fails if its namespace has its share; the caller retries later.
pub(crate) fn permits(host: &Host, cpu: &CpuAccount, image: &Image) -> Result<Permits, StartError> {
    let permits = host
        .pool
        .try_take_for_command(&cpu.namespace.tenant, image.slots());
    permits.ok_or(StartError::Full {
        limit: host.plan_command_slots(),
    })
}

/// Starts the command. Its exit is reported through [`Shared::exited`].
pub(crate) fn spawn(shared: &Arc<Shared>, process: Arc<Process>, permits: Permits) {
    let token = match &shared.resident {
        Some(resident) => resident.sandboxes.token(),
        None => shared.guests.token(),
    };
    let task = {
        let shared = Arc::clone(shared);
        async move {
            let _told = PanicGuard(Arc::clone(&shared));
            let guest = Metered::new(run(Arc::clone(&shared)), Arc::clone(&shared.cpu));
            // Dropping the guest unwinds its stack and frees its sandbox.
            let exit = shared.unless_killed(guest.command(process)).await;
            drop(permits);
            drop(token);
            if let Some(exit) = &exit
                && !exit.message.is_empty()
            {
                shared.note(&exit.message);
            }
            shared.exited(exit);
        }
    };
    // `exited` reports its exit.
    drop(task::spawn(Arc::clone(&shared.cpu), task));
}

/// Writes a line to the log of a server that starts with baseline code, once a restart would make it faster. A running sandbox
/// cannot change its code. Other commands get no line, because a script may read their output.
pub(crate) fn announce_optimized_code(
    shared: &Arc<Shared>,
    mut exit: watch::Receiver<Option<Exit>>,
) {
    let Some(process) = (shared.process.clone()).filter(|_| !shared.image.is_optimized()) else {
        return;
    };
    let owned = Arc::clone(shared);
    shared.host.spawn(async move {
        tokio::select! {
            biased;
            _ = exit.wait_for(Option::is_some) => {}
            _ = futures::future::join(process.listened(&[]), owned.image.switched()) => owned.note(
                "euston: optimised code is ready, but this process keeps its slower baseline code until it restarts, \
                 as with `kubectl rollout restart deployment/NAME`",
            ),
        }
    });
}

/// Reports the exit of a command whose task panics, which is a bug in the host. The command would
/// otherwise appear to run forever.
struct PanicGuard(Arc<Shared>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let message = "the host failed on this command; see the node's log";
            self.0.exited(Some(Exit::trapped(message.to_owned())));
        }
    }
}

async fn run(shared: Arc<Shared>) -> Exit {
    match shared.linked() {
        Linked::Component {
            command: Some(pre), ..
        } => {
            let mut store = match shared.template.component_store(pre.engine()).await {
                Ok(store) => store,
                Err(error) => return Exit::unprepared(&error),
            };
            let reserve = || {
                store
                    .data()
                    .limits
                    .accounts()
                    .reserve_overhead(LARGE_STACK_BYTES as u64)
            };
            let _stack = match shared.image.has_large_stack.then(reserve).transpose() {
                Ok(reserved) => reserved,
                Err(error) => return Exit::out_of_memory(error.to_string()),
            };
            configure(&mut store, &shared);
            match call_component(pre, &mut store).await {
                Ok(Ok(())) => Exit::code(0),
                Ok(Err(())) => Exit::code(1),
                Err(error) => failed(&mut store, &error),
            }
        }
        Linked::Component { command: None, .. } => {
            // Unreachable, because `start` checks the entry. Fail instead of panicking.
            Exit::trapped("the image is not a command".to_owned())
        }
        Linked::Module(pre) => {
            let mut store = match shared.template.module_store(pre.module().engine()).await {
                Ok(store) => store,
                Err(error) => return Exit::unprepared(&error),
            };
            match call_module(pre, &mut store).await {
                Ok(()) => Exit::code(0),
                Err(error) => failed(&mut store, &error),
            }
        }
    }
}

/// Gives a component's sandbox what only commands have.
fn configure(store: &mut Store<Guest>, shared: &Arc<Shared>) {
    let info = shared.image.info();
    if uses(&info.imports, Provider::Sockets) {
        store.set_max_component_handles(store.max_component_handles() + SOCKET_HANDLES_MAX);
    }
    if info
        .imports
        .iter()
        .any(|name| name.starts_with("euston:files/"))
    {
        store.set_max_component_handles(store.max_component_handles() + FILE_HANDLES_MAX);
    }
    if stacks::is_imported(info) {
        Stacks::install(store, shared.host.stacks(), shared.cpu.tenant.clone());
    }
    let guest = store.data_mut();
    guest.process.clone_from(&shared.process);
    let mut share = u64::MAX;
    if let Some(resident) = shared.resident.clone() {
        share = shared.memory.limit() / resident.spec.workers.get() as u64;
        if let Some(index) = resident.take_index() {
            Arc::make_mut(&mut guest.program).set_default(WORKER_INDEX_VARIABLE, index.to_string());
        }
        let notifier = guest.readiness.get_or_insert_default().notifier.clone();
        guest.worker = Some(Box::new(Worker::new(
            Arc::clone(shared),
            resident,
            notifier,
        )));
    }
    if info.is_resident() {
        guest.hooks().make_resident();
    }
    if info.imports_process() {
        let bytes = guest.limits.available_bytes().min(share);
        Arc::make_mut(&mut guest.program).set_default(MEMORY_LIMIT_VARIABLE, bytes.to_string());
    }
}

/// Instantiates a component and runs it. The inner result is that of its `main`.
pub(crate) async fn call_component(
    command: &Command,
    store: &mut Store<Guest>,
) -> wasmtime::Result<Result<(), ()>> {
    match command {
        Command::P2(pre) => {
            let command = pre.instantiate_async(&mut *store).await?;
            command.wasi_cli_run().call_run(store).await
        }
        Command::P3(pre) => run_async(pre, store).await,
    }
}

/// Instantiates a core module and runs it.
pub(crate) async fn call_module(
    pre: &InstancePre<ModuleGuest>,
    store: &mut Store<ModuleGuest>,
) -> wasmtime::Result<()> {
    let instance = pre.instantiate_async(&mut *store).await?;
    let start = instance.get_typed_func::<(), ()>(&mut *store, "_start")?;
    start.call_async(store, ()).await
}

/// Runs a WASI 0.3 command until it has returned and its background tasks, which may still be
/// printing, have finished.
async fn run_async(
    pre: &CommandPre<Guest>,
    store: &mut Store<Guest>,
) -> wasmtime::Result<Result<(), ()>> {
    let command = pre.instantiate_async(&mut *store).await?;
    let command = &command;
    store
        .run_concurrent(async |accessor: &Accessor<Guest>| {
            let result = command.wasi_cli_run().call_run(accessor).await;
            if matches!(result, Ok(Ok(()))) {
                poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).await;
            }
            result
        })
        .await?
}

fn failed<T: Limited>(store: &mut Store<T>, error: &wasmtime::Error) -> Exit {
    Failure::of(error, store.data_mut().limits()).into_exit()
}
