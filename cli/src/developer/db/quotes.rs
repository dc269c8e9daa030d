//! Finds unknown columns in double quotes, which SQLite [reads as strings](https://sqlite.org/quirks.html#dblquote). No I/O.
//!
//! Each statement is compiled against an empty copy of the schema, with backticks in place of its double quotes. Turning
//! `SQLITE_DBCONFIG_DQS_DML` off instead would also break the stored views and triggers that rely on such strings.

use std::time::{Duration, Instant};

use euston_sql::{Statement, is_any, statements, tokens, tokens_and_comments};
use rusqlite::Connection;

const TIME_MAX: Duration = Duration::from_secs(120);
/// Every session of a replicated database has this table, but no schema lists it.
const EVENTS: &str =
    "CREATE TABLE IF NOT EXISTS euston_events (type, data, id, source, broker, attributes)";
/// Changing `temp_store` drops the temporary tables.
const NEW_SESSION: &str = "PRAGMA temp_store = FILE; PRAGMA temp_store = MEMORY; PRAGMA legacy_alter_table = OFF; PRAGMA foreign_keys = OFF";

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(super) enum Finding {
    #[error(
        "{0} (SQLite reads an unknown name in double quotes as a string; correct the name, or use single quotes)"
    )]
    UnknownColumn(String),
    #[error("{0} (so names in double quotes cannot be checked)")]
    Unchecked(String),
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// Reads or changes rows.
    Query,
    /// `CREATE TABLE ... AS`, with the offset of its query.
    TableFromQuery(usize),
    Index,
    /// Any other statement that affects the schema.
    Schema,
    /// Never compiled, because it could name a local file.
    Other,
}

impl Kind {
    fn of(sql: &str) -> Self {
        let words = tokens(sql).filter(|word| !is_any(word, &["temp", "temporary", "unique"]));
        let words = Vec::from_iter(words.take(2).map(str::to_ascii_lowercase));
        match Vec::from_iter(words.iter().map(String::as_str))[..] {
            [
                "select" | "values" | "with" | "insert" | "replace" | "update" | "delete",
                ..,
            ] => Self::Query,
            ["create", "index"] => Self::Index,
            ["create", "table"] => tokens_and_comments(sql)
                .take_while(|(_, token)| *token != "(")
                .find(|(_, token)| is_any(token, &["as"]))
                .map_or(Self::Schema, |(at, word)| {
                    Self::TableFromQuery(at + word.len())
                }),
            ["create" | "alter" | "drop", ..]
            | [
                "begin" | "commit" | "end" | "savepoint" | "release" | "rollback",
                ..,
            ]
            | ["pragma", "legacy_alter_table"] => Self::Schema,
            ["attach", "':memory:'" | "''"]
                if tokens(sql).nth(2).is_some_and(|word| is_any(word, &["as"])) =>
            {
                Self::Schema
            }
            _ => Self::Other,
        }
    }
}

fn is_checked(sql: &str) -> bool {
    tokens(sql).any(|token| token.starts_with('"'))
        && !matches!(Kind::of(sql), Kind::Schema | Kind::Other)
}

/// Whether [`EmptyCopy::check`] could have a finding.
pub(super) fn needs_check(script: &str) -> bool {
    script.contains('"') && statements(script).any(|statement| is_checked(statement.text))
}

/// Every token stays on its line.
fn with_backticks(sql: &str) -> String {
    let (mut result, mut copied) = (String::new(), 0);
    for (at, token) in tokens_and_comments(sql) {
        let Some(name) = token
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'))
        else {
            continue;
        };
        // A doubled quote splits a name into adjacent tokens.
        let start = if sql[..at].ends_with('"') { "" } else { " `" };
        let end = if sql[at + token.len()..].starts_with('"') {
            "\""
        } else {
            "` "
        };
        result.extend([&sql[copied..at], start, &name.replace('`', "``"), end]);
        copied = at + token.len();
    }
    result + &sql[copied..]
}

