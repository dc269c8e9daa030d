//! Runs the scripts of `--sqlite`.

use anyhow::Context;
use euston_data::Name;

use super::data::Migrations;
use super::target::Target;
use crate::db::client::execute;

/// Runs each database's scripts as one transaction, unless `done` has the same ones, and records them there.
pub(super) async fn run(
    target: &Target,
    wanted: &Migrations,
    done: &mut Migrations,
) -> anyhow::Result<()> {
    done.retain(|database, scripts| wanted.get(database) == Some(scripts));
    for (database, scripts) in wanted {
        if done.contains_key(database) {
            continue;
        }
        let name = Name::new(&target.namespace, database)?;
        let sql = scripts.iter().map(|script| script.sql.clone()).collect();
        execute(&target.client, &name, sql, true)
            .await
            .with_context(|| {
                let origins = Vec::from_iter(scripts.iter().map(|script| script.origin.as_str()));
                format!(
                    "--sqlite {} failed on the database {name}, so nothing was deployed",
                    origins.join(", ")
                )
            })?;
        done.insert(database.clone(), scripts.clone());
    }
    Ok(())
}
