//! The child process in which a server or an agent runs its node. `supervisor` is the other side.
//!
//! [`confine`] restricts a server's node, [`identity`] authenticates it, and [`run`] does what the parent asks for.

mod confine;
mod identity;
mod run;

use std::ffi::OsString;
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use clap::Parser;
use euston_platform::{activity, descriptors, process};
use serde::{Deserialize, Serialize};

pub(crate) use self::confine::Confinement;
use crate::agent::AgentArgs;
use crate::args::{Cli, Command};
use crate::data_dir::DataDir;
use crate::supervisor::Channel;
use crate::supervisor::protocol::{FromNode, SPEC_VARIABLE};
use crate::{executor, logging, machine, output};

/// What the process runs.
#[derive(Serialize, Deserialize)]
pub(crate) struct Spec {
    /// Of an `euston agent` with this node's flags.
    pub(crate) arguments: Vec<OsString>,
    /// Only for a server's node, which gets its credentials from the parent instead of joining.
    pub(crate) confinement: Option<Confinement>,
}

/// The process, ready to start threads.
struct Setup {
    args: Box<AgentArgs>,
    name: String,
    place: DataDir,
    is_of_server: bool,
}

/// # Safety
/// The process must have neither opened a file nor started a thread.
#[allow(unsafe_code)] // see Safety
pub(crate) unsafe fn main() -> ExitCode {
    // SAFETY: the caller's guarantee.
    let setup = unsafe { set_up() };
    let ran = executor::block_on(async {
        let channel = Channel::new(std::io::stdin().as_fd().try_clone_to_owned()?)
            .context("only a server or an agent can start this")?;
        let parent = channel.sender.clone();
        let run = async {
            let file = activity::create().and_then(|file| activity::attach(&file).map(|()| file));
            let file = file.context("cannot share memory with the parent process")?;
            parent.send_with(&FromNode::Activity, Some(Arc::new(file.into())));
            Box::pin(run::run(setup?, channel)).await
        };
        let outcome: anyhow::Result<()> = run.await;
        if let Err(error) = &outcome {
            parent.send(&FromNode::Failed {
                message: output::sentence(error),
                is_fatal: error.is::<run::Duplicate>(),
            });
        }
        parent.flush().await;
        Ok(outcome.is_ok())
    });
    logging::flush();
    match ran {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {}", output::sentence(&error));
            ExitCode::FAILURE
        }
    }
}

/// Confines the process while it has one thread, from which all others inherit that.
///
/// # Safety
/// As [`main`].
#[allow(unsafe_code)] // see Safety
unsafe fn set_up() -> anyhow::Result<Setup> {
    let spec = std::env::var(SPEC_VARIABLE)?;
    // SAFETY: the caller's guarantee.
    unsafe {
        descriptors::close_inherited(&[])?;
        std::env::remove_var(SPEC_VARIABLE);
    }
    process::set_name(c"euston-node");
    let spec: Spec = serde_json::from_str(&spec)?;
    let cli = Cli::try_parse_from(&spec.arguments)?;
    let Command::Agent(args) = cli.command else {
        bail!("expected the arguments of an agent");
    };
    let name = machine::name(args.name.as_deref())?;
    let place = DataDir::open(Some(&args.data_dir), "")?;
    let mut warnings = Vec::new();
    if let Some(confinement) = &spec.confinement {
        let own = [place.node(&name), place.code_cache()];
        for dir in &own {
            DataDir::open(Some(dir), "")?;
        }
        warnings = confinement.apply(&own);
        let temporary = own[0].join("tmp");
        // A server on a full disk must still start.
        if std::fs::create_dir_all(&temporary).is_ok() {
            // SAFETY: there is no other thread yet.
            unsafe { std::env::set_var("TMPDIR", temporary) };
        }
    }
    // On macOS this starts a thread.
    process::exit_with_parent()?;
    logging::start(&cli.global.logging, cli.global.verbose);
    for warning in warnings {
        tracing::warn!("{warning}; run it with --no-agent if you do not trust all images");
    }
    let is_of_server = spec.confinement.is_some();
    Ok(Setup {
        args,
        name,
        place,
        is_of_server,
    })
}
