//! Who compiles, and when it is whose turn.
//!
//! What takes a moment is done on threads of this process, some for each image, which are gone when it is done. wasmtime would share
//! one set between all images: there a small one waits until a large one is done, and the work is done beside that of guests who answer
//! requests, as if it were as urgent.
//!
//! What may take longer is done by another process ([`Compiler`]), since wasmtime can neither be told how much it may take, nor to stop.

use crate::error::{ImageError, wasmtime_chain};
use crate::image::compiler::Compiler;
use crate::image::cost::CompileCost;
use euston_platform::process::set_thread_niceness;
use std::io::{Cursor, Read};
use tokio::sync::{Semaphore, SemaphorePermit};
use wasmtime::Engine;

/// Images that are compiled at the same time. What takes a moment never waits for anything else.
const LITTLE_ONES: usize = 4;
/// Of the others, and how many of them may take minutes and gigabytes.
const OTHERS: usize = 4;
const LARGE_ONES: usize = 2;
/// Images from this size on take long. Smaller ones are done in some seconds of CPU time at most.
const LONG_BYTES: usize = 4 << 20;
/// How nice those are who compile what takes long, or might. At 5, everybody else counts three times as much where the machine is full; at
/// 10 it would be nine times, and an interpreter's image would take half an hour on a machine that is busy with other things.
pub(crate) const NICENESS: i32 = 5;

/// Who waits for the code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Somebody does.
    Now,
    /// Nobody yet.
    Later,
}

/// What is to be compiled.
pub(crate) struct Job<'a> {
    pub(crate) wasm: &'a [u8],
    pub(crate) component: bool,
    pub(crate) effort: CompileCost,
    pub(crate) need: Need,
    /// Set if the code is for another machine. The engine must have been made for it.
    pub(crate) cpu_features: Option<&'a str>,
}

/// Where images wait until they may be compiled.
pub(crate) struct Queues {
    little: Semaphore,
    others: Semaphore,
    large: Semaphore,
}

/// Leave to compile, until it is dropped.
pub(crate) struct Turn<'a> {
    _large: Option<SemaphorePermit<'a>>,
    _one: Option<SemaphorePermit<'a>>,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            little: Semaphore::new(LITTLE_ONES),
            others: Semaphore::new(OTHERS),
            large: Semaphore::new(LARGE_ONES),
        }
    }
}

impl Queues {
    /// Waits for a turn.
    pub(crate) async fn turn(&self, effort: CompileCost) -> Turn<'_> {
        // Never closed, so that there is always a permit.
        let large = match effort {
            CompileCost::Much => self.large.acquire().await.ok(),
            _ => None,
        };
        let queue = match effort {
            CompileCost::Little => &self.little,
            _ => &self.others,
        };
        Turn {
            _large: large,
            _one: queue.acquire().await.ok(),
        }
    }
}

/// Compiles, and returns the code when it is there. Takes long: call it on a thread that may block.
///
/// # Errors
/// [`ImageError::Io`] if it may work the next time; others are about the image.
pub(crate) fn compile(
    engine: &Engine,
    compiler: Option<&Compiler>,
    job: &Job<'_>,
) -> Result<Box<dyn Read>, ImageError> {
    if job.effort == CompileCost::TooMuch {
        return Err(ImageError::Compile {
            reason: "one of its functions would take too much memory: it has too many variables for its loops and branches"
                .to_owned(),
        });
    }
    if let Some(compiler) = compiler
        && job.effort != CompileCost::Little
    {
        return Ok(Box::new(compiler.compile(
            job.wasm,
            job.component,
            job.cpu_features,
        )?));
    }
    let compiled = apart(job, || precompile(engine, job.wasm, job.component));
    let code = compiled.map_err(|reason| ImageError::Compile { reason })?;
    Ok(Box::new(Cursor::new(code)))
}

/// What both processes do.
///
/// # Errors
/// The compiler's words.
pub(crate) fn precompile(engine: &Engine, wasm: &[u8], component: bool) -> Result<Vec<u8>, String> {
    let compiled = match component {
        true => engine.precompile_component(wasm),
        false => engine.precompile_module(wasm),
    };
    compiled.map_err(|error| wasmtime_chain(&error))
}

/// Does the work on threads of its own, and waits for it.
fn apart<T: Send>(job: &Job<'_>, work: impl FnOnce() -> T + Send) -> T {
    let gives_way = job.wasm.len() >= LONG_BYTES || job.need == Need::Later;
    let threads = rayon::ThreadPoolBuilder::new()
        .thread_name(|_| "wasm-compile".to_owned())
        .start_handler(move |_| {
            if gives_way {
                set_thread_niceness(NICENESS);
            }
        });
    match threads.build() {
        Ok(threads) => threads.install(work),
        // The machine has no more threads: on those that there are.
        Err(_) => work(),
    }
}
