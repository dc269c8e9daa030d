//! Names and messages of applications' replicated data: SQLite databases and blob stores.
//!
//! | Module | Content |
//! | --- | --- |
//! | [`names`] | The `Database` kind, and which databases a pod's annotations name |
//! | [`log`] | Calls from nodes to the data log on the servers |
//! | [`journal`] | The format of a commit that is too large for one call |
//! | [`execute`] | SQL that a server forwards to a node for `euston db` |

mod error;
pub mod execute;
pub mod journal;
pub mod log;
pub mod names;

pub use error::Error;
pub use log::DataLog;
pub use names::{Kind, Name};
