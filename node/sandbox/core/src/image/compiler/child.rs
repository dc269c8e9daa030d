//! The child process, which drops its privileges and compiles one image.

use super::{Bounds, Request, write_numbers};
use crate::engine;
use crate::image::compile::{NICENESS, Tier, precompile};
use euston_platform::{confinement, descriptors, process};
use rustix::process::{
    Resource, Rlimit, getpriority_process, getrlimit, setpriority_process, setrlimit,
};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

/// Compiles one image for the process that started this one as its [`Compiler`](super::Compiler). A program must do so before
/// anything else: before it has threads, and before it opens files.
pub fn compile_for_parent() -> ExitCode {
    match answer() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The parent reads it.
            eprintln!("cannot compile for the parent process: {error}");
            ExitCode::FAILURE
        }
    }
}

#[allow(unsafe_code)] // see SAFETY
fn answer() -> io::Result<()> {
    process::exit_with_parent()?;
    // SAFETY: the process has not opened any file yet.
    unsafe { descriptors::close_inherited(&[])? };
    let mut parent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let request = Request::read(&mut parent)?;
    limit_resources(request.bounds)?;
    let cpu_features = request.read_cpu_features(&mut parent)?;
    let config = match request.tier {
        Tier::Optimized => {
            // Compilation can proceed at normal priority if this fails.
            let _ = setpriority_process(None, NICENESS.max(getpriority_process(None).unwrap_or(0)));
            engine::optimized_code(cpu_features.as_deref())
        }
        Tier::Baseline => Ok(engine::baseline_code()),
    };
    let engine = config.and_then(|config| engine::for_binary(config, request.wasm_bytes));
    // Before the first untrusted byte.
    confine()?;
    let mut wasm = Vec::with_capacity(request.wasm_bytes.try_into().unwrap_or(0));
    let read = (&mut parent)
        .take(request.wasm_bytes)
        .read_to_end(&mut wasm)?;
    if read as u64 != request.wasm_bytes {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let compiled = engine.and_then(|engine| precompile(&engine, &wasm, request.component));
    let (is_code, bytes) = match compiled {
        Ok(code) => (1, code),
        Err(reason) => (0, reason.into_bytes()),
    };
    write_numbers(&mut parent, [is_code, bytes.len() as u64])?;
    parent.write_all(&bytes)
}

/// Gives up files, the network and other processes, as far as the kernel supports it, and then starts the compiler's
/// threads, which inherit that.
fn confine() -> io::Result<()> {
    // Reads the cgroup's files.
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    confinement::deny_files();
    // The portable part: no new file or socket can be opened.
    let none = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    setrlimit(Resource::Nofile, none)?;
    confinement::deny_system_calls();
    let pool = rayon::ThreadPoolBuilder::new().num_threads(threads);
    pool.build_global().map_err(io::Error::other)
}

/// Sets the limits of this process.
fn limit_resources(bounds: Bounds) -> io::Result<()> {
    process::set_name(c"euston-compile");
    process::maximize_oom_score();
    limit(Resource::Cpu, bounds.cpu_seconds)?;
    if process::HAS_MEMORY_LIMIT {
        // Counts writable memory, not address space that is only reserved.
        limit(Resource::Data, bounds.memory_bytes)?;
    }
    // It writes no files.
    limit(Resource::Fsize, 0)?;
    limit(Resource::Core, 0)
}

/// Sets a limit, unless there is a lower one.
fn limit(resource: Resource, to: u64) -> io::Result<()> {
    let highest = getrlimit(resource).maximum.unwrap_or(u64::MAX);
    let new = Rlimit {
        current: Some(to.min(highest)),
        // The hard limit is one higher, so that a process gets SIGXCPU at its CPU limit and is
        // killed a second later.
        maximum: Some(to.saturating_add(1).min(highest)),
    };
    setrlimit(resource, new).map_err(io::Error::from)
}
