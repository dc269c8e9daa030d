//! Decisions about SQL migrations; see docs/guides/migrations.md.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `folder` | Which files of a directory are migrations, and their order |
//! | `script` | What runs for a file, and whether SQL can be repeated |
//! | `sql` | Statements and their keywords |

mod folder;
mod script;
mod sql;

pub use folder::{Selection, select, sort_key};
pub use script::{Hazard, Script, hazards};
