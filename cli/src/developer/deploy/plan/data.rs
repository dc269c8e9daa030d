//! Decides where a guest's SQLite databases and blobs are kept, and which databases its SQL addresses. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use euston_builder::project::FILE;
use euston_data::names::{
    APPLICATION_ANNOTATION, BLOBSTORE_LABEL, Bindings, LOCAL_ANNOTATION, SHARED_ANNOTATION,
};
use euston_project::migrations::{Hazard, hazards};
use euston_project::values::DEFAULT_LABEL;

use crate::developer::db::migrations::Folder;
use crate::developer::deploy::settings::Settings;

/// A SQLite database or the blob store of a guest.
pub(crate) struct Store {
    pub(crate) label: String,
    /// Where it is in the container unless it is replicated.
    pub(crate) path: String,
}

impl Store {
    pub(crate) fn blobs() -> Self {
        Self {
            label: BLOBSTORE_LABEL.to_owned(),
            path: "/blobstore".to_owned(),
        }
    }
}

/// SQL for the database of a label, with its files read.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Script {
    pub(crate) label: String,
    pub(crate) work: Work,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Work {
    /// A directory of migrations.
    Once(Folder),
    /// One `--sqlite`. Its origin is the file, or the start of the statement.
    Always { origin: String, sql: String },
}

impl Script {
    /// The flag or key that it comes from.
    pub(crate) fn setting(&self) -> &'static str {
        match self.work {
            Work::Once(_) => "stores.migrations",
            Work::Always { .. } => "--sqlite",
        }
    }

    fn warnings(&self) -> Vec<String> {
        let (origin, sql) = match &self.work {
            Work::Once(folder) => return folder.warnings.clone(),
            Work::Always { origin, sql } => (origin, sql),
        };
        let worst = hazards(sql).min_by_key(|hazard| !hazard.changes_rows);
        Vec::from_iter(worst.map(|Hazard { line, verb, changes_rows }| {
            let effect = if changes_rows { "can change rows again" } else { "fails the second time" };
            format!("{origin} runs at every deployment, and its {verb} in line {line} {effect}. To run it once, move it to the directory of stores.migrations in euston.toml")
        }))
    }
}

const SQLITE_FILES: &str = "stores.sqlite-files";

/// Scripts in order, by the name of their database.
pub(crate) type Migrations = BTreeMap<String, Vec<Script>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Data {
    /// For the pods. Empty if nothing is to be replicated or kept local.
    pub(crate) annotations: BTreeMap<String, String>,
    /// The names of the replicated SQLite databases.
    pub(crate) databases: BTreeSet<String>,
    pub(crate) migrations: Migrations,
    pub(crate) warnings: Vec<String>,
    has_sqlite_files: bool,
}

