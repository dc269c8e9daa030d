//! Runs the project's migrations, and the scripts of `--sqlite`.

use anyhow::Context;
use euston_data::Name;

use super::data::{Migrations, Script, Work};
use super::target::Target;
use crate::developer::db::client::execute;
use crate::developer::db::migrations::Ledger;

/// Migrates each database, and records its scripts in `done`.
pub(super) async fn run(
    (target, context): (&Target, Option<&str>),
    wanted: &Migrations,
    done: &mut Migrations,
    warnings: &mut Vec<String>,
) -> anyhow::Result<()> {
    done.retain(|database, _| wanted.contains_key(database));
    for (database, scripts) in wanted {
        let name = Name::new(&target.namespace, database)?;
        let before = done.get(database).map_or(&[][..], Vec::as_slice);
        let migrated = Box::pin(migrate(
            (&target.client, context),
            &name,
            (scripts, before),
            warnings,
        ))
        .await;
        migrated.with_context(|| {
            format!("SQL failed on the database {name}, so nothing was deployed")
        })?;
        done.insert(database.clone(), scripts.clone());
    }
    Ok(())
}

/// The scripts of `--sqlite` run last and as one transaction, unless the same ones ran `before`.
async fn migrate(
    (client, context): (&kube::Client, Option<&str>),
    name: &Name,
    (scripts, before): (&[Script], &[Script]),
    warnings: &mut Vec<String>,
) -> anyhow::Result<()> {
    for script in scripts {
        if let Work::Once(folder) = &script.work {
            let mut ledger = Ledger::open(client, name, true).await?;
            ledger.check_baseline(folder)?;
            ledger.apply(folder, context, warnings).await?;
        }
    }
    let repeated = |scripts: &[Script]| {
        Vec::from_iter(scripts.iter().filter_map(|script| match &script.work {
            Work::Always { origin, sql } => Some((origin.clone(), sql.clone())),
            Work::Once(_) => None,
        }))
    };
    let sql = repeated(scripts);
    if !sql.is_empty() && sql != repeated(before) {
        execute(client, name, sql, true).await?;
    }
    Ok(())
}
