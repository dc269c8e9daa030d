//! Reads one database or blob store from a data log that [`crate::restore`] has unpacked.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use euston_data::{Error, Name, journal};
use raft_store::{KeyRange, RangeRequest};

use crate::blob_archive::Writer;
use crate::decide::{self, Transaction, staging};
use crate::directory::Directory;
use crate::records::{self, Database};
use crate::transfer::read_header;

const SUGGESTIONS_MAX: usize = 50;

/// Writes what an export would have returned when the backup was taken. Blocks.
///
/// # Errors
/// If the log in `data_dir` has no intact copy of it.
pub fn export_restored(data_dir: &Path, name: &Name, mut out: File) -> io::Result<()> {
    let store = Directory::in_data_dir(data_dir).store();
    let (machine, damaged) =
        raft_store::internal::check_member(&store).map_err(io::Error::other)?;
    let keys = |range, limit| {
        let found = machine.range(&RangeRequest {
            limit,
            ..RangeRequest::new(range)
        });
        found
            .map(|found| found.kvs)
            .map_err(|error| Error::Invalid(error.to_string()))
    };
    let open = |file: &[u8]| match records::file_id(file).map_err(io::Error::other)? {
        id if damaged.contains(&id) => Err(io::Error::other(format!(
            "its copy of {name} is damaged; name an older archive"
        ))),
        id => File::open(store.join("files").join(id.to_string())),
    };
    let mut tx = Transaction::new(&keys, 0, 0);
    let found: Option<Database> = tx.get(records::database(name)).map_err(io::Error::other)?;
    let Some(kind) = found.as_ref().map(Database::kind) else {
        let others = keys(
            KeyRange::prefix(format!("{}{}/", records::DATABASES, name.namespace())),
            SUGGESTIONS_MAX,
        )
        .map_err(io::Error::other)?;
        let others = Vec::from_iter(
            others
                .iter()
                .filter_map(|kv| Some(records::name_of_database(&kv.key)?.name().to_owned())),
        );
        return Err(io::Error::other(format!(
            "it has no database {name}; that namespace has {others:?}"
        )));
    };
    let database = decide::existing(&mut tx, name, kind).map_err(io::Error::other)?;
    if database.is_blobs {
        let mut out = BufWriter::new(out);
        let mut writer = Writer(&mut out);
        for (entry, file) in staging::list(&tx, name).map_err(io::Error::other)? {
            match entry.object {
                Some(_) => writer.add(&entry, &mut open(&file)?)?,
                None => writer.add(&entry, &mut io::empty())?,
            }
        }
        return writer.finish();
    }
    io::copy(&mut open(&database.file)?.take(database.size), &mut out)?;
    if let Some(pending) = &database.journal {
        let (mut input, mut position) = (BufReader::new(open(&pending.file)?), 0);
        while let Some((offset, length)) =
            read_header(&mut input, position, pending.size, database.size)?
        {
            let mut data = vec![0; length];
            input.read_exact(&mut data)?;
            out.write_all_at(&data, offset)?;
            position += (journal::HEADER_BYTES + length) as u64;
        }
    }
    out.set_len(database.size)
}
