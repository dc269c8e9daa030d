//! Builds a SQLite file from a dump. A node cannot run every dump: one with a virtual table writes to the schema directly.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use anyhow::{anyhow, ensure};
use euston_machine::text_file::{self, Problem};
use euston_sql::{Statement, statements};
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Batch, Connection, ffi};

/// What is read at a time, unless a statement is longer.
const PART_BYTES: usize = 1 << 20;
/// The most text in memory: one statement, or a whole file whose encoding or line ends must be converted.
const TEXT_BYTES_MAX: u64 = 1 << 30;
/// Foreign keys are off as in the `sqlite3` shell, because a row can precede the one that it refers to.
const PRAGMAS: &str =
    "PRAGMA foreign_keys = OFF; PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY;
    PRAGMA locking_mode = EXCLUSIVE";

/// Runs the statements of `source` on the new file `target`.
pub(super) fn build(source: &Path, target: &Path) -> anyhow::Result<()> {
    let mut connection = super::file::open(target)?;
    connection.execute_batch(PRAGMAS)?;
    connection.authorizer(Some(deny_other_files))?;
    let mut input = BufReader::with_capacity(PART_BYTES, File::open(source)?);
    let start = input.fill_buf()?;
    let is_utf16 = matches!(start, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    // If the first line ends with LF alone, a later CR is data.
    if is_utf16 || start.iter().find(|byte| b"\r\n".contains(byte)) == Some(&b'\r') {
        let text = text_file::read_from(input, "", TEXT_BYTES_MAX).map_err(|error| error.cause)?;
        load(&connection, text.as_bytes(), PART_BYTES)?;
    } else {
        load(&connection, input, PART_BYTES)?;
    }
    ensure!(
        connection.is_autocommit(),
        "it has BEGIN without COMMIT, so it may be truncated"
    );
    connection.close().map_err(|(_, error)| error)?;
    // A new connection parses what was written to the schema.
    let connection = super::file::open(target)?;
    let has_schema: bool =
        connection.query_row("SELECT count(*) > 0 FROM sqlite_schema", [], |row| {
            row.get(0)
        })?;
    ensure!(has_schema, "it creates no table");
    Ok(())
}

/// `VACUUM` attaches "", and `VACUUM INTO` its target. The action is unknown if the name is an expression.
fn deny_other_files(context: AuthContext<'_>) -> Authorization {
    match context.action {
        AuthAction::Attach { filename: "" } => Authorization::Allow,
        AuthAction::Attach { .. }
        | AuthAction::Unknown {
            code: ffi::SQLITE_ATTACH,
            ..
        } => Authorization::Deny,
        _ => Authorization::Allow,
    }
}

fn load(connection: &Connection, mut input: impl Read, part_bytes: usize) -> anyhow::Result<()> {
    let (mut buffer, mut line) = (Vec::new(), 1);
    loop {
        ensure!(
            (buffer.len() as u64) < TEXT_BYTES_MAX,
            "the statement on line {line} is too long"
        );
        // Doubling keeps the time linear for a long statement.
        let wanted = part_bytes.max(buffer.len());
        let is_last = input
            .by_ref()
            .take(wanted as u64)
            .read_to_end(&mut buffer)?
            < wanted;
        let line_at = |at: usize| line + buffer[..at].iter().filter(|byte| **byte == b'\n').count();
        let text = match std::str::from_utf8(&buffer) {
            Ok(text) => text,
            // The part ends inside a character.
            Err(error) if error.error_len().is_none() && !is_last => {
                std::str::from_utf8(&buffer[..error.valid_up_to()])?
            }
            Err(error) => return Err(Problem::NotUtf8(line_at(error.valid_up_to())).into()),
        };
        if let Some(at) = text.find('\0') {
            return Err(Problem::Nul(line_at(at)).into());
        }
        let mut done = 0;
        for statement in statements(text) {
            let end = statement.offset + statement.text.len();
            if end < text.len() || is_last {
                run(connection, statement.text)
                    .map_err(|error| locate(error, statement, (text, line)))?;
                done = end;
            }
        }
        if is_last {
            return Ok(());
        }
        line = line_at(done);
        buffer.drain(..done);
    }
}

fn run(connection: &Connection, sql: &str) -> rusqlite::Result<()> {
    let mut batch = Batch::new(connection, sql);
    while let Some(mut statement) = batch.next()? {
        let mut rows = statement.query([])?;
        while rows.next()?.is_some() {}
    }
    Ok(())
}

fn locate(error: rusqlite::Error, statement: Statement<'_>, part: (&str, usize)) -> anyhow::Error {
    anyhow!(match error {
        rusqlite::Error::SqlInputError { msg, offset, .. } =>
            statement.describe(part, &msg, offset as usize),
        error => statement.describe(part, &error.to_string(), 0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In the form of `sqlite3 .dump`.
    const FTS5: &str = "PRAGMA page_size=8192; PRAGMA auto_vacuum=2;
BEGIN TRANSACTION;
PRAGMA writable_schema=ON;
INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',0,'CREATE VIRTUAL TABLE f USING fts5(a)');
CREATE TABLE IF NOT EXISTS 'f_data'(id INTEGER PRIMARY KEY, block BLOB);
INSERT INTO f_data VALUES(1,X'');
INSERT INTO f_data VALUES(10,X'00000000000000');
CREATE TABLE IF NOT EXISTS 'f_idx'(segid, term, pgno, PRIMARY KEY(segid, term)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS 'f_content'(id INTEGER PRIMARY KEY, c0);
CREATE TABLE IF NOT EXISTS 'f_docsize'(id INTEGER PRIMARY KEY, sz BLOB);
CREATE TABLE IF NOT EXISTS 'f_config'(k PRIMARY KEY, v) WITHOUT ROWID;
INSERT INTO f_config VALUES('version',4);
PRAGMA writable_schema=OFF;
COMMIT;
";

    fn built(dir: &Path, dump: &[u8]) -> anyhow::Result<Connection> {
        std::fs::write(dir.join("dump.sql"), dump)?;
        build(&dir.join("dump.sql"), &dir.join("db"))?;
        Ok(Connection::open(dir.join("db"))?)
    }

    #[test]
    fn a_dump_with_fts5_and_page_settings_loads_in_each_encoding() {
        let windows = format!("\u{feff}{}", FTS5.replace('\n', "\r\n"));
        let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
        for dump in [FTS5.as_bytes(), windows.as_bytes(), &utf16] {
            let dir = tempfile::tempdir().unwrap();
            let db = built(dir.path(), dump).unwrap();
            db.execute_batch("INSERT INTO f VALUES ('oat bar')")
                .unwrap();
            let sql = "SELECT page_size + auto_vacuum FROM f('oat'), pragma_page_size, pragma_auto_vacuum";
            assert_eq!(db.query_row(sql, [], |row| row.get(0)), Ok(8194));
        }
    }

    #[test]
    fn values_and_line_numbers_do_not_depend_on_the_parts() {
        let dump =
            "CREATE TABLE t (a); -- a; b\n/* ; */ CREATE TRIGGER g DELETE ON t BEGIN SELECT 1; END;
            INSERT INTO t VALUES ('é;\r\n''€');\nINSERT INTO t\nVALEUS (2);\nSELECT 3;";
        for part_bytes in 1..=dump.len() {
            let db = Connection::open_in_memory().unwrap();
            let error = load(&db, dump.as_bytes(), part_bytes).unwrap_err();
            let expected = "line 6: near \"VALEUS\": syntax error, in: INSERT INTO t VALEUS (2);";
            assert_eq!(error.to_string(), expected);
            let values = db.query_row("SELECT group_concat(a) FROM t", [], |row| row.get(0));
            assert_eq!(values, Ok("é;\r\n'€".to_owned()));
        }
    }

    #[test]
    fn incomplete_dumps_and_access_to_other_files_are_refused() {
        for (dump, why) in [
            ("BEGIN; CREATE TABLE t (a);", "truncated"),
            (
                "BEGIN; CREATE TABLE t (a); ROLLBACK; -- due to errors",
                "no table",
            ),
            ("CREATE TABLE t (a);\n\0", "line 2 has a NUL"),
            ("ATTACH 'DIR/' || 'other' AS other", "authoriz"),
            ("VACUUM INTO 'DIR/other'", "authoriz"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let dump = dump.replace("DIR", dir.path().to_str().unwrap());
            let error = built(dir.path(), dump.as_bytes()).unwrap_err();
            assert!(error.to_string().contains(why), "{dump}: {error}");
        }
    }
}
