//! Decides whether the pending migrations may run.

use std::path::Path;

use euston_project::Edition;

use super::folder::Migration;
use super::plan::{Plan, Record};
use crate::developer::db::quotes::Finding;
use crate::developer::db::session::shell_quoted;

/// A message lists no more records or findings than this.
const LISTED_MAX: usize = 10;

#[derive(Clone, Copy)]
pub(crate) struct Policy<'a> {
    pub(crate) edition: Edition,
    /// The names of the files whose findings are only warnings.
    pub(crate) allowed: &'a [String],
    /// The user's `--dir`, which suggested commands repeat.
    pub(crate) dir: Option<&'a Path>,
}

fn list(items: &[String], separator: &str) -> String {
    match items.split_at_checked(LISTED_MAX) {
        Some((first, rest @ [_, ..])) => format!(
            "{}{separator}and {} more",
            first.join(separator),
            rest.len()
        ),
        _ => items.join(separator),
    }
}

fn names(records: &[&Record]) -> Option<String> {
    let names = Vec::from_iter(records.iter().map(|record| record.name.clone()));
    (!names.is_empty()).then(|| list(&names, ", "))
}

/// Returns the warnings. `pending` has each file's finding about double quotes, and `target` the arguments that select the database.
///
/// # Errors
/// With the findings that the user must decide on.
pub(super) fn review(
    plan: &Plan<'_>,
    pending: &[(&Migration, Option<Finding>)],
    policy: Policy<'_>,
    target: &str,
) -> anyhow::Result<Vec<String>> {
    let (mut warnings, mut refusals, mut flags, mut squash) =
        (Vec::new(), Vec::new(), Vec::new(), String::new());
    let target = match policy.dir.map(Path::to_string_lossy) {
        Some(dir) => format!("{target} --dir {}", shell_quoted(&dir)),
        None => target.to_owned(),
    };
    let is_strict = policy.edition.has_strict_sql();
    for (file, quotes) in pending {
        let (path, is_allowed) = (file.path.display(), policy.allowed.contains(&file.name));
        let mut report = |is_refused: bool, text: String| {
            if is_refused && !is_allowed {
                refusals.push(text);
                flags.push(format!("--allow {}", file.name));
            } else {
                warnings.push(text);
            }
        };
        if let Some(names) = names(&plan.could_repeat(file)) {
            report(
                true,
                format!("{path} could repeat applied migrations that the directory lacks: {names}"),
            );
            if !is_allowed {
                squash = format!(
                    "\nIf this checkout is outdated, update it. If FILE replaces the migrations up to LAST: `euston db migrations squash {target} --file FILE --through LAST`"
                );
            }
        }
        if plan.is_out_of_order(file) {
            report(
                is_strict,
                format!("{path} runs out of order: a later migration is already applied"),
            );
        }
        if let Some(finding) = quotes {
            report(is_strict, format!("{path}, {finding}"));
        }
    }
    flags.dedup();
    anyhow::ensure!(
        refusals.is_empty(),
        "{}{squash}\nTo apply anyway: `euston db migrations apply {target} {}`",
        list(&refusals, "\n"),
        flags.join(" ")
    );
    let missing = names(&plan.missing);
    warnings.extend(
        missing
            .map(|names| format!("the database has migrations that the directory lacks: {names}")),
    );
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::{files, records};
    use super::*;

    #[test]
    fn a_repeat_is_refused_in_every_edition_and_other_findings_in_the_second() {
        let records = records("1|3");
        let quotes = Some(Finding::UnknownColumn("no such column".to_owned()));
        for (now, finding, words, is_always_refused) in [
            ("1|4", None, "4 could repeat", true),
            ("1|2|3", None, "2 runs out of order", false),
            ("1|3|4", quotes, "4, no such column", false),
        ] {
            let files = files(now);
            let plan = Plan::new(&files, &records);
            let pending = [(plan.pending().unwrap()[0], finding)];
            for (edition, allowed, is_refused) in [
                (Edition::First, "1", is_always_refused),
                (Edition::Second, "1", true),
                (Edition::Second, &words[..1], false),
            ] {
                let allowed = &[allowed.to_owned()];
                let dir = Some(Path::new("a b"));
                let result = review(
                    &plan,
                    &pending,
                    Policy {
                        edition,
                        allowed,
                        dir,
                    },
                    "shop",
                );
                assert_eq!(
                    format!("{result:?}").contains("apply shop --dir 'a b' --allow"),
                    is_refused
                );
                assert_eq!(result.is_err(), is_refused, "{now} {edition:?}");
                assert!(format!("{result:?}").contains(words), "{result:?}");
            }
        }
    }
}
