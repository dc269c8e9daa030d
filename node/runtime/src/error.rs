//! The errors of starting an application or a command.

use euston_network::PortInUse;
use euston_sandbox::StartError as SandboxError;
use std::error::Error;

/// The result of applying a pod's settings. The error is a message for the pod's status.
pub(crate) type ConfigResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Why an application did not start. Nothing of it runs or listens.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The capability policy does not allow the image. The text completes the sentence "the image ...".
    #[error("the image {0}")]
    Forbidden(String),
    /// A variable is missing, or a setting is invalid.
    #[error(transparent)]
    Config(#[from] Box<dyn Error + Send + Sync>),
    /// The sandbox rejected the container.
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
    /// Another container of the pod has one of its ports.
    #[error(transparent)]
    Listen(#[from] PortInUse),
}

/// Why a command did not start in a running application.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    /// The capability policy does not allow the program.
    #[error("{command:?} {why}")]
    Forbidden {
        /// The first argument.
        command: String,
        /// Completes the sentence "the program ...".
        why: String,
    },
    /// The program is not a command.
    #[error(
        "{0}. exec runs a new instance of the image with the given arguments, which requires the export \
         wasi:cli/run. The container's volumes can be copied with kubectl cp"
    )]
    NotACommand(SandboxError),
    /// The sandbox rejected the command.
    #[error(transparent)]
    Sandbox(SandboxError),
}