impl Data {
    pub(crate) fn new(
        settings: &Settings,
        application: &str,
        stores: &[Store],
        scripts: Vec<Script>,
    ) -> anyhow::Result<Self> {
        let is_on_volume = |store: &Store| {
            let mut mounts = settings.volumes.iter();
            mounts.any(|(_, mount)| Path::new(&store.path).starts_with(mount))
        };
        let check = |flag: &str, label: &str| {
            let Some(store) = stores.iter().find(|store| store.label == label) else {
                let known = Vec::from_iter(stores.iter().map(|store| &store.label));
                let others = match known.is_empty() {
                    true => ": its code uses none".to_owned(),
                    false => format!(", only {known:?}"),
                };
                let remedy = remedy(settings, flag, label);
                bail!(
                    "{flag}: the guest has no database with the label {label:?}{others}. {remedy}"
                );
            };
            ensure!(
                !is_on_volume(store),
                "{flag} needs a replicated database, but {label:?} is on a volume"
            );
            Ok(())
        };
        let mut data = Self::default();
        let mut annotate =
            |key: &str, value: &str| data.annotations.insert(key.to_owned(), value.to_owned());
        let without_volume = Vec::from_iter(stores.iter().filter(|store| !is_on_volume(store)));
        if settings.stores.local_data {
            annotate(LOCAL_ANNOTATION, "true");
        } else if !without_volume.is_empty() {
            annotate(APPLICATION_ANNOTATION, application);
        }
        let mut shared = Vec::new();
        for (label, name) in &settings.stores.databases {
            check("--database", label)?;
            shared.push(format!("{label}={name}"));
        }
        for label in BTreeSet::from_iter(settings.stores.sqlite_files.values()) {
            check(SQLITE_FILES, label)?;
            data.has_sqlite_files = true;
            // A component without a manifest has only the default database and those that are listed.
            if label != DEFAULT_LABEL
                && settings
                    .stores
                    .databases
                    .iter()
                    .all(|(other, _)| other != label)
            {
                let own = [(APPLICATION_ANNOTATION.to_owned(), application.to_owned())];
                shared.extend(
                    Bindings::of(&own.into())?.map(|own| format!("{label}={}", own.sqlite(label))),
                );
            }
        }
        if !shared.is_empty() {
            annotate(SHARED_ANNOTATION, &shared.join(","));
        }
        let bindings = Bindings::of(&data.annotations).context("--database")?;
        if let Some(bindings) = &bindings {
            let sqlite = without_volume
                .iter()
                .filter(|one| one.label != BLOBSTORE_LABEL);
            data.databases
                .extend(sqlite.map(|one| bindings.sqlite(&one.label)));
        }
        for script in scripts {
            let setting = script.setting();
            check(setting, &script.label)?;
            ensure!(
                script.label != BLOBSTORE_LABEL,
                "{setting}: {BLOBSTORE_LABEL} is not a SQLite database"
            );
            let bindings = bindings
                .as_ref()
                .with_context(|| format!("{setting} needs a replicated database"))?;
            data.warnings.extend(script.warnings());
            let name = bindings.sqlite(&script.label);
            data.migrations.entry(name).or_default().push(script);
        }
        if settings.stores.local_data {
            let labels = Vec::from_iter(without_volume.iter().map(|store| &store.label));
            data.warnings.push(match labels.is_empty() {
                true => "--local-data has no effect: the guest has no database or blob store outside a volume".to_owned(),
                false => format!("with --local-data, the data of {labels:?} is separate in each pod and is lost with it"),
            });
        }
        Ok(data)
    }

    /// Whether the pods ask for replicated data.
    pub(crate) fn is_replicated(&self) -> bool {
        self.annotations.contains_key(APPLICATION_ANNOTATION)
    }

    /// The warning for deploying without replication, which is disabled for the reason `why`.
    ///
    /// # Errors
    /// If a flag depends on replication.
    pub(crate) fn fall_back(&self, why: &str) -> anyhow::Result<String> {
        if let Some(script) = self.migrations.values().flatten().next() {
            bail!("cannot use {}: {why}", script.setting());
        }
        ensure!(!self.has_sqlite_files, "cannot use {SQLITE_FILES}: {why}");
        let is_shared = self.annotations.contains_key(SHARED_ANNOTATION);
        ensure!(!is_shared, "cannot use --database: {why}");
        Ok(format!(
            "{why}. SQLite databases and blobs are separate in each pod and are lost with it, unless they are on a --volume. Deploy again after the upgrade"
        ))
    }
}

/// How to remove the flag or key that names the database `label`.
fn remedy(settings: &Settings, flag: &str, label: &str) -> String {
    let Some(file) = settings.project.as_ref().map(|project| &project.file) else {
        return "Remove the flag".to_owned();
    };
    let line = match (flag, &file.migrations[..]) {
        ("--sqlite", _) if !file.base.sqlite.is_empty() => "its scripts in `sqlite`".to_owned(),
        ("--database", _) if file.base.databases.iter().any(|(own, _)| own == label) => {
            format!("`{label}` in `databases`")
        }
        ("--sqlite" | "--database", _) => return "Remove the flag".to_owned(),
        (SQLITE_FILES, _) => "`sqlite-files`".to_owned(),
        (_, [(_, directory)]) if label == DEFAULT_LABEL => {
            format!("the line `migrations = {directory:?}`")
        }
        _ => format!("`{label}` in `migrations`"),
    };
    format!("Remove {line} under [stores] in {FILE}")
}

#[cfg(test)]
mod tests {
    use euston_project::values::Sql;

    use super::*;

    /// For a guest with the databases `default` and `logs`. A file's content is its name.
    fn plan(flags: &str) -> anyhow::Result<Data> {
        let settings = Settings::example("", flags)?;
        let stores =
            [("default", "/.spin/sqlite_db.db"), ("logs", "/logs/a.db")].map(|(label, path)| {
                Store {
                    label: label.to_owned(),
                    path: path.to_owned(),
                }
            });
        let scripts = settings.stores.sqlite.iter().map(|sql| {
            let (label, sql) = match sql {
                Sql::Statement(sql) => (DEFAULT_LABEL, sql.clone()),
                Sql::File { path, label } => (label.as_str(), path.display().to_string()),
            };
            Script {
                label: label.to_owned(),
                work: Work::Always {
                    origin: String::new(),
                    sql,
                },
            }
        });
        Data::new(&settings, "shop", &stores, scripts.collect())
    }

