//! The `euston` command: parses arguments, wires the crates together, shuts them down.

// First, because it defines macros for the others.
#[macro_use]
mod common;

mod args;
mod config_file;
mod developer;
mod machine;
mod manual;
mod node_plan;
mod node_process;
mod operator;
mod preflight;

use std::ffi::OsString;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::process::ExitCode;

use args::{Cli, Command};
use clap::{CommandFactory, Parser};
use common::{executor, logging, output, proxy};
use developer::{app, dashboard, db, deploy, event, image, init, kv, new, secret};
use euston_machine::{ownership, systemd, telemetry};
use euston_supervisor::reload::{Inheritance, Invocation};
use euston_supervisor::{protocol, sandbox_host};
use futures::FutureExt;
use machine::{agent, dev, hollow, reload, server, store};
use node_plan::Flags;
use operator::{
    backup, certificate, encryption, kubeconfig, member, snapshot, status, token, version, volume,
};

#[allow(unsafe_code)] // see SAFETY
fn main() -> ExitCode {
    // The internal modes are not subcommands, because they must run before any thread starts or file is opened.
    let mut arguments: Vec<_> = std::env::args_os().collect();
    let [is_compiler, is_node, is_plan] = [sandbox_host::COMPILE, protocol::NODE, protocol::PLAN]
        .map(|mode| arguments.get(1).is_some_and(|first| first == mode));
    if is_compiler {
        return euston_sandbox::compile_for_parent();
    }
    // The allocator requests huge pages, which cost an idle cluster 30 MiB. A failure to disable
    // them costs only that memory.
    euston_platform::process::disable_huge_pages();
    // SAFETY: no thread has been started yet, and no file is open.
    let inheritance = unsafe {
        proxy::normalize_environment();
        // wasmtime reports the end of a stream as an error. With RUST_BACKTRACE=1, which is meant for panics, each would capture a
        // backtrace.
        if std::env::var_os("RUST_LIB_BACKTRACE").is_none() {
            std::env::set_var("RUST_LIB_BACKTRACE", "0");
        }
        if is_node {
            return node_process::main();
        }
        Inheritance::take()
    };
    if is_plan {
        arguments.remove(1);
    }
    let expanded = config_file::expand(&Cli::command(), arguments);
    let (mut inheritance, arguments) = match (inheritance, expanded) {
        (Ok(inheritance), Ok(arguments)) => (inheritance, arguments),
        (Ok(Some(inheritance)), Err(error)) => return usage_error(&inheritance.fall_back(error)),
        (Err(error), _) | (_, Err(error)) => return usage_error(&error),
    };
    let cli = Cli::parse_from(&arguments);
    if is_plan {
        let printed = executor::block_on(async {
            let mut plan = Flags::parse(&arguments)?.plan(&cli.command)?;
            plan.needs = Some(preflight::configuration(&cli.command).await?);
            output::text(&serde_json::to_string(&plan)?)
        });
        return printed.map_or_else(|error| usage_error(&error), |()| ExitCode::SUCCESS);
    }
    logging::start(&cli.global.logging, cli.global.verbose);
    if matches!(
        cli.command,
        Command::Server(_) | Command::Agent(_) | Command::Store(_) | Command::Dev(_)
    ) {
        logging::never_block();
    }
    let logging = cli.global.logging.clone();
    let result = executor::block_on(async {
        let running = AssertUnwindSafe(Box::pin(run(cli, &arguments, &mut inheritance)));
        let ended = running.catch_unwind().await;
        ended.unwrap_or_else(|panic| match inheritance {
            Some(_) => Err(anyhow::anyhow!("the new binary panicked at its start")),
            None => resume_unwind(panic),
        })
    });
    logging::flush();
    let result = match (result, inheritance) {
        (Ok(Some(next)), _) => Err(next.exec()),
        (Err(error), Some(previous)) => Err(previous.fall_back(error)),
        (result, _) => result.map(drop),
    };
    logging::finish(&logging, result)
}

fn usage_error(error: &anyhow::Error) -> ExitCode {
    eprintln!("error: {}", output::sentence(error));
    ExitCode::from(2)
}

