//! The parts of WASI 0.2 and 0.3 that wasmtime implements.
//!
//! They are linked one by one. wasmtime's functions for a whole version would also generate code for its sockets, which
//! [`super::sockets`] replaces.

use super::environment::{HasProgram, ProgramView};
use super::file_writes;
use crate::state::Guest;
use wasmtime::component::{HasData, Linker, ResourceTable};
use wasmtime_wasi::cli::{WasiCli, WasiCliView};
use wasmtime_wasi::clocks::{WasiClocks, WasiClocksView};
use wasmtime_wasi::filesystem::{WasiFilesystem, WasiFilesystemView};
use wasmtime_wasi::p2::bindings as p2;
use wasmtime_wasi::p3::bindings as p3;
use wasmtime_wasi::random::{WasiRandom, WasiRandomView};
use wasmtime_wasi::sockets::{WasiSockets, WasiSocketsView};
use wasmtime_wasi_http::p2::bindings as http_p2;
use wasmtime_wasi_http::{WasiHttp, WasiHttpView};

/// Links interfaces of WASI 0.2 under the names of the release, which stands for every 0.2.x, and of its candidates.
macro_rules! link_p2 {
    ($linker:ident, $data:ty, $view:expr, $bindings:ident::$package:ident: $($interface:ident $(($options:expr))?)+) => {
        for version in std::iter::once("0.2.0").chain(euston_interfaces::WASI_P2_CANDIDATES) {
            $(
                let name = concat!(stringify!($package), "/", stringify!($interface)).replace('_', "-");
                let instance = &mut $linker.instance(&format!("wasi:{name}@{version}"))?;
                $bindings::$package::$interface::add_to_linker_instance::<Guest, $data>(instance, $($options,)? $view)?;
            )+
        }
    };
}
pub(super) use link_p2;

pub(super) struct HasTable;

impl HasData for HasTable {
    type Data<'a> = &'a mut ResourceTable;
}

fn program(guest: &mut Guest) -> ProgramView<'_> {
    ProgramView(&guest.program)
}

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link_p2!(linker, HasTable, |guest| &mut guest.table, p2::io: error poll streams);
    link_p2!(linker, WasiCli, Guest::cli, p2::cli: exit stdin stdout stderr terminal_input terminal_output);
    link_p2!(linker, WasiCli, Guest::cli, p2::cli: terminal_stdin terminal_stdout terminal_stderr);
    link_p2!(linker, HasProgram, program, p2::cli: environment);
    link_p2!(linker, WasiFilesystem, Guest::filesystem, p2::filesystem: preopens);
    link_p2!(linker, WasiFilesystem, Guest::file_view, p2::filesystem: types);
    link_p2!(linker, WasiClocks, Guest::clocks, p2::clocks: wall_clock monotonic_clock);
    link_p2!(linker, WasiRandom, Guest::random, p2::random: random insecure insecure_seed);
    link_p2!(linker, WasiSockets, Guest::sockets, p2::sockets: network(&Default::default()) instance_network);
    link_p2!(linker, WasiHttp, Guest::http, http_p2::http: types(&Default::default()) outgoing_handler);

    p3::cli::exit::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p3::cli::stdin::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p3::cli::stdout::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p3::cli::stderr::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p3::cli::terminal_input::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p3::cli::terminal_output::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p3::cli::terminal_stdin::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p3::cli::terminal_stdout::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p3::cli::terminal_stderr::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p3::cli::environment::add_to_linker::<_, HasProgram>(linker, program)?;
    p3::filesystem::preopens::add_to_linker::<_, WasiFilesystem>(linker, Guest::filesystem)?;
    p3::filesystem::types::add_to_linker::<_, WasiFilesystem>(linker, Guest::file_view)?;
    wasmtime_wasi::p3::clocks::add_to_linker(linker)?;
    wasmtime_wasi::p3::random::add_to_linker(linker)?;
    linker.allow_shadowing(true);
    for version in std::iter::once("0.2.0").chain(euston_interfaces::WASI_P2_CANDIDATES) {
        file_writes::p2::link(&mut linker.instance(&format!("wasi:filesystem/types@{version}"))?)?;
    }
    super::process::link_timer(&mut linker.instance("wasi:clocks/monotonic-clock@0.2.0")?)?;
    file_writes::p3::link(&mut linker.instance("wasi:filesystem/types@0.3.0")?)?;
    linker.allow_shadowing(false);
    super::http_client::link(linker)
}
