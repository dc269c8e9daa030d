//! Calls from nodes to the data log: protobuf messages, posted to any server.
//!
//! # Ownership of a SQLite database
//! One node at a time runs SQLite on a copy of the database. [`Acquire`] raises the epoch and gives the new owner a token;
//! from then on, calls with any earlier token fail with [`Error::Fenced`]. That needs no clock.
//!
//! Reads use a lease instead of a call each. A successful [`Acquire`], [`Commit`] or [`Confirm`] lets the owner serve reads
//! for [`READ_LEASE`], counted from *before it was sent*. If the former owner did not [`Release`] the database, the next one
//! serves nothing for [`TAKEOVER_WAIT`], counted from *after the reply arrived*, and must not release it during that time.
//!
//! Before the servers take a database from another node, they wait for [`TAKEOVER_WAIT`] themselves. An owner that commits or
//! confirms meanwhile keeps it; otherwise the next one need not wait again.
//!
//! # Retries
//! Every call may be repeated after a transient error. A repeated [`Commit`] or [`PutObject`] with an upload takes effect
//! once. A delayed copy of another blob write may take effect again.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use prost::{Message, Oneof};

use crate::{Error, Name};

/// The route of a [`Request`]. Only nodes may call it.
pub const PATH: &str = "/euston/v1/data";
/// The media type of a [`Request`] and a [`Response`]. A server of an earlier release responds without it.
pub const MEDIA_TYPE: &str = "application/vnd.euston.data";

/// The most data in one call that writes.
pub const CHUNK_BYTES: usize = 1 << 20;
/// The most extents in one [`Commit`].
pub const EXTENTS_MAX: usize = 2048;
/// The most data that one call reads.
pub const READ_BYTES_MAX: usize = 4 << 20;
/// The largest encoded [`Request`].
pub const REQUEST_BYTES_MAX: usize = CHUNK_BYTES + (256 << 10);
/// The largest encoded [`Response`].
pub const RESPONSE_BYTES_MAX: usize = READ_BYTES_MAX + (64 << 10);
/// The most names in a listing or a deletion.
pub const NAMES_MAX: usize = 256;
/// The longest name of a container or object.
pub const OBJECT_NAME_BYTES_MAX: usize = 1024;
/// A server responds to a call within this time, except to one that completes a commit with an upload.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an owner may serve reads after it has sent a call that succeeded.
pub const READ_LEASE: Duration = Duration::from_secs(1);
/// How long a new owner waits for the lease of the former one. The difference allows for clocks of different rates.
pub const TAKEOVER_WAIT: Duration = Duration::from_millis(1100);

/// The data log, as one node may use it.
#[async_trait]
pub trait DataLog: Send + Sync + 'static {
    /// Makes one attempt.
    ///
    /// # Errors
    /// See [`Error`].
    async fn call(&self, name: &Name, call: Call) -> Result<Reply, Error>;
}

/// The body of a request.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// The database's namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The database's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// `None` if it is of a later release.
    #[prost(
        oneof = "Call",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19"
    )]
    pub call: Option<Call>,
}

/// An operation on a database. [`Acquire`] and the blob calls need a pod on the node that names the database, and create it
/// if it does not exist. The others are authorized by their token.
#[derive(Clone, PartialEq, Oneof)]
pub enum Call {
    /// Replies with `ownership` or `owner`. With `ownership`, `data` is empty or identifies the file: two replies with the same
    /// `data` and [`Ownership::version`] describe the same content.
    #[prost(message, tag = "3")]
    Acquire(Acquire),
    /// Replies with `data`.
    #[prost(message, tag = "4")]
    Read(Read),
    /// Replies with `bytes_max`.
    #[prost(message, tag = "5")]
    Commit(Commit),
    /// Replies with `bytes_max`.
    #[prost(message, tag = "6")]
    Confirm(Confirm),
    /// Succeeds also if the token is old.
    #[prost(message, tag = "7")]
    Release(Release),
    /// Replies with `upload`.
    #[prost(message, tag = "8")]
    BeginUpload(BeginUpload),
    /// Appends to an upload.
    #[prost(message, tag = "9")]
    Append(Append),
    /// Replies with `info`, also if the container exists.
    #[prost(string, tag = "10")]
    CreateContainer(String),
    /// Replies with `info`, or without it if the container does not exist.
    #[prost(string, tag = "11")]
    StatContainer(String),
    /// Deletes some objects, and sets `more` if the call must be repeated.
    #[prost(message, tag = "12")]
    ClearContainer(ClearContainer),
    /// Replies with `names` and `more`.
    #[prost(message, tag = "13")]
    ListObjects(ListObjects),
    /// Replies with `info`, or without it if the object does not exist.
    #[prost(message, tag = "14")]
    StatObject(ObjectName),
    /// Replies with `data`.
    #[prost(message, tag = "15")]
    ReadObject(ReadObject),
    /// Creates or replaces an object atomically.
    #[prost(message, tag = "16")]
    PutObject(PutObject),
    /// Missing objects are skipped.
    #[prost(message, tag = "17")]
    DeleteObjects(DeleteObjects),
    /// Renames an object atomically, replacing any other.
    #[prost(message, tag = "18")]
    MoveObject(MoveObject),
    /// Discards an upload. One that is not continued for ten minutes is discarded anyway.
    #[prost(bytes = "bytes", tag = "19")]
    AbortUpload(Bytes),
}

