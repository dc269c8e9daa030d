//! Compiles in a child process, with resource limits and without access to files or the network.
//!
//! wasmtime's compiler can be neither limited nor cancelled, and it is easy to write code that
//! keeps it busy for hours. So the same executable is started again for each image. The
//! parent sends the binary and reads the code through one socket, which is the child's only access
//! to it. [`child`] is the other side.

mod child;

pub use child::compile_for_parent;

use crate::error::ImageError;
use crate::image::compile::{Job, LAST_NICENESS, Need, Tier};
use crate::plan::Machine;
use euston_platform::confinement::{self, Support};
use euston_platform::resources::Memory;
use rustix::process::{Pid, Signal, setpriority_process};
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Once;
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// The wall-clock limit as a multiple of the CPU limit, because the child has a low priority and
/// the machine may be busy.
const PATIENCE: u32 = 20;
/// The exit code of a Rust program that panicked.
const PANICKED: i32 = 101;

/// The program that compiles images, and its resource limits.
///
/// With two cores, the interpreters of JavaScript (12 MiB) and Python (18 MiB) take some 20 s of CPU time and 630 MiB, a tenth and a fourth
/// of their bounds. More cores take more memory.
#[derive(Debug, Clone)]
pub struct Compiler {
    /// It has to call [`compile_for_parent`] when it is started with [`args`](Self::args).
    pub program: PathBuf,
    /// Its arguments.
    pub args: Vec<OsString>,
    /// Its whole environment; it inherits none. Configure an allocator not to reserve much address
    /// space in advance, because that counts against the memory limit.
    pub env: Vec<(OsString, OsString)>,
    /// CPU time that an image of less than 1 MiB may take, in whole seconds. Larger ones may take as much again for each 2 MiB.
    pub cpu_time: Duration,
    /// Memory that an image of less than 1 MiB may take. Larger ones may take as much again for each 8 MiB, up to three fourths of the
    /// machine's.
    pub memory_bytes: u64,
}

impl Compiler {
    /// The running program, started again with these arguments.
    pub fn this_program<A: Into<OsString>>(args: impl IntoIterator<Item = A>) -> Self {
        Self {
            program: euston_platform::process::executable(),
            args: args.into_iter().map(Into::into).collect(),
            env: Vec::new(),
            cpu_time: Duration::from_secs(30),
            memory_bytes: 1 << 30,
        }
    }

    fn bounds(&self, wasm_bytes: usize, machine_bytes: u64) -> Bounds {
        let mib = wasm_bytes as u64 / MIB;
        Bounds {
            cpu_seconds: self.cpu_time.as_secs().max(1) * (2 + mib) / 2,
            memory_bytes: (self.memory_bytes / 8 * (8 + mib)).min(machine_bytes / 4 * 3),
        }
    }

    /// Compiles a binary and returns its code.
    ///
    /// # Errors
    /// [`ImageError::Io`] if a retry may succeed; other errors are caused by the image.
    pub(crate) fn compile(&self, job: &Job<'_>) -> Result<CompilerOutput, ImageError> {
        report_confinement();
        let mut bounds = self.bounds(job.wasm.len(), Machine::detect().memory_bytes);
        if job.cpu_features.is_some() {
            // The other machine can compile by itself, and this one has a store.
            bounds.memory_bytes = bounds.memory_bytes.min(Memory::read().spare());
        }
        let (socket, theirs) = UnixStream::pair().map_err(cannot_start)?;
        // One expression, because the `Command` keeps the child's end of the socket open until it
        // is dropped.
        let process = Command::new(&self.program)
            .arg0(std::env::args_os().next().unwrap_or_default())
            .args(&self.args)
            // This process's environment may contain a token.
            .env_clear()
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .current_dir("/")
            // Ctrl-C is for the parent, which decides what becomes of the child.
            .process_group(0)
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(cannot_start)?;
        if job.need == Need::Last {
            // The child starts its threads after it has the request, so they inherit this. A failure only keeps the usual priority.
            let _ = setpriority_process(Some(Pid::from_child(&process)), LAST_NICENESS);
        }
        let mut answer = CompilerOutput {
            process,
            socket,
            left: 0,
        };
        match answer.begin(job, bounds) {
            Ok(Ok(())) => Ok(answer),
            Ok(Err(reason)) => Err(ImageError::Compile { reason }),
            Err(error) => {
                let (status, said) = answer.end();
                Err(bounds.explain(&error, status, &said))
            }
        }
    }
}

/// The resource limits for one image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Bounds {
    cpu_seconds: u64,
    memory_bytes: u64,
}

impl Bounds {
    /// Explains to the image's author why the child returned no code.
    fn explain(&self, error: &io::Error, status: Option<ExitStatus>, said: &str) -> ImageError {
        let too_much = |what: String| ImageError::Compile {
            reason: format!(
                "compilation needs more than {what}, the limit for an image of its size on this machine. Functions with very \
                 many loops, branches and variables are expensive to compile: build it with smaller functions, or optimised for \
                 size"
            ),
        };
        if matches!(
            error.kind(),
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
        ) {
            return ImageError::Io {
                reason: "the compiler process timed out because this machine is busy; retrying"
                    .to_owned(),
            };
        }
        let signal = status.and_then(|status| status.signal());
        let code = status.and_then(|status| status.code());
        let from_outside = [Signal::KILL, Signal::TERM].map(|signal| Some(signal.as_raw()));
        let said = said.trim();
        if signal == Some(Signal::XCPU.as_raw()) {
            too_much(format!("{} s of CPU time", self.cpu_seconds))
        } else if said.contains("memory allocation of") {
            too_much(format!("{} MiB of memory", self.memory_bytes / MIB))
        } else if from_outside.contains(&signal) {
            ImageError::Io {
                reason: "the compiler process was killed, possibly because this machine is out of memory; retrying"
                    .to_owned(),
            }
        } else if signal.is_some() || code == Some(PANICKED) {
            ImageError::Compile {
                reason: format!("the compiler crashed: {said}"),
            }
        } else {
            ImageError::Io {
                reason: format!("the compiler process failed: {error}; its output was {said:?}"),
            }
        }
    }
}

