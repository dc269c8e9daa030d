//! Records what each thread of a process works on, in memory that its parent can read after a crash.
//!
//! The parent [creates](create) a file, the child [attaches](attach) it, and threads [enter] a tag around their work.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Further threads share slots.
const THREADS_MAX: usize = 1023;
const SLOT_BYTES: usize = size_of::<Slot>();
const BYTES: usize = (1 + THREADS_MAX) * SLOT_BYTES;
/// The signals with which a process crashes.
const FAULTS: [i32; 5] = [
    libc::SIGSEGV,
    libc::SIGBUS,
    libc::SIGILL,
    libc::SIGFPE,
    libc::SIGABRT,
];

/// A tag, or zero, in a cache line of its own.
#[repr(align(64))]
struct Slot(AtomicU64);

/// The first slot is for the tag of the thread that faulted.
static SLOTS: OnceLock<&'static [Slot]> = OnceLock::new();
/// The handlers that [`on_fault`] has replaced, in the order of [`FAULTS`].
static REPLACED: OnceLock<[libc::sigaction; FAULTS.len()]> = OnceLock::new();

thread_local! {
    static SLOT: Cell<Option<&'static Slot>> = const { Cell::new(None) };
}

/// Creates the file for one child process. It has no name.
///
/// # Errors
/// The system's.
pub fn create() -> io::Result<File> {
    #[cfg(target_os = "linux")]
    let file = File::from(rustix::fs::memfd_create(
        "euston-activity",
        rustix::fs::MemfdFlags::CLOEXEC,
    )?);
    #[cfg(not(target_os = "linux"))]
    let file = {
        let path = std::env::temp_dir().join(format!("euston-activity-{}", std::process::id()));
        let file = File::create_new(&path)?;
        std::fs::remove_file(path)?;
        file
    };
    file.set_len(BYTES as u64)?;
    Ok(file)
}

/// The distinct tags of a process that has ended: that of the thread that faulted if it had one, otherwise those of all threads.
pub fn read(file: &File) -> Vec<u64> {
    let mut bytes = vec![0; BYTES];
    if file.read_exact_at(&mut bytes, 0).is_err() {
        return Vec::new();
    }
    let tag = |slot: &[u8]| slot.first_chunk().map_or(0, |tag| u64::from_ne_bytes(*tag));
    let mut tags: Vec<u64> = bytes.chunks(SLOT_BYTES).map(tag).collect();
    if tags[0] != 0 {
        tags.truncate(1);
    }
    tags.retain(|tag| *tag != 0);
    tags.sort_unstable();
    tags.dedup();
    tags
}

/// Records this process's tags in a file from [`create`]. Call it once, before a library such as wasmtime installs
/// handlers for faults, which pass on those that they do not handle.
///
/// # Errors
/// The system's.
#[allow(unsafe_code)] // see SAFETY
pub fn attach(file: &File) -> io::Result<()> {
    if file.metadata()?.len() < BYTES as u64 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let (access, null) = (libc::PROT_READ | libc::PROT_WRITE, std::ptr::null_mut());
    // SAFETY: a new mapping, at an address that the kernel chooses.
    let address = unsafe { libc::mmap(null, BYTES, access, libc::MAP_SHARED, file.as_raw_fd(), 0) };
    if address == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the mapping is aligned to a page, has this length and is never removed. Any bytes are a valid `Slot`.
    let slots = unsafe { std::slice::from_raw_parts(address.cast::<Slot>(), 1 + THREADS_MAX) };
    SLOTS.get_or_init(|| slots);
    REPLACED.get_or_init(|| {
        // SAFETY: zeros are a valid `sigaction`, and `on_fault` has the signature that SA_SIGINFO requires.
        FAULTS.map(|signal| unsafe {
            let (mut action, mut replaced): (libc::sigaction, libc::sigaction) = std::mem::zeroed();
            action.sa_sigaction = on_fault as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            libc::sigaction(signal, &action, &mut replaced);
            replaced
        })
    });
    Ok(())
}

/// Records the thread's tag, and lets the signal end the process.
#[allow(unsafe_code)] // see SAFETY
extern "C" fn on_fault(signal: i32, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    if let (Some(slots), Some(own)) = (SLOTS.get(), SLOT.get()) {
        let tag = own.0.load(Ordering::Relaxed);
        slots[0].0.store(tag, Ordering::Relaxed);
    }
    let index = FAULTS.iter().position(|fault| *fault == signal);
    let replaced = REPLACED.get().zip(index).map(|(all, index)| &all[index]);
    // SAFETY: the kernel passes a valid `info`, and these functions may be called in a signal handler.
    unsafe {
        match replaced.filter(|_| signal == libc::SIGSEGV && (*info).si_code > 0) {
            // The instruction faults again, and the standard library's handler reports a stack overflow.
            Some(replaced) => libc::sigaction(signal, replaced, std::ptr::null_mut()),
            None => {
                libc::signal(signal, libc::SIG_DFL);
                libc::raise(signal)
            }
        };
    }
}

/// Keeps a tag recorded for the current thread.
pub struct Entered(Option<&'static Slot>);

/// Records `tag` for this thread until the result is dropped. Does nothing before [`attach`].
#[inline]
pub fn enter(tag: u64) -> Entered {
    let slot = SLOT.get().or_else(assign_slot);
    if let Some(slot) = slot {
        slot.0.store(tag, Ordering::Relaxed);
    }
    Entered(slot)
}

fn assign_slot() -> Option<&'static Slot> {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    let slots = SLOTS.get()?;
    SLOT.set(slots.get(1 + THREADS.fetch_add(1, Ordering::Relaxed) % THREADS_MAX));
    SLOT.get()
}

impl Drop for Entered {
    #[inline]
    fn drop(&mut self) {
        if let Some(slot) = self.0 {
            slot.0.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, Stdio};

    /// Runs itself as a child, in which one thread has left tag 1, one is in tag 2, and the last is in tag 3 when the process ends.
    #[test]
    fn a_crash_names_the_faulting_thread_and_a_kill_all_threads() {
        const SIGNAL: &str = "EUSTON_TEST_SIGNAL";
        if let Ok(signal) = std::env::var(SIGNAL) {
            attach(&io::stdin().as_fd().try_clone_to_owned().unwrap().into()).unwrap();
            std::thread::spawn(|| drop(enter(1))).join().unwrap();
            let stays = std::thread::spawn(|| std::mem::forget(enter(2)));
            stays.join().unwrap();
            let _entered = enter(3);
            #[allow(unsafe_code)]
            // SAFETY: it only ends the process.
            unsafe {
                libc::raise(signal.parse().unwrap())
            };
            return;
        }
        for (signal, expect) in [
            (libc::SIGSEGV, &[3][..]),
            (libc::SIGABRT, &[3]),
            (libc::SIGKILL, &[2, 3]),
        ] {
            let (file, dir) = (create().unwrap(), tempfile::tempdir().unwrap());
            let status = Command::new(std::env::current_exe().unwrap())
                .arg("a_crash_names_the_faulting_thread")
                .env(SIGNAL, signal.to_string())
                .current_dir(dir.path())
                .stdin(file.try_clone().unwrap())
                .stdout(Stdio::null())
                .status();
            assert_eq!(status.unwrap().signal(), Some(signal));
            assert_eq!(read(&file), expect, "signal {signal}");
        }
    }
}
