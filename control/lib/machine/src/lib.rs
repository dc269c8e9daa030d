//! What the commands, a server and a node's process share about the machine that they run on.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | [`data_dir`], [`permissions`], [`ownership`], [`kubeconfig`] | The data directory: layout, lock, modes, owner, and the administrator's kubeconfig |
//! | [`machine`], [`ports`] | The machine's name, address and ports |
//! | [`node`], [`object_watch`] | Waiting for its Node |
//! | [`systemd`], [`telemetry`] | Reports to the service manager and the collector |
//! | [`text_file`], [`describe`] | Users' files, and text for messages |

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

pub mod data_dir;
pub mod describe;
pub mod kubeconfig;
pub mod machine;
pub mod node;
pub mod object_watch;
pub mod ownership;
pub mod permissions;
pub mod ports;
pub mod systemd;
pub mod telemetry;
pub mod text_file;
