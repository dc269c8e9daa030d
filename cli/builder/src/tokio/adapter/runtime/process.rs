//! The start and end of the process. libc starts in `/`, and reduces each exit code to 0 or 1.

use crate::{host, libc};

/// The exit code of a native program whose main thread panics.
const PANICKED: u8 = 101;

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap___main_void() -> i32 {
    if let Some(directory) = host::working_directory().filter(|path| path != "/")
        && let Err(error) = std::env::set_current_dir(&directory)
    {
        // A read-only root without files has no directories.
        eprintln!("euston: cannot enter the working directory {directory}: {error}");
    }
    // SAFETY: libc's entry point calls this once.
    match unsafe { libc::__real___main_void() } {
        0 => 0,
        code => libc::exit(code),
    }
}

#[unsafe(no_mangle)]
extern "C" fn __wrap__Exit(code: i32) -> ! {
    host::exit(code as u8)
}

#[unsafe(no_mangle)]
extern "C" fn __wrap_abort() -> ! {
    if std::thread::panicking() {
        eprintln!("euston: a panic in any task ends the container, because there is no unwinding");
        // Only the node can print a backtrace, and does so for a trap.
        if std::env::var_os("RUST_BACKTRACE").is_none_or(|value| value == "0") {
            host::exit(PANICKED);
        }
    }
    libc::__real_abort()
}
