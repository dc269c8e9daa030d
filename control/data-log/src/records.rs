//! The keys and values of the data log. Values are protobuf; tags are never reused.
//!
//! ```text
//! d/NAMESPACE/NAME                         Database
//! c/NAMESPACE/NAME/CONTAINER               Container
//! o/NAMESPACE/NAME/LENGTH CONTAINER OBJECT Object; LENGTH is that of CONTAINER, in two bytes
//! u/NAMESPACE/NAME/FILE                    Upload
//! g/TIME FILE                              Garbage: the content of a replaced object, to be removed after TIME
//! h/NAMESPACE/NAME/ID                      History, also of a deleted database
//! x/c/ID/.., x/o/ID/..                     Container and Object of a deleted blob store
//! x/e/TIME ID                              Eviction
//! history                                  empty: all servers keep history
//! w/NAMESPACE/NAME                         empty: a change has lost to a write, and further writes wait for it
//! full/MEMBER                              empty: this member's disk is nearly full
//! free/MEMBER                              Space: what this member's disk can still take
//! clock                                    Clock
//! p/NAMESPACE/NAME/ID                      the outbox: events of a commit that the dispatcher has not routed yet
//! e/k/NAMESPACE/ID                         idempotency keys, in a record that the event dispatcher defines
//! e/writer                                 Writer
//! e/r/NAME                                 a record of the event dispatcher, which defines it
//! ```

pub(crate) mod clock;
pub(crate) mod history;

use bytes::Bytes;
use euston_data::log::ObjectName;
use euston_data::{Error, Kind, Name};
use prost::Message;
use raft_store::FileId;

pub(crate) const DATABASES: &str = "d/";
pub(crate) const OBJECTS: &str = "o/";
pub(crate) const UPLOADS: &str = "u/";
/// The prefixes that a namespace follows.
pub(crate) const OF_NAMESPACES: [&str; 4] = [DATABASES, "c/", OBJECTS, UPLOADS];
pub(crate) const GARBAGE: &str = "g/";
pub(crate) const EVENT_WRITER: &str = "e/writer";
pub(crate) const EVENT_RECORDS: &str = "e/r/";
pub(crate) const EVENT_KEYS: &str = "e/k/";
pub(crate) const OUTBOX: &str = "p/";
pub(crate) const ID_BYTES: usize = size_of::<u128>();

/// Empty if an earlier release wrote it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Garbage {
    #[prost(string, tag = "1")]
    pub(crate) namespace: String,
    #[prost(uint64, tag = "2")]
    pub(crate) size: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Database {
    #[prost(bool, tag = "1")]
    pub(crate) is_blobs: bool,
    /// The SQLite file.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) file: Bytes,
    /// Of the SQLite file, or of all objects.
    #[prost(uint64, tag = "3")]
    pub(crate) size: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) version: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) epoch: u64,
    #[prost(message, optional, tag = "6")]
    pub(crate) owner: Option<Owner>,
    /// A node may still hold a read lease: the last owner has not released the database.
    #[prost(bool, tag = "7")]
    pub(crate) is_leased: bool,
    /// The last commit, while it is not completely in the file.
    #[prost(message, optional, tag = "8")]
    pub(crate) journal: Option<Journal>,
    #[prost(message, repeated, tag = "9")]
    pub(crate) grants: Vec<Grant>,
    #[prost(bool, tag = "10")]
    pub(crate) is_deleting: bool,
    /// The number of containers and objects.
    #[prost(uint64, tag = "11")]
    pub(crate) entries: u64,
    /// The secret of [`crate::content`]. It is created with the first handle.
    #[prost(bytes = "bytes", tag = "12")]
    pub(crate) content_key: Bytes,
    #[prost(message, optional, tag = "13")]
    pub(crate) history: Option<history::Head>,
    /// The deleted blob store to which the entries are being moved.
    #[prost(fixed64, optional, tag = "14")]
    pub(crate) outgoing: Option<u64>,
    /// The deleted blob store whose entries are then moved here.
    #[prost(fixed64, optional, tag = "15")]
    pub(crate) incoming: Option<u64>,
    /// See [`crate::decide::takeover`].
    #[prost(bytes = "bytes", tag = "16")]
    pub(crate) challenge: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Owner {
    #[prost(string, tag = "1")]
    pub(crate) node: String,
    #[prost(string, tag = "2")]
    pub(crate) address: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) token: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) caller_token: Bytes,
    /// The Raft group in which it became the owner. After a restore it is not, because its copy may be ahead.
    #[prost(fixed64, tag = "5")]
    pub(crate) group: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Journal {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) file: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) size: u64,
    /// The bytes of the journal whose extents are in the database's file.
    #[prost(uint64, tag = "3")]
    pub(crate) applied: u64,
}