/// A database's schema without its rows.
pub(super) struct EmptyCopy {
    connection: Connection,
}

impl EmptyCopy {
    /// `schema` has the `CREATE` statements, in an order in which they can run.
    pub(super) fn new(schema: &[String]) -> rusqlite::Result<Self> {
        let mut connection = Connection::open_in_memory()?;
        let deadline = Instant::now() + TIME_MAX;
        connection.progress_handler(10_000, Some(move || Instant::now() > deadline))?;
        euston_databases::sqlite::provide_math(&connection)?;
        for sql in schema.iter().filter_map(|sql| statements(sql).next()) {
            if matches!(Kind::of(sql.text), Kind::Schema | Kind::Index) {
                // SQLite creates its internal and shadow tables itself. The use of any other absent object becomes a finding.
                let _ = connection.execute_batch(sql.text);
            }
        }
        connection.execute_batch(NEW_SESSION)?;
        Ok(Self { connection })
    }

    /// Forgets what does not outlast a session.
    pub(super) fn end_session(&self) -> rusqlite::Result<()> {
        if !self.connection.is_autocommit() {
            self.connection.execute_batch("COMMIT")?;
        }
        self.connection.execute_batch(NEW_SESSION)
    }

    /// Returns the script's first finding, and makes its changes to the schema.
    pub(super) fn check(&self, script: &str) -> Option<Finding> {
        let (mut finding, mut first_failure) = (None, None);
        let compile = |sql: &str| self.with_events(|| self.connection.prepare(sql).map(drop));
        let run = |sql: &str| self.with_events(|| self.connection.execute_batch(sql));
        for statement in statements(script) {
            let sql = statement.text;
            if finding.is_none() && is_checked(sql) {
                let strict = with_backticks(sql);
                finding = match compile(sql) {
                    Ok(()) => compile(&strict).err().map(|error| {
                        Finding::UnknownColumn(locate(script, statement, &strict, &error))
                    }),
                    Err(error) => Some(Finding::Unchecked(
                        first_failure
                            .take()
                            .unwrap_or_else(|| locate(script, statement, sql, &error)),
                    )),
                };
            }
            let result = match Kind::of(sql) {
                Kind::Query | Kind::Other => Ok(()),
                Kind::Index | Kind::Schema => run(sql),
                Kind::TableFromQuery(at) => {
                    let (start, query) = (&sql[..at], sql[at..].trim_end_matches(';'));
                    compile(sql)
                        .and_then(|()| run(&format!("{start} SELECT * FROM ({query}\n) LIMIT 0")))
                }
            };
            if let Err(error) = result {
                first_failure.get_or_insert_with(|| locate(script, statement, sql, &error));
            }
        }
        finding
    }

    /// Adds [`EVENTS`] only when it is used, because a script may create a table of that name.
    fn with_events(&self, call: impl Fn() -> rusqlite::Result<()>) -> rusqlite::Result<()> {
        match call() {
            Err(error)
                if error
                    .to_string()
                    .to_ascii_lowercase()
                    .contains("euston_events") =>
            {
                self.connection.execute_batch(EVENTS).and_then(|()| call())
            }
            result => result,
        }
    }
}

/// `compiled` is the form of the statement to which the error's offset refers.
fn locate(
    script: &str,
    statement: Statement<'_>,
    compiled: &str,
    error: &rusqlite::Error,
) -> String {
    let (message, at) = match error {
        rusqlite::Error::SqlInputError { msg, offset, .. } => {
            (msg.clone(), usize::try_from(*offset).unwrap_or(0))
        }
        error => (error.to_string(), 0),
    };
    let line = 1 + script[..statement.offset].matches('\n').count();
    Statement {
        offset: 0,
        ..statement
    }
    .describe((compiled, line), &message, at)
}

#[cfg(test)]
mod tests {
    use rusqlite::config::DbConfig::SQLITE_DBCONFIG_DQS_DML;

