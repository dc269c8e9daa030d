//! Configures SQLite for the whole process.
//!
//! SQLite accepts an allocator only until its first use, and any code in the process can open a connection. The allocator is
//! therefore installed before `main`. The other hooks initialize SQLite, which reads `TMPDIR`, so they wait for the first database.

use super::{disk, memory, vfs};
use std::sync::LazyLock;

static HAS_ALLOCATOR: LazyLock<bool> = LazyLock::new(memory::install);

/// Whether all hooks are installed. No guest's database may open without them.
pub(super) static CONFIGURED: LazyLock<bool> =
    LazyLock::new(|| *HAS_ALLOCATOR && vfs::register() && disk::install().is_some());

// SAFETY: the section holds pointers to C functions, which may ignore their arguments. This one only writes static variables.
#[allow(unsafe_code)]
#[used]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func"))]
#[cfg_attr(not(target_os = "macos"), unsafe(link_section = ".init_array"))]
static BEFORE_MAIN: extern "C" fn() = install_allocator;

extern "C" fn install_allocator() {
    LazyLock::force(&HAS_ALLOCATOR);
}
