//! What the words of a command show about its purpose.

use super::step::Step;
use crate::tree::{extension, file_name};

/// Parts of the words of a command that concerns a database's migrations.
const MIGRATES: &[&str] = &[
    "migrate",
    "migration:run",
    "migration:up",
    "upgrade",
    "apply",
];
/// Terms of a command that removes a schema or data.
const REVERTS: &[&str] = &[
    "rollback",
    "undo",
    "down",
    "downgrade",
    "revert",
    "reset",
    "refresh",
    "fresh",
    "redo",
    "drop",
    "zero",
    "flush",
    "wipe",
    "truncate",
];
/// Subcommands and options that leave the schema as it is.
const INSPECTS: &[&str] = &[
    "status",
    "check",
    "plan",
    "list",
    "show",
    "showmigrations",
    "sqlmigrate",
    "pending",
    "current",
    "currentversion",
    "heads",
    "history",
    "version",
    "dry-run",
    "sql",
    "fake",
    "stamp",
    "unlock",
    "help",
];
/// Subcommands that write a new migration.
const GENERATES: &[&str] = &["make", "create", "generate", "new", "diff"];
/// Parts of the names of processes that run beside a server.
const WORKERS: &[&str] = &[
    "worker", "job", "queue", "consume", "beat", "schedul", "cron", "clock", "huey",
];

pub(crate) fn is_worker_name(name: &str) -> bool {
    WORKERS
        .iter()
        .any(|part| name.to_lowercase().contains(part))
}

impl Step {
    /// Its words without paths and values, and the name of its script in a `package.json`.
    fn terms(&self) -> Vec<String> {
        let is_script =
            |word: &str| ["py", "js", "mjs", "cjs", "ts", "sh"].contains(&extension(word));
        let words =
            self.words
                .iter()
                .enumerate()
                .filter_map(|(index, word)| match word.split_once('=') {
                    Some((name, _)) => name.starts_with('-').then_some(name),
                    None => (index == 0 || is_script(word) || !word.contains('/'))
                        .then(|| file_name(word)),
                });
        words
            .chain(self.script.as_deref())
            .map(str::to_lowercase)
            .collect()
    }

    fn has_subcommand(&self, names: &[&str]) -> bool {
        let is_named = |term: &String| {
            term.trim_start_matches('-')
                .split(':')
                .any(|part| names.contains(&part))
        };
        self.terms().iter().skip(1).any(is_named)
    }

    /// Whether it applies, reverts, lists or writes migrations.
    pub(crate) fn concerns_migrations(&self) -> bool {
        let mut words = self.words.iter().filter(|word| !word.contains('='));
        !self.is_background
            && words.any(|word| MIGRATES.iter().any(|part| file_name(word).contains(part)))
    }

    /// Whether it may remove a schema or data.
    pub(crate) fn reverts(&self) -> bool {
        let is_named = |term: &String| {
            term.split(|c: char| !c.is_alphanumeric())
                .any(|part| REVERTS.contains(&part))
        };
        self.terms()
            .iter()
            .filter(|term| !term.starts_with("--no"))
            .any(is_named)
    }

    /// False if it reverts, inspects or writes migrations.
    pub(crate) fn suits_release(&self) -> bool {
        // With Flask-Migrate and Aerich, `migrate` writes one.
        let is_generator =
            self.words.windows(2).any(|pair| {
                ["db", "aerich"].contains(&file_name(&pair[0])) && pair[1] == "migrate"
            }) && self
                .words
                .iter()
                .any(|word| ["flask", "manage.py", "aerich"].contains(&file_name(word)));
        let has_topic = self.terms().iter().any(|term| term.contains("migrat"));
        !(self.reverts()
            || self.has_subcommand(INSPECTS)
            || is_generator
            || has_topic && self.has_subcommand(GENERATES))
    }

    /// Whether it applies migrations.
    pub(crate) fn migrates(&self) -> bool {
        self.concerns_migrations() && self.suits_release()
    }

    /// Whether it is named like a process that keeps running beside a server.
    pub(crate) fn is_named_worker(&self) -> bool {
        self.terms()
            .iter()
            .any(|term| !term.starts_with('-') && is_worker_name(term))
    }
}
