//! Moves the content of files: reads, journals of large commits, export and import.

use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use euston_data::log::{
    self as calls, Append, CHUNK_BYTES, Commit, EXTENTS_MAX, Extent, READ_BYTES_MAX, Reply,
};
use euston_data::{Error, Kind, Name, journal};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use raft_store::{FileId, Store};
use tokio::time::timeout;

use crate::decide::history::Saved;
use crate::decide::{self, Capacity, Transaction, sqlite, uploads};
use crate::health::Subject;
use crate::history::recording;
use crate::log::{self, blocking};
use crate::records::{self, Database, Journal, Upload};
use crate::{content, damage};

/// How long an import may wait for its next bytes.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(60);
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";

pub(crate) type Content = BoxStream<'static, Result<Bytes, Error>>;

pub(crate) fn read_error(name: &Name) -> impl Fn(io::Error) -> Error + use<> {
    let subject = Subject::Database(name.clone());
    move |error| damage::read_error(subject.clone(), error)
}

/// Fails if a file has known damage that cannot be repaired now.
fn check_known_damage(store: &Store, file: FileId) -> io::Result<()> {
    let files = store.files()?;
    for known in files.damaged().iter().filter(|known| known.file == file) {
        if let Some(damaged) = files.check(file, known.chunk)? {
            return Err(damaged.into());
        }
    }
    Ok(())
}

async fn read_file(store: &Store, file: FileId, offset: u64, length: u32) -> io::Result<Reply> {
    let store = store.clone();
    let data = blocking(move || {
        let mut file = store.open_file(file)?;
        let left = file.size()?.saturating_sub(offset);
        let length = left.min(length.into());
        let mut data = vec![0; length as usize];
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(&mut data)?;
        Ok(data)
    });
    Ok(Reply {
        data: data.await?.into(),
        ..Reply::default()
    })
}

fn check_length(length: u32) -> Result<(), Error> {
    match length as usize <= READ_BYTES_MAX {
        true => Ok(()),
        false => Err(Error::Invalid(format!(
            "a call reads at most {READ_BYTES_MAX} bytes"
        ))),
    }
}

pub(crate) async fn read_database(
    store: &Store,
    name: &Name,
    call: &calls::Read,
) -> Result<Reply, Error> {
    check_length(call.length)?;
    let owned = |tx: &mut Transaction| sqlite::owned(tx, name, &call.token);
    let database = log::read(store, owned).await?;
    if database.journal.is_some() {
        apply_journal(store, name).await?;
    }
    let file = records::file_id(&database.file)?;
    // History can make the file longer than the database.
    let length = database
        .size
        .saturating_sub(call.offset)
        .min(call.length.into());
    let read = read_file(store, file, call.offset, length as u32).await;
    // Another owner may have changed the file meanwhile.
    log::read_local(store, owned)?;
    read.map_err(read_error(name))
}

pub(crate) async fn read_object(
    store: &Store,
    name: &Name,
    call: &calls::ReadObject,
) -> Result<Reply, Error> {
    check_length(call.length)?;
    let blobs = log::read(store, |tx| decide::existing(tx, name, Kind::Blobs)).await?;
    let file = content::file(&blobs, &call.content)?;
    let read = read_file(store, file, call.offset, call.length).await;
    read.map_err(|error| match error.kind() {
        ErrorKind::NotFound => Error::NotFound("the object was replaced or deleted".into()),
        _ => read_error(name)(error),
    })
}

/// Reads the header at `position` of a journal that has `size` bytes, for a database of `database_size` bytes.
pub(crate) fn read_header(
    input: &mut impl Read,
    position: u64,
    size: u64,
    database_size: u64,
) -> io::Result<Option<(u64, usize)>> {
    let mut header = [0; journal::HEADER_BYTES];
    let Some(left) = (size - position).checked_sub(header.len() as u64) else {
        return Ok(None);
    };
    input.read_exact(&mut header)?;
    let extent = journal::parse_header(&header, database_size);
    Ok(extent.filter(|(_, length)| *length as u64 <= left))
}

/// Checks the upload of a commit, and returns its size. `None` if there is no such upload, as for a repeated commit.
pub(crate) async fn check_journal(
    store: &Store,
    name: &Name,
    call: &Commit,
) -> Result<Option<u64>, Error> {
    let (file, database_size) = (records::file_id(&call.upload)?, call.size);
    let upload = |tx: &mut Transaction| tx.get::<Upload>(records::upload(name, &call.upload));
    let Some(Upload { size, .. }) = log::read(store, upload).await? else {
        return Ok(None);
    };
    let store = store.clone();
    let is_valid = blocking(move || {
        let (mut input, mut position) = (BufReader::new(store.open_file(file)?), 0);
        while let Some((_, length)) = read_header(&mut input, position, size, database_size)? {
            input.seek_relative(length as i64)?;
            position += (journal::HEADER_BYTES + length) as u64;
        }
        Ok(position == size)
    });
    match is_valid.await.map_err(read_error(name))? {
        true => Ok(Some(size)),
        false => Err(Error::Invalid("the commit's journal is invalid".into())),
    }
}

/// The next extents of a journal that fit into one transaction, and the position after them.
fn next_extents(
    store: &Store,
    journal: &Journal,
    database_size: u64,
) -> io::Result<(Vec<Extent>, u64)> {
    let file = records::file_id(&journal.file).map_err(io::Error::other)?;
    let mut input = BufReader::with_capacity(CHUNK_BYTES / 4, store.open_file(file)?);
    let (mut extents, mut bytes, mut position) = (Vec::new(), 0, journal.applied);
    input.seek(SeekFrom::Start(position))?;
    while position < journal.size && extents.len() < EXTENTS_MAX {
        let header = read_header(&mut input, position, journal.size, database_size)?;
        let (offset, length) = header.ok_or_else(|| io::Error::other("a journal is damaged"))?;
        bytes += length;
        if bytes > CHUNK_BYTES {
            break;
        }
        let mut data = vec![0; length];
        input.read_exact(&mut data)?;
        let data = data.into();
        extents.push(Extent { offset, data });
        position += (journal::HEADER_BYTES + length) as u64;
    }
    Ok((extents, position))
}

