//! Compares a directory with the database's records.

use anyhow::bail;
use euston_project::migrations::hazards;

use super::folder::Migration;

/// An applied migration.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Record {
    pub(super) name: String,
    pub(super) checksum: String,
    pub(super) applied_at: String,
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
    /// The records without a file.
    pub(super) missing: Vec<&'a Record>,
}

impl<'a> Plan<'a> {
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
        Self { files, missing }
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
                    "{path} has changed since it was applied at {}. Put the change into a new file, or accept it without running it: {mark}",
                    record.applied_at
                ),
                State::Renamed(record) => bail!(
                    "{path} was already applied as {}. Restore that name, or accept the new one: {mark}",
                    record.name
                ),
            }
        }
        Ok(pending)
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let last = self
            .files
            .iter()
            .rposition(|(_, state)| matches!(state, State::Applied(_)));
        let late = self.files[..last.unwrap_or(0)]
            .iter()
            .filter(|(_, state)| *state == State::Pending);
        let mut warnings = Vec::from_iter(late.map(|(file, _)| {
            format!(
                "{} runs out of order: a later migration is already applied",
                file.path.display()
            )
        }));
        if !self.missing.is_empty() {
            let names = Vec::from_iter(self.missing.iter().map(|record| record.name.as_str()));
            warnings.push(format!(
                "the database has migrations that the directory lacks: {}",
                names.join(", ")
            ));
        }
        warnings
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
mod tests {
    use super::*;

    fn files(all: &str) -> Vec<Migration> {
        let all = all.split('|').map(|file| file.split_once('=').unwrap());
        all.map(|(name, text)| Migration::new(name.into(), name.into(), text).unwrap())
            .collect()
    }

    #[test]
    fn only_new_files_are_pending_and_other_differences_are_reported() {
        let record = |file: Migration| Record {
            name: file.name,
            checksum: file.checksum,
            applied_at: String::new(),
        };
        let records = Vec::from_iter(files("1=a;\nb;\n|3=c").into_iter().map(record));
        for (now, expected) in [
            ("1=a;\r\nb;|3=c\r\n|4=c|5=-- later", "[\"4\"] []"),
            ("1=a;\nb;|2=x|3=c", "[\"2\"] [\"2 runs out of order"),
            (
                "1=a;\nb;",
                "[] [\"the database has migrations that the directory lacks: 3",
            ),
            ("1=a; b;|3=c|4=d", "1 has changed"),
            ("1=a;\nb;|4=c", "4 was already applied as 3"),
        ] {
            let files = files(now);
            let plan = Plan::new(&files, &records);
            let found = match plan.pending() {
                Ok(pending) => format!(
                    "{:?} {:?}",
                    Vec::from_iter(pending.iter().map(|file| &file.name)),
                    plan.warnings()
                ),
                Err(error) => error.to_string(),
            };
            assert!(found.starts_with(expected), "{now}: {found}");
        }
    }
}
