//! Prepares a SQLite file for an import.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use rusqlite::Connection;

const MAGIC: &[u8; 16] = b"SQLite format 3\0";
/// The database, and the journals that may hold its last transactions.
const SUFFIXES: [&str; 3] = ["", "-wal", "-journal"];

/// Copies `source` into `directory` as one self-contained file that passes SQLite's integrity check. The original is not opened
/// with SQLite, which would change it. Any other file is run as a dump.
pub(super) fn checked_copy(source: &Path, directory: &Path) -> anyhow::Result<PathBuf> {
    // The journals are beside the target of a link.
    let source = fs::canonicalize(source)?;
    ensure!(source.is_file(), "it is not a regular file");
    let mut start = Vec::new();
    File::open(&source)?
        .take(MAGIC.len() as u64)
        .read_to_end(&mut start)?;
    let copy = directory.join("import.db");
    if start != MAGIC {
        super::dump::build(&source, &copy)
            .context("it is not a SQLite database, and fails as a dump")?;
        return Ok(copy);
    }
    let stamps = || {
        SUFFIXES.map(|suffix| {
            let meta = with_suffix(&source, suffix).metadata().ok()?;
            Some((meta.ino(), meta.len(), meta.ctime(), meta.ctime_nsec()))
        })
    };
    let before = stamps();
    for (suffix, _) in SUFFIXES
        .iter()
        .zip(before)
        .filter(|(_, stamp)| stamp.is_some())
    {
        // `fs::copy` would keep a read-only mode.
        let mut from = File::open(with_suffix(&source, suffix))?;
        let copied = io::copy(&mut from, &mut File::create(with_suffix(&copy, suffix))?);
        copied.with_context(|| format!("cannot copy it to {}", directory.display()))?;
    }
    ensure!(
        stamps() == before,
        "it is being written; stop the program that uses it"
    );
    let size = recover(&copy).context("it is damaged")?;
    // SQLite ignores what follows the last page.
    File::options().write(true).open(&copy)?.set_len(size)?;
    Ok(copy)
}

/// Opens a local database with the functions that nodes provide.
pub(super) fn open(path: &Path) -> rusqlite::Result<Connection> {
    let connection = Connection::open(path)?;
    euston_databases::sqlite::provide_math(&connection)?;
    Ok(connection)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    OsString::from_iter([path.as_os_str(), suffix.as_ref()]).into()
}

/// Applies and removes the journals, checks the database, and returns the size of its pages.
fn recover(path: &Path) -> anyhow::Result<u64> {
    let connection = open(path)?;
    let text = |sql| connection.query_row(sql, [], |row| row.get::<_, String>(0));
    let number = |sql| connection.query_row(sql, [], |row| row.get::<_, u32>(0));
    let mode = text("PRAGMA journal_mode = DELETE")?;
    ensure!(mode == "delete", "its journal cannot be applied");
    let verdict = text("PRAGMA integrity_check(1)")?;
    ensure!(verdict == "ok", "{}", verdict.replace('\n', " "));
    let size = u64::from(number("PRAGMA page_count")?) * u64::from(number("PRAGMA page_size")?);
    // SQLite reads the missing end of a last page as zeros.
    ensure!(path.metadata()?.len() >= size, "it is truncated");
    connection.close().map_err(|(_, error)| error)?;
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS: &str = "CREATE TABLE t (a); CREATE INDEX i ON t (a);
        WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 100) INSERT INTO t SELECT printf('%0200d', i) FROM n";

    #[test]
    fn a_copy_includes_the_transactions_in_the_wal() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let source = from.path().join("a.db");
        let writer = Connection::open(&source).unwrap();
        writer
            .execute_batch(&format!("PRAGMA journal_mode = WAL; {ROWS}"))
            .unwrap();
        assert!(with_suffix(&source, "-wal").metadata().unwrap().len() > 0);
        let copy = checked_copy(&source, to.path()).unwrap();
        assert_eq!(fs::read_dir(to.path()).unwrap().count(), 1);
        let copy = Connection::open(copy).unwrap();
        assert_eq!(
            copy.query_row("SELECT count(*) FROM t", [], |row| row.get(0)),
            Ok(100)
        );
    }

    #[test]
    fn damaged_files_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("a.db");
        Connection::open(&source)
            .unwrap()
            .execute_batch(ROWS)
            .unwrap();
        let whole = fs::read(&source).unwrap();
        let mut overwritten = whole.clone();
        overwritten[4 * 4096..5 * 4096].fill(0xff);
        for (content, why) in [
            (&b""[..], "not a SQLite database"),
            (b"id,name\n1,oat\n", "not a SQLite database"),
            (&whole[..whole.len() - 4096], "damaged"),
            (&whole[..whole.len() - 1], "damaged"),
            (&overwritten, "damaged"),
        ] {
            fs::write(&source, content).unwrap();
            let error = checked_copy(&source, tempfile::tempdir().unwrap().path()).unwrap_err();
            assert!(
                error.to_string().contains(why),
                "{}: {error:#}",
                content.len()
            );
        }
    }
}