/// Copies the rest of a database's journal into its file. Several servers may do so at once.
pub(crate) async fn apply_journal(store: &Store, name: &Name) -> Result<(), Error> {
    let pending = |tx: &mut Transaction| {
        let database: Option<Database> = tx.get(records::database(name))?;
        Ok(database.and_then(|database| Some((database.journal?, database.size))))
    };
    log::barrier(store).await?;
    let mut saved = Saved::default();
    while let Some((journal, size)) = log::read_local(store, pending)? {
        let (reader, read) = (store.clone(), journal.clone());
        let (extents, end) = match blocking(move || next_extents(&reader, &read, size)).await {
            Ok(next) => next,
            Err(_) if log::read_local(store, pending)? != Some((journal.clone(), size)) => continue,
            Err(error) => return Err(read_error(name)(error)),
        };
        // The commit is dated already.
        let change = recording::change(None, 0);
        recording::update(store, name, change, &mut saved, |tx, recorder| {
            sqlite::apply_journal(tx, name, &journal, &extents, end, recorder)
        })
        .await?;
    }
    Ok(())
}

pub(crate) async fn export(store: &Store, name: &Name) -> Result<(u64, Content), Error> {
    let (view, size) = loop {
        apply_journal(store, name).await?;
        let database = log::read_local(store, |tx| decide::existing(tx, name, Kind::SQLite))?;
        let file = records::file_id(&database.file)?;
        let select = |value: &Bytes, size: &mut u64| {
            let database: Database = records::decode(value.clone()).ok()?;
            *size = database.size;
            let file = records::file_id(&database.file).ok();
            file.filter(|_| database.journal.is_none())
        };
        let (store, key) = (store.clone(), records::database(name));
        let view = blocking(move || {
            // A response that has begun cannot state why it fails.
            check_known_damage(&store, file)?;
            let mut size = 0;
            let view = store.view_file(key, |value| select(value, &mut size))?;
            Ok(view.map(|view| (view, size)))
        })
        .await;
        if let Some(view) = view.map_err(read_error(name))? {
            break view;
        }
    };
    let chunks = stream::try_unfold((view, size), |(mut view, left)| {
        blocking(move || {
            let chunk = if left > 0 {
                view.next().transpose()?
            } else {
                None
            };
            Ok(chunk.map(|chunk| {
                let length = left.min(chunk.len() as u64);
                (chunk.slice(..length as usize), (view, left - length))
            }))
        })
    });
    Ok((size, chunks.map_err(read_error(name)).boxed()))
}

/// Checks the first bytes of a file of `size` bytes. See <https://www.sqlite.org/fileformat2.html#the_database_header>.
fn check_header(start: &[u8], size: u64) -> Result<(), Error> {
    let page_size = match start
        .strip_prefix(SQLITE_MAGIC)
        .and_then(|rest| rest.first_chunk())
    {
        Some([0, 1]) => 1 << 16,
        Some(bytes) => u64::from(u16::from_be_bytes(*bytes)),
        None => 0,
    };
    match page_size >= 512 && page_size.is_power_of_two() && size.is_multiple_of(page_size) {
        true => Ok(()),
        false => Err(Error::Invalid(
            "the file is not a complete SQLite database".into(),
        )),
    }
}

/// Stores a SQLite file of a known size as the upload `file`.
pub(crate) async fn upload<F: Future<Output = Result<Capacity, Error>>>(
    store: &Store,
    name: &Name,
    file: &Bytes,
    (size, mut content): (u64, Content),
    capacity: impl Fn() -> F,
) -> Result<(), Error> {
    log::update(store, |tx| uploads::begin(tx, name, file, Kind::SQLite)).await?;
    let wrong_size = || Error::Invalid(format!("the file does not have the stated {size} bytes"));
    let (mut buffer, mut offset, mut has_ended) = (BytesMut::new(), 0, false);
    while !(has_ended && buffer.is_empty()) {
        if !has_ended && buffer.len() < CHUNK_BYTES {
            let next = timeout(STALL_MAX, content.next()).await;
            match next.map_err(|_| Error::Invalid("the upload has stalled".into()))? {
                Some(bytes) => buffer.extend_from_slice(&bytes?),
                None => has_ended = true,
            }
            if offset + buffer.len() as u64 > size {
                return Err(wrong_size());
            }
            continue;
        }
        let call = Append {
            upload: file.clone(),
            offset,
            data: buffer.split_to(buffer.len().min(CHUNK_BYTES)).freeze(),
        };
        if offset == 0 {
            check_header(&call.data, size)?;
        }
        let capacity = capacity().await?;
        let append = |tx: &mut Transaction| uploads::append(tx, name, &call, &capacity);
        // Once more, so that a change of the leader does not fail a long import.
        match log::update(store, append).await {
            Err(error) if error.is_transient() => log::update(store, append).await?,
            appended => appended?,
        }
        offset += call.data.len() as u64;
    }
    (offset == size).then_some(()).ok_or_else(wrong_size)
}

pub(crate) async fn abort(store: &Store, name: &Name, file: &[u8]) -> Result<(), Error> {
    log::update(store, |tx| {
        uploads::abort(tx, records::upload(name, file), |_| false)
    })
    .await
}
