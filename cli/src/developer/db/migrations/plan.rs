//! Compares a directory with the database's records.

use anyhow::{bail, ensure};
use euston_project::migrations::{hazards, sort_key};

use super::folder::Migration;

/// An applied migration.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Record {
    pub(super) name: String,
    pub(super) checksum: String,
    pub(super) applied_at: String,
    /// Whether another record has taken its place.
    pub(super) is_squashed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State<'a> {
    Pending,
    /// It has no statement yet, and is not recorded until it has one.
    Empty,
    Applied(&'a Record),
    Changed(&'a Record),
    /// Its text was applied under a name that no file has any more.
    Renamed(&'a Record),
}

pub(super) struct Plan<'a> {
    pub(super) files: Vec<(&'a Migration, State<'a>)>,
    /// The records without a file, apart from the squashed ones.
    pub(super) missing: Vec<&'a Record>,
    pub(super) squashed: Vec<&'a Record>,
    /// For each missing record, the index of the first file that follows it both by name and in the database.
    successors: Vec<Option<usize>>,
}

/// `cents` for `0003_cents` and for Flyway's `V3__cents`.
fn description(name: &str) -> &str {
    let number = name.find(|c: char| c.is_ascii_digit()).unwrap_or(0);
    name[number..].trim_start_matches(|c: char| !c.is_alphabetic())
}

impl<'a> Plan<'a> {
    /// `records` are in the order in which they were applied.
    pub(super) fn new(migrations: &'a [Migration], records: &'a [Record]) -> Self {
        let mut missing = Vec::from_iter(
            records
                .iter()
                .filter(|record| migrations.iter().all(|file| file.name != record.name)),
        );
        let mut state =
            |file: &Migration| match records.iter().find(|record| record.name == file.name) {
                Some(record) if record.checksum == file.checksum => State::Applied(record),
                Some(record) => State::Changed(record),
                None if file.script.is_empty => State::Empty,
                None => match missing
                    .iter()
                    .position(|record| record.checksum == file.checksum)
                {
                    Some(at) => State::Renamed(missing.remove(at)),
                    None => State::Pending,
                },
            };
        let files = migrations.iter().map(|file| (file, state(file))).collect();
        let (squashed, missing): (Vec<&Record>, _) =
            missing.into_iter().partition(|record| record.is_squashed);
        let position = |name: &str| records.iter().position(|record| record.name == name);
        let places = Vec::from_iter(
            migrations
                .iter()
                .map(|file| (position(&file.name), sort_key(&file.name))),
        );
        let successor = |record: &&Record| {
            let (at, key) = (position(&record.name), sort_key(&record.name));
            places.iter().position(|file| file.0 > at && file.1 > key)
        };
        Self {
            successors: missing.iter().map(successor).collect(),
            files,
            missing,
            squashed,
        }
    }

    /// # Errors
    /// If an applied file was changed or renamed.
    pub(super) fn pending(&self) -> anyhow::Result<Vec<&'a Migration>> {
        let mut pending = Vec::new();
        for (file, state) in &self.files {
            let (path, mark) = (
                file.path.display(),
                format!("`euston db migrations mark --file {}`", file.name),
            );
            match state {
                State::Pending => pending.push(*file),
                State::Empty | State::Applied(_) => {}
                State::Changed(record) => bail!(
                    "{path} has changed since it was applied at {}. Put the change into a new file, or accept it without running it: {mark}{}",
                    record.applied_at,
                    if self.missing.is_empty() {
                        ""
                    } else {
                        ". If it replaces other files, use `euston db migrations squash`"
                    }
                ),
                State::Renamed(record) => bail!(
                    "{path} was already applied as {}. Restore that name, or accept the new one: {mark}",
                    record.name
                ),
            }
        }
        Ok(pending)
    }

    fn index(&self, file: &Migration) -> Option<usize> {
        self.files.iter().position(|(one, _)| one.name == file.name)
    }

    pub(super) fn is_out_of_order(&self, file: &Migration) -> bool {
        self.index(file)
            < self
                .files
                .iter()
                .rposition(|(_, state)| matches!(state, State::Applied(_)))
    }

    /// The missing records whose statements the file could have.
    ///
    /// A squash keeps the order of statements, so it cannot move them past an applied file that remains. A record before such a file was
    /// pruned, unless only its number has changed.
    pub(super) fn could_repeat(&self, file: &Migration) -> Vec<&'a Record> {
        let (at, own) = (self.index(file), description(&file.name));
        let all = self.missing.iter().zip(&self.successors);
        all.filter(|(record, successor)| {
            successor.is_none()
                || at <= **successor
                || !own.is_empty() && own == description(&record.name)
        })
        .map(|(record, _)| *record)
        .collect()
    }

    /// The records that the `marked` files replace: those that they could repeat, and no other pending file could.
    pub(super) fn replaced_by(
        &self,
        marked: &[(&'a Migration, State<'a>)],
    ) -> Vec<(&'a Record, &'a Migration)> {
        let (mut replaced, mut undecided) = (Vec::new(), Vec::new());
        for (file, state) in &self.files {
            match (state, marked.iter().any(|(one, _)| one.name == file.name)) {
                (State::Pending, true) => {
                    replaced.extend(
                        self.could_repeat(file)
                            .into_iter()
                            .map(|record| (record, *file)),
                    );
                }
                (State::Pending, false) => undecided.extend(self.could_repeat(file)),
                _ => {}
            }
        }
        replaced.retain(|(record, _)| !undecided.contains(record));
        replaced
    }

    /// The missing records up to `last`, which is a migration's name or former path.
    ///
    /// # Errors
    /// If the database lacks `last`, and so a part of the file.
    pub(super) fn squashed_by(
        &self,
        (file, state): (&Migration, State<'a>),
        last: &str,
    ) -> anyhow::Result<Vec<&'a Record>> {
        let is_last = |name: &str| {
            last.split('/')
                .any(|part| matches!(part.strip_prefix(name), Some("" | ".sql" | ".up.sql")))
        };
        ensure!(
            !self
                .files
                .iter()
                .any(|(other, _)| other.name != file.name && is_last(&other.name)),
            "{last} is still in the directory; delete the files that {} replaces",
            file.name
        );
        let own = match state {
            State::Empty => bail!("{} has no statement", file.path.display()),
            State::Pending => None,
            State::Applied(record) | State::Changed(record) | State::Renamed(record) => {
                Some(record)
            }
        };
        let mut known = self.missing.iter().chain(&self.squashed).chain(&own);
        let Some(last) = known.find(|record| is_last(&record.name)) else {
            bail!(
                "it has not applied {last}. If it has some of the replaced migrations, first apply the others from a checkout before the squash. If it has none, it needs no squash"
            );
        };
        let (end, mut replaced) = (sort_key(&last.name), self.could_repeat(file));
        replaced.retain(|record| sort_key(&record.name) < end);
        replaced.extend(
            self.missing
                .iter()
                .copied()
                .filter(|record| *record == *last),
        );
        Ok(replaced)
    }
}

