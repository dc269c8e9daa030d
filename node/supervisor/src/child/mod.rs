//! The child process in which a server or an agent runs its node. `parent` is the other side.
//!
//! [`confine`] restricts a server's node, [`identity`] authenticates it, and [`run`] does what the parent asks for.

mod confine;
mod identity;
mod run;

use std::ffi::OsString;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use euston_agent::AgentConfig;
use euston_machine::data_dir::DataDir;
use euston_machine::describe;
use euston_platform::{activity, descriptors, process};
use serde::{Deserialize, Serialize};

pub use self::confine::Confinement;
use crate::parent::Channel;
use crate::parent::protocol::{FromNode, SPEC_VARIABLE};

/// What the process runs.
#[derive(Serialize, Deserialize)]
pub struct Spec {
    /// Of an `euston agent` with this node's flags.
    pub arguments: Vec<OsString>,
    /// Only for a server's node, which gets its credentials from the parent instead of joining.
    pub confinement: Option<Confinement>,
}

type Configure = Box<dyn Fn(&mut AgentConfig) -> anyhow::Result<()>>;

/// The settings of the node.
pub struct NodeConfig {
    pub name: String,
    pub data_dir: PathBuf,
    pub address: IpAddr,
    /// The URLs of its servers.
    pub servers: Vec<String>,
    /// A join token, or the path of a file with one.
    pub token: Option<String>,
    /// Applies the remaining settings, once the node has its credentials.
    pub configure: Configure,
}

/// The process, ready to start threads.
pub struct Setup {
    node: NodeConfig,
    place: DataDir,
    is_of_server: bool,
}

/// Runs the node until the parent stops it. A failure, also that of `setup`, goes to the parent. Returns whether there was none.
pub async fn serve(setup: anyhow::Result<Setup>) -> anyhow::Result<bool> {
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
            message: describe::sentence(error),
            is_fatal: error.is::<run::Duplicate>(),
        });
    }
    parent.flush().await;
    Ok(outcome.is_ok())
}

impl Spec {
    /// Reads it from the environment, and closes the descriptors that the process has inherited.
    ///
    /// # Safety
    /// The process must have neither opened a file nor started a thread.
    #[allow(unsafe_code)] // see Safety
    pub unsafe fn take() -> anyhow::Result<Self> {
        let spec = std::env::var(SPEC_VARIABLE)?;
        // SAFETY: the caller's guarantee.
        unsafe {
            descriptors::close_inherited(&[])?;
            std::env::remove_var(SPEC_VARIABLE);
        }
        process::set_name(c"euston-node");
        Ok(serde_json::from_str(&spec)?)
    }
}

impl Setup {
    /// Confines the process while it has one thread, from which all others inherit that. Also returns warnings about what the
    /// kernel cannot enforce.
    ///
    /// # Safety
    /// The process must not have started a thread.
    #[allow(unsafe_code)] // see Safety
    pub unsafe fn new(
        node: NodeConfig,
        confinement: Option<Confinement>,
    ) -> anyhow::Result<(Self, Vec<String>)> {
        let place = DataDir::open(Some(&node.data_dir), "")?;
        let mut warnings = Vec::new();
        if let Some(confinement) = &confinement {
            let own = [place.node(&node.name), place.code_cache()];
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
        let is_of_server = confinement.is_some();
        let setup = Self {
            node,
            place,
            is_of_server,
        };
        Ok((setup, warnings))
    }
}
