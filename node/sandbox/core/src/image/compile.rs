//! Queues compilations and chooses where they run.
//!
//! Images are compiled by another process ([`Compiler`]), because wasmtime's compiler can be neither limited nor cancelled, and
//! an image may exploit it.
//!
//! Without one, and by default if they are cheap, they are compiled in this process, each on a temporary thread pool. wasmtime
//! would share one pool between all images, where a small image waits behind a large one and compilation has the same priority
//! as requests.

use crate::error::{ImageError, wasmtime_chain};
use crate::image::compiler::Compiler;
use crate::image::cost::CompileCost;
use euston_platform::process::set_thread_niceness;
use euston_shares::{Permit, Pool, Tenant};
use std::io::{Cursor, Read};
use wasmtime::Engine;

/// Cheap images that are compiled concurrently. They never wait behind expensive ones.
const LITTLE_ONES: usize = 4;
/// Other images that are compiled concurrently. The next limit is for those among them that may
/// take minutes and gigabytes.
const OTHERS: usize = 4;
const LARGE_ONES: usize = 2;
/// Images from this size on take long. Smaller ones are done in some seconds of CPU time at most.
const LONG_BYTES: usize = 4 << 20;
/// The nice value of long compilations. At 5, other threads get three times the weight on a
/// saturated machine. At 10 they would get nine times, and an interpreter's image would take half
/// an hour on a busy machine.
pub(crate) const NICENESS: i32 = 5;
/// That of [`Need::Last`]. Several compilers at the usual value take more than half of the CPUs from the request threads.
pub(crate) const LAST_NICENESS: i32 = 15;

/// How urgently the code is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// A caller is waiting for it.
    Now,
    /// It is compiled ahead of use.
    Later,
    /// It is one of several short compilations of a namespace, and other namespaces' requests go first.
    Last,
}

/// Which of wasmtime's compilers is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    Optimized,
    Baseline,
}

/// What is to be compiled.
pub(crate) struct Job<'a> {
    pub(crate) wasm: &'a [u8],
    pub(crate) component: bool,
    pub(crate) effort: CompileCost,
    pub(crate) need: Need,
    /// The engine must have been made for it.
    pub(crate) tier: Tier,
    /// Set if the code is for another machine. The engine must have been made for it.
    pub(crate) cpu_features: Option<&'a str>,
}

/// Where images wait until they may be compiled.
pub(crate) struct Queues {
    little: Pool,
    others: Pool,
    large: Pool,
}

/// Permission to compile; released on drop.
pub(crate) struct Turn {
    _large: Option<Permit>,
    _one: Permit,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            little: Pool::new(LITTLE_ONES),
            others: Pool::new(OTHERS),
            large: Pool::new(LARGE_ONES),
        }
    }
}

impl Queues {
    /// The need of a binary that has its turn, while several namespaces run guests.
    pub(crate) fn need_in_contention(
        &self,
        tenant: &Tenant,
        wasm_bytes: usize,
        need: Need,
    ) -> Need {
        let turns = self.little.held(tenant).0 + self.others.held(tenant).0;
        match turns > 1 && wasm_bytes < LONG_BYTES {
            true => Need::Last,
            false => need,
        }
    }

    /// Waits for a turn.
    pub(crate) async fn turn(&self, tenant: &Tenant, effort: CompileCost) -> Turn {
        let large = match effort {
            CompileCost::Much => Some(self.large.acquire(tenant, 1).await),
            _ => None,
        };
        let queue = match effort {
            CompileCost::Little => &self.little,
            _ => &self.others,
        };
        Turn {
            _large: large,
            _one: queue.acquire(tenant, 1).await,
        }
    }
}

/// Compiles a binary and returns its code. Blocks.
///
/// # Errors
/// [`ImageError::Io`] if a retry may succeed; other errors are caused by the image.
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
    if let Some(compiler) = compiler {
        return Ok(Box::new(compiler.compile(job)?));
    }
    let compiled = apart(job, || precompile(engine, job.wasm, job.component));
    let code = compiled.map_err(|reason| ImageError::Compile { reason })?;
    Ok(Box::new(Cursor::new(code)))
}

/// Compiles in the current process, which may be the parent or the child.
///
/// # Errors
/// The compiler's error message.
pub(crate) fn precompile(engine: &Engine, wasm: &[u8], component: bool) -> Result<Vec<u8>, String> {
    let compiled = match component {
        true => engine.precompile_component(wasm),
        false => engine.precompile_module(wasm),
    };
    compiled.map_err(|error| wasmtime_chain(&error))
}

/// Does the work on threads of its own, and waits for it.
fn apart<T: Send>(job: &Job<'_>, work: impl FnOnce() -> T + Send) -> T {
    let gives_way = job.wasm.len() >= LONG_BYTES || job.need != Need::Now;
    let threads = rayon::ThreadPoolBuilder::new()
        .thread_name(|_| "wasm-compile".to_owned())
        .start_handler(move |_| {
            if gives_way {
                set_thread_niceness(NICENESS);
            }
        });
    match threads.build() {
        Ok(threads) => threads.install(work),
        // No new threads can be started, so use the existing ones.
        Err(_) => work(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_namespace_leaves_a_turn_for_another() {
        for cost in [CompileCost::Little, CompileCost::Some, CompileCost::Much] {
            let queues = Queues::default();
            let turn = |name| queues.turn(&Tenant::namespace(name), cost).now_or_never();
            let _held: Vec<_> = std::iter::from_fn(|| turn("greedy")).collect();
            assert!(turn("quiet").is_some());
        }
    }

    #[test]
    fn further_short_compilations_of_a_namespace_come_last() {
        let queues = Queues::default();
        let tenants = [("greedy", "a"), ("greedy", "b"), ("quiet", "a")]
            .map(|(namespace, name)| Tenant::application(namespace, name));
        let _turns = tenants.each_ref().map(|one| {
            queues
                .turn(one, CompileCost::Little)
                .now_or_never()
                .unwrap()
        });
        let needs = [(1, 0), (1, LONG_BYTES), (2, 0)]
            .map(|(index, bytes)| queues.need_in_contention(&tenants[index], bytes, Need::Now));
        assert_eq!(needs, [Need::Last, Need::Now, Need::Now]);
    }
}
