//! `euston app`: the life cycle of a running application. See docs/guides/apps.md.
//!
//! [`model`], [`health`], [`references`] and [`releases`] decide without I/O. [`lookup`] and [`wait`] read the cluster,
//! and each command has a module.

mod args;
mod attach;
mod delete;
mod health;
mod logs;
mod lookup;
mod model;
mod queues;
mod references;
mod releases;
mod rollback;
mod run;
mod scale;
mod session;
mod status;
mod wait;
mod workers;

pub(crate) use self::args::AppArgs;
use self::args::AppCommand;
pub(crate) use self::delete::delete_application;
pub(crate) use self::lookup::all;
pub(crate) use self::model::{App, age};
pub(crate) use self::references::references;
pub(crate) use self::session::{Scope, Session, bounded};
use crate::common::global::Global;

/// Runs the command.
///
/// # Errors
/// If the application does not exist, or the cluster rejects a request.
pub(crate) async fn run(args: &AppArgs, global: &Global) -> anyhow::Result<()> {
    let access = args.scope.access();
    let access = match &args.command {
        AppCommand::List | AppCommand::Status(_) | AppCommand::Logs(_) => access,
        AppCommand::Run(_) | AppCommand::Scale(_) | AppCommand::Rollback(_) => {
            access.destructive(true)
        }
        AppCommand::Delete(args) => access.destructive(true).confirmed(args.yes),
    };
    let session = &Session::open(access, global).await?;
    match &args.command {
        AppCommand::List => bounded(status::list(session)).await,
        AppCommand::Status(name) => bounded(status::show(session, name)).await,
        AppCommand::Logs(args) => Box::pin(logs::run(session, args)).await,
        AppCommand::Run(args) => Box::pin(run::run(session, args)).await,
        AppCommand::Scale(args) => Box::pin(scale::run(session, args)).await,
        AppCommand::Rollback(args) => Box::pin(rollback::run(session, args)).await,
        AppCommand::Delete(args) => Box::pin(delete::run(session, args)).await,
    }
}
