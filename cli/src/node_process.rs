//! The entry point of a node's process, which gets the flags of `euston agent` from its parent.

use std::process::ExitCode;

use anyhow::bail;
use clap::Parser;
use euston_machine::machine;
use euston_supervisor::child::{self, NodeConfig, Setup, Spec};

use crate::args::{Cli, Command};
use crate::common::{executor, logging, output};

/// # Safety
/// The process must have neither opened a file nor started a thread.
#[allow(unsafe_code)] // see Safety
pub(crate) unsafe fn main() -> ExitCode {
    // SAFETY: the caller's guarantee.
    let setup = unsafe { set_up() };
    let ran = executor::block_on(child::serve(setup));
    logging::flush();
    match ran {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            logging::print_error(&output::sentence(&error));
            ExitCode::FAILURE
        }
    }
}

/// # Safety
/// As [`main`].
#[allow(unsafe_code)] // see Safety
unsafe fn set_up() -> anyhow::Result<Setup> {
    // SAFETY: the caller's guarantee.
    let spec = unsafe { Spec::take() }?;
    let cli = Cli::try_parse_from(&spec.arguments)?;
    let Command::Agent(args) = cli.command else {
        bail!("expected the arguments of an agent");
    };
    let images = args.images.clone();
    let config = NodeConfig {
        name: machine::name(args.name.as_deref())?,
        data_dir: args.data_dir.clone(),
        address: machine::address(args.address)?,
        servers: args.server.clone(),
        token: args.token.clone(),
        configure: Box::new(move |config| {
            config.port = args.agent_port;
            args.images.apply(config)?;
            args.pods.settle(config);
            args.gateway.settle(config);
            Ok(())
        }),
    };
    // SAFETY: there is no other thread yet.
    let (setup, warnings) = unsafe { Setup::new(config, spec.confinement) }?;
    logging::start(&cli.global.logging, cli.global.verbose);
    logging::never_block();
    for warning in warnings {
        tracing::warn!("{warning}; run it with --no-agent if you do not trust all images");
    }
    images.providers()?;
    Ok(setup)
}
