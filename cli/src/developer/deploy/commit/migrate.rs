//! Runs the project's migrations, and the scripts of `--sqlite`.

use anyhow::Context;
use euston_data::Name;

use crate::developer::db::migrations::{Ledger, Policy};
use crate::developer::db::{check, client};
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::plan::data::{Migrations, Script, Work};
use crate::developer::deploy::settings::Settings;

/// Migrates each database, and records its scripts in `done`. Returns the warnings that it has printed.
///
/// The scripts of `--sqlite` run last and as one transaction, unless `done` has the same ones.
pub(crate) async fn run(
    (target, settings): (&Target, &Settings),
    wanted: &Migrations,
    done: &mut Migrations,
    warnings: &mut Vec<String>,
) -> anyhow::Result<Vec<String>> {
    done.retain(|database, _| wanted.contains_key(database));
    let edition = settings.edition;
    let policy = Policy {
        edition,
        allowed: &[],
        dir: None,
    };
    let mut databases = Vec::new();
    for (database, scripts) in wanted {
        databases.push((Name::new(&target.namespace, database)?, scripts));
    }
    // A refusal for one database must leave the others unchanged too.
    let mut ledgers = Vec::new();
    for (name, scripts) in &databases {
        for script in *scripts {
            let Work::Once(folder) = &script.work else {
                continue;
            };
            let review = async {
                let mut ledger =
                    Ledger::open(&target.client, name, settings.context.as_deref(), true).await?;
                ledger.check_baseline(folder)?;
                anyhow::Ok((name, ledger.review(folder, policy).await?, ledger))
            };
            ledgers.push(Box::pin(review).await.with_context(|| {
                format!("cannot migrate the database {name}, so nothing was deployed")
            })?);
        }
    }
    let failed =
        |name: &Name| format!("SQL failed on the database {name}, so nothing was deployed");
    let mut printed = Vec::new();
    for (name, reviewed, mut ledger) in ledgers {
        let applied = Box::pin(ledger.apply(reviewed, warnings)).await;
        applied.with_context(|| failed(name))?;
        printed.extend(ledger.printed);
    }
    for (name, scripts) in &databases {
        let sql = repeated(scripts);
        if !sql.is_empty()
            && done
                .get(name.name())
                .is_none_or(|before| repeated(before) != sql)
        {
            let work = async {
                printed.extend(check::scripts(&target.client, name, &sql, true, edition).await?);
                client::execute(&target.client, name, sql, true).await
            };
            Box::pin(work).await.with_context(|| failed(name))?;
        }
        done.insert(name.name().to_owned(), scripts.to_vec());
    }
    Ok(printed)
}

/// The origin and the SQL of each script of `--sqlite`.
fn repeated(scripts: &[Script]) -> Vec<(String, String)> {
    Vec::from_iter(scripts.iter().filter_map(|script| match &script.work {
        Work::Always { origin, sql } => Some((origin.clone(), sql.clone())),
        Work::Once(_) => None,
    }))
}
