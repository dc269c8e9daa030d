//! WASI 0.1, for core modules.

use crate::state::ModuleGuest;
use wasmtime::Linker;
use wasmtime_wasi::I32Exit;

/// The module that WASI 0.1 guests import from.
pub(crate) const WASI_P1: &str = "wasi_snapshot_preview1";

pub(super) fn link(module: &mut Linker<ModuleGuest>) -> wasmtime::Result<()> {
    wasmtime_wasi::p1::add_to_linker_async(module, ModuleGuest::wasi)?;
    // wasmtime traps on exit codes above 125. A container may exit with any code; 137 and 143 are
    // common.
    module.allow_shadowing(true);
    module.func_wrap(WASI_P1, "proc_exit", |code: i32| -> wasmtime::Result<()> {
        Err(I32Exit(code).into())
    })?;
    super::file_writes::p1::link(module)?;
    module.allow_shadowing(false);
    Ok(())
}

/// Whether the host has this import, written as `module.function`.
pub(crate) fn provides(import: &str) -> bool {
    import
        .split_once('.')
        .is_some_and(|(module, name)| module == WASI_P1 && P1_FUNCTIONS.contains(&name))
}

/// The functions of WASI 0.1.
const P1_FUNCTIONS: [&str; 46] = [
    "args_get",
    "args_sizes_get",
    "clock_res_get",
    "clock_time_get",
    "environ_get",
    "environ_sizes_get",
    "fd_advise",
    "fd_allocate",
    "fd_close",
    "fd_datasync",
    "fd_fdstat_get",
    "fd_fdstat_set_flags",
    "fd_fdstat_set_rights",
    "fd_filestat_get",
    "fd_filestat_set_size",
    "fd_filestat_set_times",
    "fd_pread",
    "fd_prestat_dir_name",
    "fd_prestat_get",
    "fd_pwrite",
    "fd_read",
    "fd_readdir",
    "fd_renumber",
    "fd_seek",
    "fd_sync",
    "fd_tell",
    "fd_write",
    "path_create_directory",
    "path_filestat_get",
    "path_filestat_set_times",
    "path_link",
    "path_open",
    "path_readlink",
    "path_remove_directory",
    "path_rename",
    "path_symlink",
    "path_unlink_file",
    "poll_oneoff",
    "proc_exit",
    "proc_raise",
    "random_get",
    "sched_yield",
    "sock_accept",
    "sock_recv",
    "sock_send",
    "sock_shutdown",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{Limits, MemoryAccount};
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use wasmtime::Engine;

    #[test]
    fn the_functions_of_wasi_0_1_are_those_of_the_linker() {
        let engine = Engine::default();
        let mut linker = Linker::new(&engine);
        link(&mut linker).expect("links");
        let account = || Arc::new(MemoryAccount::new(None));
        let guest = ModuleGuest::for_tests(Limits::new(account(), account()));
        let mut store = wasmtime::Store::new(&engine, guest);
        let linked: BTreeSet<String> = linker
            .iter(&mut store)
            .map(|(module, name, _)| {
                assert_eq!(module, WASI_P1);
                name.to_owned()
            })
            .collect();
        let listed = P1_FUNCTIONS.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(linked, listed);
    }

    #[test]
    fn other_modules_and_functions_are_not_provided() {
        for (import, expect) in [
            ("wasi_snapshot_preview1.fd_write", true),
            ("wasi_snapshot_preview1.fd_wrote", false),
            ("wasi_unstable.fd_write", false),
            ("env.printf", false),
        ] {
            assert_eq!(provides(import), expect, "{import}");
        }
    }
}
