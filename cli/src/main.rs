//! The `euston` command: parses arguments, wires the crates together, shuts them down.

mod acme;
mod agent;
mod allocator;
mod api_options;
mod app;
mod args;
mod backup;
mod certificate;
mod cloud;
mod cluster;
mod config_file;
mod config_flag;
mod dashboard;
mod data_dir;
mod db;
mod deploy;
mod dev;
mod download;
mod encryption;
mod event;
mod gateway;
mod global;
mod hollow;
mod image;
mod kubeconfig;
mod kubeconfig_file;
mod kv;
mod logging;
mod machine;
mod management;
mod manual;
mod member;
mod new;
mod node;
mod node_images;
mod node_options;
mod output;
mod parse;
mod partial_file;
mod permissions;
mod plane;
mod project;
mod proxy;
mod registration;
mod scheduling;
mod secret;
mod server;
mod sessions;
mod signals;
mod snapshot;
mod spin_project;
mod store;
mod streaming;
mod systemd;
mod telemetry;
mod text_file;
mod token;
mod version;
mod volume;
mod volume_transfer;

use std::process::ExitCode;

use args::{Cli, Command};
use clap::{CommandFactory, Parser};

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

fn main() -> ExitCode {
    // The internal compiler mode. It is not a subcommand, because it must run before any thread
    // starts or file is opened.
    if std::env::args_os()
        .nth(1)
        .is_some_and(|first| first == plane::COMPILE)
    {
        return euston_sandbox::compile_for_parent();
    }
    // The allocator requests huge pages, which cost an idle cluster 30 MiB. A failure to disable
    // them costs only that memory.
    euston_platform::process::disable_huge_pages();
    // SAFETY: no thread has been started yet.
    #[allow(unsafe_code)]
    unsafe {
        proxy::normalize_environment();
        // wasmtime reports the end of a stream as an error. With RUST_BACKTRACE=1, which is meant for panics, each would capture a
        // backtrace.
        if std::env::var_os("RUST_LIB_BACKTRACE").is_none() {
            std::env::set_var("RUST_LIB_BACKTRACE", "0");
        }
    }
    let cli = match config_file::expand(&Cli::command(), std::env::args_os().collect()) {
        Ok(arguments) => Cli::parse_from(arguments),
        Err(e) => {
            eprintln!("error: {}", output::sentence(&e));
            return ExitCode::from(2);
        }
    };
    logging::start(&cli.global.logging, cli.global.verbose);
    let logging = cli.global.logging.clone();
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(e) => {
            eprintln!("error: cannot start the async runtime: {e}");
            return ExitCode::FAILURE;
        }
    };
    runtime.spawn(allocator::release_free_pages());
    let result = runtime.block_on(run(cli));
    // Blocking work that is left (a compilation, a name lookup) must not hold up the exit.
    runtime.shutdown_background();
    logging::finish(&logging, result)
}

async fn run(cli: Cli) -> anyhow::Result<()> {
    let global = cli.global;
    systemd::keep_alive();
    let runs_nodes = matches!(
        cli.command,
        Command::Dev(_) | Command::Server(_) | Command::Agent(_)
    );
    let _telemetry = runs_nodes.then(telemetry::start).transpose()?;
    match cli.command {
        Command::Dev(options) => {
            if let Some(dir) = &options.data_dir {
                Box::pin(certificate::check_ca("dev", dir)).await?;
            }
            Box::pin(dev::run(*options, global.output)).await
        }
        Command::Server(options) => {
            Box::pin(options.operations.prepare(&options)).await?;
            Box::pin(server::run(*options, global.output)).await
        }
        Command::Agent(options) => match options.hollow {
            Some(count) => Box::pin(hollow::run(count, *options, &global)).await,
            None => Box::pin(agent::run(*options, global.output)).await,
        },
        Command::Deploy(options) => Box::pin(deploy::run(&options, &global)).await,
        Command::New(options) => new::run(&options, global.output).await,
        Command::App(args) => Box::pin(app::run(&args, &global)).await,
        Command::Secret(args) => Box::pin(secret::run(&args, &global)).await,
        Command::Dashboard(options) => Box::pin(dashboard::run(options, &global)).await,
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