/// After a reload, returns what the new binary continues with.
async fn run(
    cli: Cli,
    arguments: &[OsString],
    inheritance: &mut Option<Inheritance>,
) -> anyhow::Result<Option<Inheritance>> {
    if inheritance.is_none() {
        preflight::environment(&cli.command)?;
    }
    systemd::keep_alive();
    let exports = match &cli.command {
        Command::Dev(_) | Command::Server(_) => true,
        // Otherwise its node's process does.
        Command::Agent(options) => options.hollow.is_some(),
        _ => false,
    };
    let _telemetry = exports.then(telemetry::start).transpose()?;
    let format = cli.global.output;
    match &cli.command {
        Command::Server(options) => {
            Box::pin(server::prepare(options)).await?;
            let invocation = invocation(&cli.command, arguments, inheritance)?;
            Box::pin(server::run(options, format, invocation)).await
        }
        Command::Agent(options) if options.hollow.is_none() => {
            let invocation = invocation(&cli.command, arguments, inheritance)?;
            Box::pin(agent::run(options, format, invocation)).await
        }
        command => {
            let data_dir = preflight::offline_data_dir(command, arguments);
            let outcome = Box::pin(run_command(cli)).await;
            // A command that fails may have created files too.
            let returned = data_dir.map_or(Ok(()), |dir| ownership::return_to_owner(&dir));
            outcome.and(returned).map(|()| None)
        }
    }
}

fn invocation<'a>(
    command: &Command,
    arguments: &[OsString],
    inheritance: &'a mut Option<Inheritance>,
) -> anyhow::Result<Invocation<'a>> {
    let flags = Flags::parse(arguments)?;
    Ok(Invocation {
        plan: flags.plan(command)?,
        fallback: matches!(command, Command::Server(_)).then(|| flags.without_token()),
        inheritance,
    })
}

async fn run_command(cli: Cli) -> anyhow::Result<()> {
    let global = cli.global;
    match cli.command {
        Command::Dev(options) => {
            if let Some(dir) = &options.data_dir {
                Box::pin(euston_plane::certificate::check_ca("dev", dir)).await?;
            }
            Box::pin(dev::run(*options, global.output)).await
        }
        Command::Agent(options) if let Some(count) = options.hollow => {
            Box::pin(hollow::run(count, *options, &global)).await
        }
        // `run` has handled these.
        Command::Server(_) | Command::Agent(_) => Ok(()),
        Command::Reload(options) => reload::run(&options, global.output).await,
        Command::Deploy(options) => Box::pin(deploy::run(&options, &global)).await,
        Command::New(options) => new::run(&options, global.output).await,
        Command::Init(options) => init::run(&options, global.output),
        Command::App(args) => Box::pin(app::run(&args, &global)).await,
        Command::Secret(args) => Box::pin(secret::run(&args, &global)).await,
        Command::Dashboard(options) => Box::pin(dashboard::run(options, &global)).await,
        Command::Status(args) => Box::pin(status::run(&args, &global)).await,
        Command::Token(command) => token::run(command, &global).await,
        Command::Member(command) => member::run(command, &global).await,
        Command::Certificate(command) => Box::pin(certificate::run(command, &global)).await,
        Command::Encryption(command) => Box::pin(encryption::run(command, &global)).await,
        Command::Backup(args) => Box::pin(backup::run(*args, &global)).await,
        Command::Volume(args) => Box::pin(volume::run(*args, &global)).await,
        Command::Db(args) => Box::pin(db::run(args, &global)).await,
        Command::Event(args) => Box::pin(event::run(*args, &global)).await,
        Command::Snapshot(command) => snapshot::run(command, &global).await,
        Command::Store(options) => Box::pin(store::run(*options, global.output)).await,
        Command::Image(command) => image::run(command, &global).await,
        Command::Kubeconfig(options) => kubeconfig::print(&options, &global),
        Command::Kv(options) => kv::run(options, &global).await,
        Command::Version(options) => version::run(&options, &global).await,
        Command::Manual { man } => manual::run(Cli::command(), man.as_deref()),
        Command::Completion { shell } => {
            clap_complete::generate(shell, &mut Cli::command(), "euston", &mut std::io::stdout());
            Ok(())
        }
    }
}