    #[test]
    fn each_sqlite_file_gets_a_replicated_database() {
        let file = "edition = 2\nbuild = { adapter = 'python', entry = 'a' }\nstores.sqlite-files = { 'a.db' = 'default', 'b.db' = 'logs' }";
        let stores = ["default", "logs"].map(|label| Store {
            label: label.to_owned(),
            path: format!("/.spin/{label}"),
        });
        for (flags, expected) in [
            ("", "logs=shop.logs"),
            ("--database logs=audit", "logs=audit"),
        ] {
            let settings = Settings::example(file, flags).unwrap();
            let data = Data::new(&settings, "shop", &stores, Vec::new()).unwrap();
            assert_eq!(data.annotations[SHARED_ANNOTATION], expected);
            assert!(
                data.fall_back("old")
                    .unwrap_err()
                    .to_string()
                    .contains(SQLITE_FILES)
            );
        }
    }

    #[test]
    fn data_is_replicated_unless_all_of_it_is_on_volumes_or_local() {
        for (flags, expected, warnings) in [
            ("", true, 0),
            ("--volume c:/.spin", true, 0),
            ("--volume c:/.spin --volume d:/log", true, 0),
            ("--volume c:/.spin --volume d:/logs", false, 0),
            ("--local-data", false, 1),
            ("--sqlite VACUUM --sqlite UPDATE", true, 1),
        ] {
            let data = plan(flags).unwrap();
            assert_eq!(
                (data.is_replicated(), data.warnings.len()),
                (expected, warnings),
                "{flags}"
            );
        }
    }

    #[test]
    fn scripts_are_grouped_by_database_in_order() {
        let data = plan(
            "--sqlite @b.sql --sqlite @c.sql:logs --sqlite VACUUM --database logs=audit.default",
        )
        .unwrap();
        let found = data.migrations.iter().map(|(name, scripts)| {
            let scripts = Vec::from_iter(scripts.iter().map(|script| match &script.work {
                Work::Always { sql, .. } => sql.as_str(),
                Work::Once(_) => "",
            }));
            format!("{name}: {}", scripts.join(" "))
        });
        assert_eq!(
            Vec::from_iter(found),
            ["audit.default: c.sql", "shop.default: b.sql VACUUM"]
        );
    }

    #[test]
    fn a_guest_without_a_database_is_told_which_line_to_remove() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings::example("[stores]\nmigrations = 'sql'", "").unwrap();
        let script = Script {
            label: DEFAULT_LABEL.to_owned(),
            work: Work::Once(Folder::read(dir.path()).unwrap()),
        };
        let error = Data::new(&settings, "shop", &[], vec![script]).unwrap_err();
        let expected = "its code uses none. Remove the line `migrations = \"sql\"` under [stores] in euston.toml";
        assert!(error.to_string().ends_with(expected), "{error}");
    }

    #[test]
    fn flags_that_cannot_take_effect_are_errors() {
        for (flags, why) in [
            (
                "--sqlite @a.sql:orders",
                "no database with the label \"orders\"",
            ),
            ("--sqlite @a.sql:", "expected"),
            ("--sqlite @:logs", "expected"),
            ("--sqlite @a.sql --volume c:/.spin", "is on a volume"),
            ("--sqlite @a.sql --local-data", "cannot be used with"),
            ("--sqlite @a.sql --dry-run", "cannot be used with"),
            ("--database orders=a", "no database with the label"),
            ("--database logs=a --database logs=b", "listed twice"),
            ("--database logs=other/a", "invalid value"),
        ] {
            let error = format!("{:#}", plan(flags).unwrap_err());
            assert!(error.contains(why), "{flags}: {error}");
        }
        assert!(
            plan("")
                .unwrap()
                .fall_back("an upgrade")
                .unwrap()
                .contains("an upgrade")
        );
        for flags in ["--sqlite @a.sql", "--database logs=a"] {
            assert!(plan(flags).unwrap().fall_back("").is_err(), "{flags}");
        }
    }
}