/// Takes a database that has no owner, or finds its owner. A node always takes over from itself.
#[derive(Clone, PartialEq, Message)]
pub struct Acquire {
    /// Where other nodes reach the caller.
    #[prost(string, tag = "1")]
    pub address: String,
    /// Takes the database from its owner if that still has this epoch and does not renew its lease. 0 takes it from none.
    #[prost(uint64, tag = "2")]
    pub take_from_epoch: u64,
}

/// Reads the database's file. The reply is shorter only at the end of the file.
#[derive(Clone, PartialEq, Message)]
pub struct Read {
    /// See [`Ownership::token`].
    #[prost(bytes = "bytes", tag = "1")]
    pub token: Bytes,
    /// The first byte.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    /// At most [`READ_BYTES_MAX`].
    #[prost(uint32, tag = "3")]
    pub length: u32,
}

/// Changes the database's file atomically. An owner has one commit in progress at a time.
#[derive(Clone, PartialEq, Message)]
pub struct Commit {
    /// See [`Ownership::token`].
    #[prost(bytes = "bytes", tag = "1")]
    pub token: Bytes,
    /// The version before this commit; afterwards it is one higher.
    #[prost(uint64, tag = "2")]
    pub base_version: u64,
    /// The size of the file afterwards. No extent may end beyond it.
    #[prost(uint64, tag = "3")]
    pub size: u64,
    /// At most [`EXTENTS_MAX`], with at most [`CHUNK_BYTES`] together.
    #[prost(message, repeated, tag = "4")]
    pub extents: Vec<Extent>,
    /// Instead of `extents`: an upload in the format of [`crate::journal`]. The call then takes about as long as the upload
    /// did; one that is repeated continues where the last attempt ended.
    #[prost(bytes = "bytes", tag = "5")]
    pub upload: Bytes,
}