/// Lets a node acquire the database without a pod.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Grant {
    #[prost(string, tag = "1")]
    pub(crate) node: String,
    /// Seconds of log time, as the other timeouts here. Creation times are Unix seconds.
    #[prost(uint64, tag = "2")]
    pub(crate) until: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Container {
    #[prost(uint64, tag = "1")]
    pub(crate) created_at: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Object {
    #[prost(uint64, tag = "1")]
    pub(crate) created_at: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) size: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) file: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Upload {
    #[prost(uint64, tag = "1")]
    pub(crate) size: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) written_at: u64,
    /// It becomes an object, so it counts towards the limits already.
    #[prost(bool, tag = "3")]
    pub(crate) is_object: bool,
}

/// The event dispatcher that may write.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Writer {
    #[prost(fixed64, tag = "1")]
    pub(crate) token: u64,
    /// The number of its changes.
    #[prost(uint64, tag = "2")]
    pub(crate) sequence: u64,
    /// Its server's member of the control plane's store.
    #[prost(fixed64, tag = "3")]
    pub(crate) server: u64,
}

impl Database {
    pub(crate) fn kind(&self) -> Kind {
        match self.is_blobs {
            true => Kind::Blobs,
            false => Kind::SQLite,
        }
    }
}

pub(crate) fn decode<T: Message + Default>(value: Bytes) -> Result<T, Error> {
    let invalid = |error| Error::Invalid(format!("a record of the data log is invalid: {error}"));
    T::decode(value).map_err(invalid)
}

/// A random file ID or token.
pub(crate) fn random_id() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; ID_BYTES]>())
}

pub(crate) fn file_id(id: &[u8]) -> Result<FileId, Error> {
    let id = id.try_into().map(u128::from_be_bytes).map(FileId);
    id.map_err(|_| Error::Invalid(format!("an ID has {ID_BYTES} bytes")))
}

/// The file ID at the end of an upload's key or a garbage key.
pub(crate) fn file_of_key(key: &[u8]) -> Result<FileId, Error> {
    file_id(&key[key.len().saturating_sub(ID_BYTES)..])
}

fn join(parts: &[&[u8]]) -> Bytes {
    parts.concat().into()
}

pub(crate) fn database(name: &Name) -> Bytes {
    format!("{DATABASES}{name}").into()
}

pub(crate) fn waiting(name: &Name) -> Bytes {
    format!("w/{name}").into()
}

pub(crate) fn name_of_database(key: &[u8]) -> Option<Name> {
    let text = std::str::from_utf8(key).ok()?.strip_prefix(DATABASES)?;
    let (namespace, name) = text.split_once('/')?;
    Name::new(namespace, name).ok()
}

pub(crate) fn namespace_in_outbox(key: &[u8]) -> Option<&str> {
    str::from_utf8(key.strip_prefix(OUTBOX.as_bytes())?)
        .ok()?
        .split('/')
        .next()
}

/// `NAMESPACE/NAME` in the key of an upload.
pub(crate) fn name_of_upload(key: &[u8]) -> Option<&[u8]> {
    let rest = key.strip_prefix(UPLOADS.as_bytes())?;
    rest.get(..rest.len().checked_sub(ID_BYTES + 1)?)
}

pub(crate) fn namespace_of(key: &[u8]) -> Option<&[u8]> {
    let rest = OF_NAMESPACES
        .iter()
        .find_map(|prefix| key.strip_prefix(prefix.as_bytes()))?;
    rest.split(|byte| *byte == b'/').next()
}

/// The database that a key belongs to.
pub(crate) fn name_in(key: &[u8]) -> Option<Name> {
    let (namespace, name) = (namespace_of(key)?, key.split(|byte| *byte == b'/').nth(2)?);
    Name::new(
        std::str::from_utf8(namespace).ok()?,
        std::str::from_utf8(name).ok()?,
    )
    .ok()
}

pub(crate) fn containers(name: &Name) -> Bytes {
    format!("c/{name}/").into()
}

pub(crate) fn container(name: &Name, container: &str) -> Bytes {
    join(&[&containers(name), container.as_bytes()])
}

pub(crate) fn objects(name: &Name) -> Bytes {
    format!("{OBJECTS}{name}/").into()
}

pub(crate) fn objects_in(name: &Name, container: &str) -> Bytes {
    let length = (container.len() as u16).to_be_bytes();
    join(&[&objects(name), &length, container.as_bytes()])
}

pub(crate) fn object(name: &Name, object: &ObjectName) -> Bytes {
    let container = objects_in(name, &object.container);
    join(&[&container, object.object.as_bytes()])
}

pub(crate) fn uploads(name: &Name) -> Bytes {
    format!("{UPLOADS}{name}/").into()
}

pub(crate) fn upload(name: &Name, file: &[u8]) -> Bytes {
    join(&[&uploads(name), file])
}

pub(crate) fn garbage(until: u64, file: &[u8]) -> Bytes {
    join(&[GARBAGE.as_bytes(), &until.to_be_bytes(), file])
}

pub(crate) fn full(member: u64) -> Bytes {
    format!("full/{member:016x}").into()
}

/// The space that a member has for data.
pub(crate) fn free(member: u64) -> Bytes {
    format!("free/{member:016x}").into()
}