    use super::*;

    fn copy() -> EmptyCopy {
        let schema = [
            "CREATE VIRTUAL TABLE f USING fts5(body)",
            "CREATE TABLE f_data (id, block)",
            r#"CREATE TABLE t (a CHECK (a <> "bad"), "a""a", "a`")"#,
            r#"CREATE VIEW v AS SELECT "text" AS b"#,
            r#"CREATE TRIGGER g AFTER INSERT ON t BEGIN UPDATE t SET a = "new"; END"#,
        ];
        EmptyCopy::new(&schema.map(str::to_owned)).unwrap()
    }

    #[test]
    fn known_columns_and_stored_strings_pass() {
        for sql in [
            r#"INSERT INTO "t" ("a") SELECT "b" || '"x"' FROM v -- "y""#,
            r#"SELECT "body" AS "c", sqrt("rowid") FROM f ORDER BY "c""#,
            r#"ALTER TABLE t ADD c DEFAULT "x"; ALTER TABLE t RENAME TO u; UPDATE u SET a = "c""#,
            r#"CREATE TABLE u AS WITH n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n) SELECT "i" FROM n; SELECT "i" FROM u"#,
            r#"SAVEPOINT s; DROP TABLE t; ROLLBACK TO s; SELECT "a" FROM t"#,
            r#"INSERT INTO "euston_events" ("type", "data") SELECT 'a', "a" FROM t"#,
            r#"ATTACH '' AS o; CREATE TABLE o.u (c); SELECT "c" FROM o.u"#,
        ] {
            assert!(needs_check(sql), "{sql}");
            assert_eq!(copy().check(sql), None, "{sql}");
        }
    }

    #[test]
    fn an_unknown_column_is_found_at_its_line() {
        for sql in [
            "UPDATE \"t\"\nSET a = \"x\"",
            "SELECT 1;\nDELETE FROM t WHERE \"x\" IS NOT NULL",
            "CREATE TABLE u (x);\nINSERT INTO u (\"x\") SELECT \"x\" FROM t",
            "\nCREATE TEMP TABLE u AS SELECT \"x\" FROM t",
            "\nCREATE UNIQUE INDEX i ON t (\"x\")",
        ] {
            let found = copy().check(sql);
            let is_right = matches!(&found, Some(Finding::UnknownColumn(why)) if why.starts_with("line 2: no such column: x,"));
            assert!(is_right, "{sql}: {found:?}");
        }
    }

    #[test]
    fn a_statement_that_does_not_compile_is_reported_and_no_file_is_written() {
        let (copy, dir) = (copy(), tempfile::tempdir().unwrap());
        let path = dir.path().join("a").display().to_string();
        let script = format!(
            "VACUUM INTO '{path}'; ATTACH '' || '{path}' AS o; CREATE TABLE o.u (c); CREATE TEMP TABLE u (c)"
        );
        assert_eq!(copy.check(&script), None);
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        copy.end_session().unwrap();
        let found = copy.check(r#"SELECT "c" FROM u"#);
        assert!(matches!(found, Some(Finding::Unchecked(_))), "{found:?}");
    }

    #[test]
    fn every_short_expression_passes_exactly_if_strict_sqlite_accepts_it() {
        let (copy, oracle) = (copy(), copy().connection);
        oracle
            .set_db_config(SQLITE_DBCONFIG_DQS_DML, false)
            .unwrap();
        let parts = ["", "\"a\"", "\"", "a", "`", "'", "é", ","];
        for number in 0..1_usize << 15 {
            let text = String::from_iter((0..5).map(|at| parts[(number >> (3 * at)) & 7]));
            let sql = format!("SELECT \"a\", {text} FROM t");
            assert_eq!(
                copy.check(&sql).is_none(),
                oracle.prepare(&sql).is_ok(),
                "{sql}"
            );
        }
    }
}
