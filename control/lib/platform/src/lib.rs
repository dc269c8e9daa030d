//! The operating system interface. Every Linux-only call and path of the product is in this crate.
//!
//! Each function has a fallback for macOS, and its documentation says where that is weaker. Fallbacks that need only
//! POSIX are compiled and tested on Linux too.
//!
//! | Module | Subject |
//! | --- | --- |
//! | [`activity`] | What the threads of a crashed child process were working on |
//! | [`clock`] | Time since boot, and CPU time |
//! | [`confinement`] | Landlock and seccomp, for a process that only computes |
//! | [`descriptors`] | The limit on open files, and the control plane's reserve |
//! | [`files`] | Paths of open files, preallocation, default permissions, the memory file system |
//! | [`hardening`] | Restrictions that the service manager has put on this process |
//! | [`isolation`] | Landlock and seccomp, for a process that needs files and the network |
//! | [`machine`] | Identity and CPU usage of the machine |
//! | [`process`] | Settings and usage of this process and its threads |
//! | [`replace`] | Atomic and durable replacement of a file |
//! | [`resources`] | Memory and CPU capacity, within cgroup limits |

pub mod activity;
pub mod clock;
pub mod confinement;
pub mod descriptors;
pub mod files;
pub mod hardening;
pub mod isolation;
#[doc(hidden)]
pub mod locks;
pub mod machine;
#[doc(hidden)]
pub mod modes;
pub mod process;
mod procfs;
#[doc(hidden)]
pub mod progress;
pub mod replace;
pub mod resources;
#[doc(hidden)]
pub mod stdio;

/// Selects an implementation where both compile on every system.
const LINUX: bool = cfg!(target_os = "linux");
