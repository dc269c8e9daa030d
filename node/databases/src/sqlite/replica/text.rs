//! What can be told about a call from its SQL, without a database.

use super::Work;
use crate::sqlite::script::{is_any, tokens};

const WRITES: [&str; 4] = ["insert", "update", "delete", "replace"];

fn starts_with(sql: &str, words: &[&str]) -> bool {
    tokens(sql).next().is_some_and(|first| is_any(first, words))
}

fn contains(sql: &str, words: &[&str]) -> bool {
    tokens(sql).any(|token| is_any(token, words))
}

fn is_single(sql: &str) -> bool {
    let mut rest = tokens(sql).skip_while(|token| *token != ";");
    rest.all(|token| token == ";")
}

pub(super) fn may_change_rows(sql: &str) -> bool {
    contains(sql, &WRITES)
}

pub(super) fn may_vacuum(sql: &str) -> bool {
    contains(sql, &["vacuum"])
}

/// Whether a statement is one of these pragmas, with or without a schema.
pub(super) fn is_pragma(sql: &str, names: &[&str]) -> bool {
    starts_with(sql, &["pragma"]) && contains(sql, names)
}

/// Whether the statements are `VACUUM` and its settings, which cannot run in a transaction.
pub(super) fn is_only_vacuum<'a>(statements: impl Iterator<Item = &'a str>) -> bool {
    let mut rest = statements.filter(|sql| !is_pragma(sql, &["auto_vacuum", "page_size"]));
    rest.next().is_some_and(|sql| starts_with(sql, &["vacuum"])) && rest.next().is_none()
}

/// `false` if a statement of a script is meant to write.
pub(super) fn may_only_read(sql: &str) -> bool {
    starts_with(sql, &["select", "values", "with", "explain", "pragma"])
        || starts_with(
            sql,
            &["begin", "commit", "end", "rollback", "savepoint", "release"],
        )
}

/// A call that only ends a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// `COMMIT` or `END`.
    Commit,
    /// `ROLLBACK`, but not to a savepoint.
    Rollback,
}

impl Work {
    /// Whether it is likely to need the writer lock at once.
    pub(super) fn starts_with_write(&self) -> bool {
        match self {
            Self::Sql(sql, _) => starts_with(sql, &WRITES) || starts_with(sql, &["begin"]),
            Self::Scripts(_) => false,
        }
    }

    /// Whether it has no effect if the database is full.
    pub(super) fn is_atomic(&self) -> bool {
        match self {
            Self::Sql(sql, _) => is_single(sql),
            Self::Scripts(_) => true,
        }
    }

    /// How it ends a transaction, if it does nothing else.
    pub fn end(&self) -> Option<End> {
        let Self::Sql(sql, _) = self else { return None };
        let end = match tokens(sql).next()? {
            first if is_any(first, &["commit", "end"]) => End::Commit,
            first if is_any(first, &["rollback"]) && !contains(sql, &["to"]) => End::Rollback,
            _ => return None,
        };
        is_single(sql).then_some(end)
    }

    /// `false` if it certainly commits no change.
    pub fn may_commit(&self, in_transaction: bool) -> bool {
        let Self::Sql(sql, _) = self else { return true };
        let is_harmless = match in_transaction {
            true => !starts_with(sql, &["commit", "end", "release"]),
            false => {
                starts_with(sql, &["select", "values", "begin"])
                    || starts_with(sql, &["with"]) && !may_change_rows(sql)
            }
        };
        !(is_harmless && is_single(sql))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};
    use rusqlite::fallible_iterator::FallibleIterator;

    fn work(sql: &str) -> Work {
        Work::Sql(sql.into(), Vec::new())
    }

    #[test]
    fn calls_are_classified_by_their_keywords() {
        for (sql, end, alone, in_transaction) in [
            ("/* a */ select ';delete' -- ; x", None, false, false),
            ("SELECT 1; DELETE FROM t", None, true, true),
            ("WITH a AS (SELECT 1) SELECT * FROM a;;", None, false, false),
            ("WITH a AS (SELECT 1) DELETE FROM t", None, true, false),
            ("BEGIN IMMEDIATE", None, false, false),
            ("End Transaction;", Some(End::Commit), true, true),
            ("ROLLBACK", Some(End::Rollback), true, false),
            ("ROLLBACK TO a", None, true, false),
            ("ROLLBACK; DELETE FROM t", None, true, true),
            ("RELEASE a", None, true, true),
        ] {
            let work = work(sql);
            let found = (work.end(), work.may_commit(false), work.may_commit(true));
            assert_eq!(found, (end, alone, in_transaction), "{sql}");
        }
    }

    #[test]
    fn sqlite_finds_no_write_in_a_call_that_commits_nothing() {
        let connection = rusqlite::Connection::open_in_memory().unwrap();
        connection.execute_batch("CREATE TABLE t (a)").unwrap();
        let parts = [
            "'",
            "\"",
            "`",
            "[",
            "]",
            "--",
            "/*",
            "*/",
            "\n",
            " ",
            "é",
            ";",
            ";DELETE FROM t",
            ",$a(",
            ")",
        ];
        let (mut random, mut writes) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..20_000 {
            let rest = (0..random.random_range(0..7)).map(|_| *parts.choose(&mut random).unwrap());
            let sql = format!("SELECT 1 {}", rest.collect::<String>());
            let mut batch = rusqlite::Batch::new(&connection, &sql);
            // A statement with parameters runs only if it is the only one.
            let mut next = || {
                batch
                    .next()
                    .ok()?
                    .filter(|next| next.parameter_count() == 0)
            };
            let has_write = std::iter::from_fn(&mut next).any(|next| !next.readonly());
            assert!(work(&sql).may_commit(false) || !has_write, "{sql:?}");
            writes += usize::from(has_write);
        }
        assert!(writes > 100, "{writes}");
    }
}
