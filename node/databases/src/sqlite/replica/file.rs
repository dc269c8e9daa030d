//! Prepares a downloaded file for sessions (<https://www.sqlite.org/fileformat2.html#the_database_header>).

use super::gate::Batch;
use super::wal::Wal;
use crate::Error;
use crate::sqlite::setup::CONFIGURED;
use crate::sqlite::{disk, vfs};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The database's file in a replica's directory. It is empty for a new database.
pub const FILE: &str = "db";
const PAGE_SIZE_OFFSET: u64 = 16;
/// The write version, followed by the read version. Both are 2 in WAL mode.
const VERSIONS_OFFSET: u64 = 18;

/// Puts the file into WAL mode, and writes the first page of a new one. The WAL index is kept for as long as the returned
/// connection is open.
pub(super) fn prepare(directory: &Path) -> Result<(Connection, Wal), Error> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::Full,
        _ => Error::Connection(format!(
            "cannot open the node's copy of the database: {error}"
        )),
    };
    if !*CONFIGURED {
        return Err(Error::Connection("SQLite could not be configured".into()));
    }
    let path = directory.join(FILE);
    let file = File::options().read(true).write(true).open(&path);
    let file = file.map_err(failed)?;
    if file.metadata().map_err(failed)?.len() == 0 {
        connect(&path)?.execute_batch("PRAGMA synchronous = OFF; PRAGMA journal_mode = WAL")?;
    }
    let mut size = [0; 2];
    file.read_exact_at(&mut size, PAGE_SIZE_OFFSET)
        .map_err(failed)?;
    file.write_all_at(&[2, 2], VERSIONS_OFFSET)
        .map_err(failed)?;
    // Closing it later would release SQLite's locks.
    drop(file);
    let page_bytes = match u16::from_be_bytes(size) {
        1 => 1 << 16,
        bytes => usize::from(bytes),
    };
    // This checks the header and opens the WAL. It does not parse the schema, which no memory limit would cover here.
    let keeper = connect(&path)?;
    keeper.execute_batch("PRAGMA schema_version")?;
    let wal = File::open(directory.join(format!("{FILE}-wal"))).map_err(failed)?;
    Ok((keeper, Wal::new(wal, page_bytes)))
}

/// Copies the pages of `commits` into a file that no connection has open. SQLite's checkpoint would sync the whole file.
pub(super) fn apply(path: &Path, wal: &Wal, commits: &Batch) -> io::Result<()> {
    if commits.frames() == 0 {
        return Ok(());
    }
    let (file, changes) = (File::options().write(true).open(path)?, wal.scan(commits)?);
    if !disk::copy_fits(&file, changes.size) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let mut data = Vec::new();
    for page in changes.pages {
        data.clear();
        wal.read(page, &mut data)?;
        file.write_all_at(&data, page.offset)?;
    }
    file.set_len(changes.size)
}

fn connect(path: &Path) -> Result<Connection, Error> {
    vfs::confine_thread_to(path);
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags_and_vfs(path, flags, vfs::NAME)?;
    crate::sqlite::provide_math(&connection)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    Ok(connection)
}