/// Bytes of a file.
#[derive(Clone, PartialEq, Message)]
pub struct Extent {
    /// Their position.
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    /// Their content.
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

/// Checks with a quorum that the caller is still the owner.
#[derive(Clone, PartialEq, Message)]
pub struct Confirm {
    /// See [`Ownership::token`].
    #[prost(bytes = "bytes", tag = "1")]
    pub token: Bytes,
}

/// Gives up ownership. The caller has already stopped serving reads.
#[derive(Clone, PartialEq, Message)]
pub struct Release {
    /// See [`Ownership::token`].
    #[prost(bytes = "bytes", tag = "1")]
    pub token: Bytes,
}

/// Creates an empty upload, for a large commit or an object.
#[derive(Clone, PartialEq, Message)]
pub struct BeginUpload {
    /// See [`Ownership::token`]. Empty for a blob store.
    #[prost(bytes = "bytes", tag = "1")]
    pub token: Bytes,
}

/// Appends to an upload. Data that it already has is ignored.
#[derive(Clone, PartialEq, Message)]
pub struct Append {
    /// See [`Reply::upload`].
    #[prost(bytes = "bytes", tag = "1")]
    pub upload: Bytes,
    /// The upload's size before this call.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    /// At most [`CHUNK_BYTES`].
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

/// Deletes a container's objects. A container that does not exist is [`Error::NotFound`], unless `delete` is set.
#[derive(Clone, PartialEq, Message)]
pub struct ClearContainer {
    /// The container.
    #[prost(string, tag = "1")]
    pub container: String,
    /// Deletes the container too.
    #[prost(bool, tag = "2")]
    pub delete: bool,
}

/// Lists up to [`NAMES_MAX`] objects in the order of their names.
#[derive(Clone, PartialEq, Message)]
pub struct ListObjects {
    /// The container.
    #[prost(string, tag = "1")]
    pub container: String,
    /// The last name of the previous page; empty for the first.
    #[prost(string, tag = "2")]
    pub after: String,
}

/// An object of a blob store. Both names have 1 to [`OBJECT_NAME_BYTES_MAX`] bytes.
#[derive(Clone, PartialEq, Message)]
pub struct ObjectName {
    /// The container.
    #[prost(string, tag = "1")]
    pub container: String,
    /// The object.
    #[prost(string, tag = "2")]
    pub object: String,
}

/// Reads an object's content, which stays readable for a minute after the object is replaced or deleted. The reply is shorter
/// only at the end of the content.
#[derive(Clone, PartialEq, Message)]
pub struct ReadObject {
    /// See [`Info::content`].
    #[prost(bytes = "bytes", tag = "1")]
    pub content: Bytes,
    /// The first byte.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    /// At most [`READ_BYTES_MAX`].
    #[prost(uint32, tag = "3")]
    pub length: u32,
}

/// Creates or replaces an object in an existing container.
#[derive(Clone, PartialEq, Message)]
pub struct PutObject {
    /// The object.
    #[prost(message, required, tag = "1")]
    pub name: ObjectName,
    /// Its content, of at most [`CHUNK_BYTES`].
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
    /// Instead of `data`: an upload with its content.
    #[prost(bytes = "bytes", tag = "3")]
    pub upload: Bytes,
}

/// Deletes objects.
#[derive(Clone, PartialEq, Message)]
pub struct DeleteObjects {
    /// The container.
    #[prost(string, tag = "1")]
    pub container: String,
    /// At most [`NAMES_MAX`].
    #[prost(string, repeated, tag = "2")]
    pub objects: Vec<String>,
}

/// Renames an object.
#[derive(Clone, PartialEq, Message)]
pub struct MoveObject {
    /// An existing object.
    #[prost(message, required, tag = "1")]
    pub from: ObjectName,
    /// A name in an existing container.
    #[prost(message, required, tag = "2")]
    pub to: ObjectName,
}

/// The result of a [`Call`], which says what fields it sets.
#[derive(Clone, PartialEq, Message)]
pub struct Reply {
    /// The caller is now the owner.
    #[prost(message, optional, tag = "1")]
    pub ownership: Option<Ownership>,
    /// Another node is the owner.
    #[prost(message, optional, tag = "2")]
    pub owner: Option<Owner>,
    /// The size to which the database may grow at present. It can be below its size. Also set with `ownership`.
    #[prost(uint64, tag = "3")]
    pub bytes_max: u64,
    /// What was read.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
    /// A random ID, which also authorizes calls for the upload.
    #[prost(bytes = "bytes", tag = "5")]
    pub upload: Bytes,
    /// A container or object.
    #[prost(message, optional, tag = "6")]
    pub info: Option<Info>,
    /// Names of objects.
    #[prost(string, repeated, tag = "7")]
    pub names: Vec<String>,
    /// Whether objects are left.
    #[prost(bool, tag = "8")]
    pub more: bool,
}

/// What an owner needs.
#[derive(Clone, PartialEq, Message)]
pub struct Ownership {
    /// Rises with each change of the owner.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// A secret that authorizes this owner's calls to the servers.
    #[prost(bytes = "bytes", tag = "2")]
    pub token: Bytes,
    /// A secret that other nodes present to this owner.
    #[prost(bytes = "bytes", tag = "3")]
    pub caller_token: Bytes,
    /// The number of commits so far.
    #[prost(uint64, tag = "4")]
    pub version: u64,
    /// The size of the file; 0 for a new database.
    #[prost(uint64, tag = "5")]
    pub size: u64,
    /// Whether the owner must wait for [`TAKEOVER_WAIT`].
    #[prost(bool, tag = "6")]
    pub must_wait: bool,
}

/// Where a database's calls go.
#[derive(Clone, PartialEq, Message)]
pub struct Owner {
    /// The node's name.
    #[prost(string, tag = "1")]
    pub node: String,
    /// See [`Acquire::address`].
    #[prost(string, tag = "2")]
    pub address: String,
    /// See [`Ownership::epoch`].
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    /// See [`Ownership::caller_token`].
    #[prost(bytes = "bytes", tag = "4")]
    pub caller_token: Bytes,
}

/// A container or object.
#[derive(Clone, PartialEq, Message)]
pub struct Info {
    /// Seconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub created_at: u64,
    /// An object's size.
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// A handle of an object's content, which never changes. It is valid only for this blob store.
    #[prost(bytes = "bytes", tag = "3")]
    pub content: Bytes,
}

/// The body of a response, whose HTTP status is 200, or 503 if another server should be tried.
#[derive(Clone, PartialEq, Message)]
pub struct Response {
    /// Set on success.
    #[prost(message, optional, tag = "1")]
    reply: Option<Reply>,
    #[prost(uint32, tag = "2")]
    code: u32,
    #[prost(string, tag = "3")]
    message: String,
}

impl From<Result<Reply, Error>> for Response {
    fn from(result: Result<Reply, Error>) -> Self {
        match result {
            Ok(reply) => Self {
                reply: Some(reply),
                ..Self::default()
            },
            Err(error) => Self {
                reply: None,
                code: error.code().into(),
                message: error.to_string(),
            },
        }
    }
}

impl From<Response> for Result<Reply, Error> {
    fn from(response: Response) -> Self {
        let error = || Error::from_code(response.code, response.message);
        response.reply.ok_or_else(error)
    }
}
