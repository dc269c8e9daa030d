//! Checks that a server or agent can run, before its start or a reload changes anything.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use clap::CommandFactory;
use euston_machine::{machine, ownership, telemetry};
use euston_platform::hardening;
use euston_supervisor::protocol::Needs;

use crate::args::{Cli, Command};
use crate::machine::{agent, server};

/// Reads every file and setting of a server or agent. Returns what only the running one can check.
pub(crate) async fn configuration(command: &Command) -> anyhow::Result<Needs> {
    drop(telemetry::start()?);
    let mut needs = Needs::default();
    match command {
        Command::Server(args) => {
            ownership::check(&args.data_dir)?;
            Box::pin(server::check(args)).await?;
            needs.encryption_config = args.encryption.file().map(Into::into);
            if !args.no_agent {
                needs.ports = args.gateway.ports(machine::address(args.address)?)?;
            }
        }
        Command::Agent(args) => {
            ownership::check(&args.data_dir)?;
            agent::check(args)?;
            machine::servers(&args.server)?;
            machine::token(args.token.as_deref())?;
            needs.ports = args.gateway.ports(machine::address(args.address)?)?;
        }
        _ => {}
    }
    Ok(needs)
}

/// Checks the data directory's owner, and the restrictions that the service manager has put on this process.
pub(crate) fn environment(command: &Command) -> anyhow::Result<()> {
    let (has_node, is_server) = match command {
        Command::Server(args) => {
            ownership::check(&args.data_dir)?;
            if args.no_agent && args.no_compile {
                return Ok(());
            }
            (!args.no_agent, true)
        }
        Command::Agent(args) if args.hollow.is_none() => {
            ownership::check(&args.data_dir)?;
            (true, false)
        }
        Command::Dev(_) => (true, false),
        _ => return Ok(()),
    };
    let mut fatal = hardening::fatal_system_calls();
    // Only a server's node gives up capabilities.
    fatal.retain(|call| *call != "capset" || has_node && is_server);
    ensure!(
        fatal.is_empty(),
        "a system call filter forbids calls with which Euston restricts its own processes; with systemd, add \
         `SystemCallFilter={}` to the unit",
        fatal.join(" ")
    );
    if !has_node {
        return Ok(());
    }
    hardening::check_executable_memory().map_err(|error| {
        anyhow!(
            "this node cannot run compiled WebAssembly, because it may not make memory executable ({error}); set \
             `MemoryDenyWriteExecute=no` in its systemd unit, or allow `execmem` in SELinux"
        )
    })?;
    if hardening::hides_machine_usage() {
        tracing::warn!(
            "cannot read /proc/meminfo, so eviction and the node's metrics ignore the machine's other processes; \
             with systemd, set `ProcSubset=all`"
        );
    }
    Ok(())
}

/// The data directory of a command that changes a stopped server's files.
pub(crate) fn offline_data_dir(command: &Command, arguments: &[OsString]) -> Option<PathBuf> {
    if !matches!(
        command,
        Command::Backup(_) | Command::Snapshot(_) | Command::Encryption(_)
    ) {
        return None;
    }
    let matches = Cli::command().try_get_matches_from(arguments).ok()?;
    let (_, flags) = matches.subcommand()?.1.subcommand()?;
    flags.try_get_one("data_dir").ok()?.cloned()
}