/// The place of the first statement that would change rows again, had it run before.
pub(super) fn first_change_of_rows(migrations: &[Migration]) -> Option<String> {
    migrations.iter().find_map(|file| {
        let hazard = hazards(&file.script.sql).find(|hazard| hazard.changes_rows)?;
        Some(format!(
            "the {} in {}, line {}",
            hazard.verb,
            file.path.display(),
            hazard.line
        ))
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// From `NAME=TEXT|...`. The text defaults to the name.
    pub(crate) fn files(all: &str) -> Vec<Migration> {
        let all = all
            .split_terminator('|')
            .map(|file| file.split_once('=').unwrap_or((file, file)));
        all.map(|(name, text)| Migration::new(name.into(), name.into(), text).unwrap())
            .collect()
    }

    /// A name that starts with `~` is squashed.
    pub(crate) fn records(all: &str) -> Vec<Record> {
        Vec::from_iter(files(all).into_iter().map(|file| Record {
            name: file.name.replace('~', ""),
            checksum: file.checksum,
            applied_at: String::new(),
            is_squashed: file.name.starts_with('~'),
        }))
    }

    fn names<'a>(records: impl IntoIterator<Item = &'a Record>) -> String {
        Vec::from_iter(records.into_iter().map(|record| &*record.name)).join("|")
    }

    #[test]
    fn only_new_files_are_pending_and_other_differences_are_reported() {
        let records = records("1=a;\nb;\n|3=c");
        for (now, expected) in [
            ("1=a;\r\nb;|3=c\r\n|4=c|5=-- later", "[\"4\"]"),
            ("1=a;\nb;", "[]"),
            ("1=a; b;|3=c|4=d", "1 has changed"),
            ("1=a;\nb;|4=c", "4 was already applied as 3"),
        ] {
            let found = match Plan::new(&files(now), &records).pending() {
                Ok(pending) => format!(
                    "{:?}",
                    Vec::from_iter(pending.iter().map(|file| &file.name))
                ),
                Err(error) => error.to_string(),
            };
            assert!(found.starts_with(expected), "{now}: {found}");
        }
    }

    #[test]
    fn a_pending_file_could_repeat_a_missing_one_unless_that_was_pruned() {
        for (case, applied, now, expected) in [
            ("joined", "1|3", "1_all", "1|3"),
            ("joined under a new number", "1|3", "4_all", "1|3"),
            ("joined in part", "1|2|3|4|5", "2|3_all|5", "3|4"),
            ("renamed", "1|3", "1|4", "3"),
            ("renumbered in a merge", "3_a|3_b", "3_b|4_a", "3_a"),
            ("applied late, then renamed", "3|2", "3|4", "2"),
            ("renamed after a squash", "~1|2|1_all", "1_all|3", "2"),
            ("checkout before the squash", "1_all|4", "1|4", "1_all"),
            ("new database", "", "1_all", ""),
            ("pruned", "8|9|10", "10|11", ""),
            ("pruned in the middle", "1|2|3", "1|3|4", ""),
            ("squashed", "~1|~3|1_all", "1_all|4", ""),
        ] {
            let (files, records) = (files(now), records(applied));
            let plan = Plan::new(&files, &records);
            assert_eq!(
                names(plan.could_repeat(plan.pending().unwrap()[0])),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn a_squash_needs_its_last_migration_and_replaces_no_later_one() {
        for (applied, now, expected) in [
            ("1|3|4", "1_all", "1|3."),
            ("1|3", "1=all", "3."),
            ("1|3", "3=all", "1."),
            ("~1|~3|1_all", "1_all", "."),
            ("1", "1_all", "it has not applied"),
            ("", "1_all", "it has not applied"),
            ("1|3", "1_all|3", "sql/3.sql is still in"),
            ("1|3", "1_all=", "1_all has no statement"),
        ] {
            let (files, records) = (files(now), records(applied));
            let plan = Plan::new(&files, &records);
            let found = plan.squashed_by(plan.files[0], "sql/3.sql");
            let found = found.map_or_else(|error| error.to_string(), |all| names(all) + ".");
            assert!(found.starts_with(expected), "{applied} {now}: {found}");
        }
    }

    #[test]
    fn marking_one_file_does_not_decide_for_another() {
        for (now, expected) in [("1_all", "1|3"), ("1_all|4", "")] {
            let (files, records) = (files(now), records("1|3"));
            let plan = Plan::new(&files, &records);
            assert_eq!(
                names(plan.replaced_by(&plan.files[..1]).iter().map(|one| one.0)),
                expected
            );
        }
    }
}