/// Warns once if the kernel cannot confine the compiler process fully.
fn report_confinement() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        if let Some(Support { landlock, seccomp }) = confinement::support()
            && !(landlock && seccomp)
        {
            tracing::warn!(
                landlock,
                seccomp,
                "this system confines the compiler process only partly"
            );
        }
    });
}

fn cannot_start(error: io::Error) -> ImageError {
    ImageError::Io {
        reason: format!("cannot start the compiler process: {error}"),
    }
}

/// What the child is told before it gets the binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Request {
    component: bool,
    tier: Tier,
    bounds: Bounds,
    wasm_bytes: u64,
    /// The length of the CPU features, which follow the request. `None` compiles for this machine.
    features_bytes: Option<u64>,
}

impl Request {
    fn write(&self, to: &mut impl Write) -> io::Result<()> {
        write_numbers(
            to,
            [
                u64::from(self.component),
                u64::from(self.tier == Tier::Baseline),
                self.bounds.cpu_seconds,
                self.bounds.memory_bytes,
                self.wasm_bytes,
                self.features_bytes.map_or(0, |bytes| bytes + 1),
            ],
        )
    }

    fn read(from: &mut impl Read) -> io::Result<Self> {
        let [
            component,
            tier,
            cpu_seconds,
            memory_bytes,
            wasm_bytes,
            features,
        ] = read_numbers(from)?;
        Ok(Self {
            component: component != 0,
            tier: match tier {
                0 => Tier::Optimized,
                _ => Tier::Baseline,
            },
            bounds: Bounds {
                cpu_seconds,
                memory_bytes,
            },
            wasm_bytes,
            features_bytes: features.checked_sub(1),
        })
    }

    fn read_cpu_features(&self, from: &mut impl Read) -> io::Result<Option<String>> {
        let read = |bytes| io::read_to_string(from.take(bytes));
        self.features_bytes.map(read).transpose()
    }
}

fn write_numbers<const N: usize>(to: &mut impl Write, numbers: [u64; N]) -> io::Result<()> {
    to.write_all(numbers.map(u64::to_le_bytes).as_flattened())
}

fn read_numbers<const N: usize>(from: &mut impl Read) -> io::Result<[u64; N]> {
    let mut bytes = [[0; 8]; N];
    from.read_exact(bytes.as_flattened_mut())?;
    Ok(bytes.map(u64::from_le_bytes))
}

/// The code of an image, as it comes from the child, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct CompilerOutput {
    process: Child,
    socket: UnixStream,
    /// Bytes that are still to come.
    left: u64,
}

impl CompilerOutput {
    /// Sends the binary, and waits for the start of the code or for an error message.
    fn begin(&mut self, job: &Job<'_>, bounds: Bounds) -> io::Result<Result<(), String>> {
        let (wasm, cpu_features) = (job.wasm, job.cpu_features);
        let patience = Duration::from_secs(bounds.cpu_seconds) * PATIENCE;
        self.socket.set_read_timeout(Some(patience))?;
        self.socket.set_write_timeout(Some(patience))?;
        let request = Request {
            component: job.component,
            tier: job.tier,
            bounds,
            wasm_bytes: wasm.len() as u64,
            features_bytes: cpu_features.map(|text| text.len() as u64),
        };
        request.write(&mut self.socket)?;
        self.socket
            .write_all(cpu_features.unwrap_or_default().as_bytes())?;
        self.socket.write_all(wasm)?;
        let [compiled, bytes] = read_numbers(&mut self.socket)?;
        self.left = bytes;
        if compiled != 0 {
            return Ok(Ok(()));
        }
        let mut reason = String::new();
        self.read_to_string(&mut reason)?;
        Ok(Err(reason))
    }

    /// Kills the process. Returns its status if it had exited by itself, and its standard error.
    fn end(&mut self) -> (Option<ExitStatus>, String) {
        // Has no effect if it has exited.
        let _ = self.process.kill();
        let status = self.process.wait().ok();
        let mut said = Vec::new();
        if let Some(mut stderr) = self.process.stderr.take() {
            let _ = stderr.read_to_end(&mut said);
        }
        (status, String::from_utf8_lossy(&said).into_owned())
    }
}

impl Read for CompilerOutput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = usize::try_from(self.left).map_or(buffer.len(), |left| left.min(buffer.len()));
        if most == 0 {
            return Ok(0);
        }
        let read = self.socket.read(&mut buffer[..most])?;
        if read == 0 {
            // Truncated code is unusable.
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.left -= read as u64;
        Ok(read)
    }
}

impl Drop for CompilerOutput {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_grow_with_the_image_and_end_with_the_machine() {
        let compiler = Compiler::this_program([""]);
        for (wasm_mib, machine_gib, cpu_seconds, memory_mib) in [
            (0, 24, 30, 1_024),
            (12, 24, 210, 2_560),
            (40, 24, 630, 6_144),
            (40, 4, 630, 3_072),
            (512, 24, 7_710, 18_432),
        ] {
            let bounds = compiler.bounds(wasm_mib << 20, machine_gib << 30);
            let expect = Bounds {
                cpu_seconds,
                memory_bytes: memory_mib << 20,
            };
            assert_eq!(bounds, expect, "{wasm_mib} MiB of {machine_gib} GiB");
        }
    }
}
