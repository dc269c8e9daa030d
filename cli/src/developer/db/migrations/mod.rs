//! SQL migrations, for `euston deploy` and `euston db migrations`. See docs/guides/migrations.md.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `command` | `euston db migrations` |
//! | `ledger` | Applies migrations, and records them in the database |
//! | `statements` | The SQL for those records. Pure |
//! | `review` | Decides whether the pending files may run. Pure |
//! | `plan` | Compares the files with those records. Pure |
//! | `folder` | Reads the files |

mod command;
mod folder;
mod ledger;
mod plan;
mod review;
mod statements;

pub(super) use command::{MigrationsCommand, run};
pub(crate) use folder::Folder;
pub(crate) use ledger::Ledger;
pub(crate) use review::Policy;
