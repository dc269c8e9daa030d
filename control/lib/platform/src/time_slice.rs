//! The time slice that a thread asks of the kernel; see sched_setattr(2).
//!
//! Since Linux 6.12, a waking thread preempts one with a longer slice instead of waiting for the end of that slice. Its share of CPU
//! time stays the same. Older kernels ignore the value.

use std::time::Duration;

/// Sets the slice of the calling thread and of those that it starts, if the kernel allows it. Zero is the kernel's default.
/// Does nothing on macOS.
#[allow(unsafe_code)] // see SAFETY
pub fn set(slice: Duration) {
    #[cfg(target_os = "linux")]
    if let Some(mut attributes) = attributes()
        && attributes.sched_policy == libc::SCHED_OTHER as u32
    {
        attributes.sched_runtime = slice.as_nanos().try_into().unwrap_or(u64::MAX);
        // SAFETY: the kernel reads the structure, whose size it has set.
        unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    }
    #[cfg(not(target_os = "linux"))]
    let _ = slice;
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code)] // see SAFETY
fn attributes() -> Option<libc::sched_attr> {
    let size = size_of::<libc::sched_attr>();
    // SAFETY: the structure has only integers, and the kernel writes at most `size` bytes to it.
    unsafe {
        let mut attributes: libc::sched_attr = std::mem::zeroed();
        let result = libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0);
        (result == 0).then_some(attributes)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_slice_keeps_the_nice_value_and_can_be_undone() {
        let read = || attributes().map(|all| (all.sched_nice, all.sched_runtime));
        let check = move || {
            crate::process::set_thread_niceness(19);
            // Kernels without this feature report 0.
            let (_, default) = read().unwrap();
            set(Duration::from_micros(200));
            assert_eq!(read(), Some((19, default.min(200_000))));
            set(Duration::ZERO);
            assert_eq!(read(), Some((19, default)));
        };
        std::thread::spawn(check).join().unwrap();
    }
}
