//! The parts of WASI 0.2 and 0.3 that wasmtime implements.
//!
//! They are linked one by one. wasmtime's functions for a whole version would also generate code for its sockets, which
//! [`super::sockets`] replaces.

use super::environment::{HasProgram, ProgramView};
use crate::state::Guest;
use wasmtime::component::{HasData, Linker, ResourceTable};
use wasmtime_wasi::cli::{WasiCli, WasiCliView};
use wasmtime_wasi::clocks::{WasiClocks, WasiClocksView};
use wasmtime_wasi::filesystem::{WasiFilesystem, WasiFilesystemView};
use wasmtime_wasi::p2::bindings as p2;
use wasmtime_wasi::p3::bindings as p3;
use wasmtime_wasi::random::{WasiRandom, WasiRandomView};
use wasmtime_wasi::sockets::{WasiSockets, WasiSocketsView};

struct HasTable;

impl HasData for HasTable {
    type Data<'a> = &'a mut ResourceTable;
}

fn program(guest: &mut Guest) -> ProgramView<'_> {
    ProgramView(&guest.program)
}

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    p2::io::error::add_to_linker::<_, HasTable>(linker, |guest| &mut guest.table)?;
    p2::io::poll::add_to_linker::<_, HasTable>(linker, |guest| &mut guest.table)?;
    p2::io::streams::add_to_linker::<_, HasTable>(linker, |guest| &mut guest.table)?;
    p2::cli::exit::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p2::cli::stdin::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p2::cli::stdout::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p2::cli::stderr::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p2::cli::terminal_input::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p2::cli::terminal_output::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p2::cli::terminal_stdin::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p2::cli::terminal_stdout::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p2::cli::terminal_stderr::add_to_linker::<_, WasiCli>(linker, Guest::cli)?;
    p2::cli::environment::add_to_linker::<_, HasProgram>(linker, program)?;
    p2::filesystem::preopens::add_to_linker::<_, WasiFilesystem>(linker, Guest::filesystem)?;
    p2::filesystem::types::add_to_linker::<_, WasiFilesystem>(linker, Guest::file_view)?;
    p2::clocks::wall_clock::add_to_linker::<_, WasiClocks>(linker, Guest::clocks)?;
    p2::clocks::monotonic_clock::add_to_linker::<_, WasiClocks>(linker, Guest::clocks)?;
    p2::random::random::add_to_linker::<_, WasiRandom>(linker, Guest::random)?;
    p2::random::insecure::add_to_linker::<_, WasiRandom>(linker, Guest::random)?;
    p2::random::insecure_seed::add_to_linker::<_, WasiRandom>(linker, Guest::random)?;
    let stable = p2::sockets::network::LinkOptions::default();
    p2::sockets::network::add_to_linker::<_, WasiSockets>(linker, &stable, Guest::sockets)?;
    p2::sockets::instance_network::add_to_linker::<_, WasiSockets>(linker, Guest::sockets)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(linker)?;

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
    super::http_client::link(linker)
}
