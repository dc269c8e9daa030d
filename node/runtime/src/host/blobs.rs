//! `wasi:blobstore` on the servers' data log.
//!
//! An object of up to [`CHUNK_BYTES`] is written in one call, and a larger one through an upload. A read names the object's
//! content, which never changes, so it sees one version even if the object is replaced meanwhile.

use async_trait::async_trait;
use bytes::Bytes;
use euston_data::log::{
    Append, BeginUpload, CHUNK_BYTES, Call, ClearContainer, DeleteObjects, Info, ListObjects,
    MoveObject, NAMES_MAX, ObjectName, PutObject, ReadObject, Reply,
};
use euston_data::{DataLog, Error, Name};
use euston_sandbox::{BlobContent, BlobInfo, BlobName, BlobStorage, BlobUpload};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use tokio_util::io::StreamReader;
use tokio_util::task::AbortOnDropHandle;

/// A call is not repeated after this time, which allows for an election.
const RETRY_FOR: Duration = Duration::from_secs(10);
/// The pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A blob store on the data log.
#[derive(Clone)]
pub struct ReplicatedBlobs {
    log: Arc<dyn DataLog>,
    name: Name,
    /// Runs the calls, also those for uploads that guests have dropped.
    runtime: Handle,
}

/// Whether a call whose outcome is unknown may be sent again. The first copy could take effect after the second has been
/// acknowledged, and undo a later write. At worst, these calls leave an empty container or upload behind.
fn is_repeatable(call: &Call) -> bool {
    match call {
        Call::PutObject(put) => !put.upload.is_empty(),
        Call::ClearContainer(_) | Call::DeleteObjects(_) | Call::MoveObject(_) => false,
        _ => true,
    }
}

fn changes_objects(call: &Call) -> bool {
    matches!(call, Call::PutObject(_)) || !is_repeatable(call)
}

fn object_name(BlobName { container, object }: BlobName) -> ObjectName {
    ObjectName { container, object }
}

impl ReplicatedBlobs {
    /// The store `name`, which the first call creates.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn new(log: Arc<dyn DataLog>, name: Name) -> Self {
        let runtime = Handle::current();
        Self { log, name, runtime }
    }

    /// Runs in a task, so that a guest which stops polling its stream does not keep one of the node's concurrent calls.
    async fn call(&self, call: Call) -> io::Result<Reply> {
        let task = self.runtime.spawn(self.clone().call_with_retries(call));
        AbortOnDropHandle::new(task).await?
    }

    async fn call_with_retries(self, call: Call) -> io::Result<Reply> {
        let deadline = Instant::now() + RETRY_FOR;
        let mut is_unknown = false;
        let error = loop {
            let error = match self.log.call(&self.name, call.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            is_unknown |= matches!(error, Error::Unknown(_));
            let may_repeat = error.is_transient() && (!is_unknown || is_repeatable(&call));
            if !may_repeat || Instant::now() >= deadline {
                break error;
            }
            sleep(RETRY_PAUSE).await;
        };
        Err(match error {
            _ if is_unknown && changes_objects(&call) => io::Error::other(format!(
                "{error}; the write may or may not have been applied"
            )),
            Error::NotFound(_) if matches!(call, Call::Append(_) | Call::ReadObject(_)) => {
                io::Error::other(format!("the transfer has expired: {error}"))
            }
            Error::NotFound(why) => io::Error::new(ErrorKind::NotFound, why),
            error => io::Error::other(error),
        })
    }

    async fn stat(&self, call: Call) -> io::Result<Info> {
        let info = self.call(call).await?.info;
        info.ok_or_else(|| ErrorKind::NotFound.into())
    }

    async fn clear_container(&self, container: String, delete: bool) -> io::Result<()> {
        let call = Call::ClearContainer(ClearContainer { container, delete });
        while self.call(call.clone()).await?.more {}
        Ok(())
    }

    async fn list_page(&self, container: &str, after: String) -> io::Result<Reply> {
        let container = container.to_owned();
        let list = ListObjects { container, after };
        self.call(Call::ListObjects(list)).await
    }

    /// A range within `content`. Each chunk is fetched when it is needed.
    fn chunks(&self, content: Bytes, range: Range<u64>) -> BoxStream<'static, io::Result<Bytes>> {
        let (store, end) = (self.clone(), range.end);
        let chunks = stream::iter(range.step_by(CHUNK_BYTES)).then(move |offset| {
            let (store, content) = (store.clone(), content.clone());
            async move {
                let length = (end - offset).min(CHUNK_BYTES as u64) as u32;
                let read = ReadObject {
                    content,
                    offset,
                    length,
                };
                let data = store.call(Call::ReadObject(read)).await?.data;
                match data.len() == length as usize {
                    true => Ok(data),
                    false => Err(io::Error::other("the server sent an incomplete object")),
                }
            }
        });
        chunks.boxed()
    }

    fn new_upload(&self) -> Upload {
        Upload {
            store: self.clone(),
            buffer: Vec::new(),
            id: Bytes::new(),
            sent: 0,
        }
    }

    async fn copy_content(&self, content: Bytes, size: u64, to: BlobName) -> io::Result<()> {
        let mut upload = self.new_upload();
        let mut chunks = self.chunks(content, 0..size);
        while let Some(chunk) = chunks.try_next().await? {
            upload.write(chunk).await?;
        }
        upload.put(to).await.map(drop)
    }
}

#[async_trait]
impl BlobStorage for ReplicatedBlobs {
    fn buffer_bytes(&self) -> u64 {
        // A chunk, and the message that carries it.
        2 * CHUNK_BYTES as u64
    }

    async fn create_container(&self, name: String) -> io::Result<()> {
        self.call(Call::CreateContainer(name)).await.map(drop)
    }

    async fn container_created_at(&self, name: String) -> io::Result<u64> {
        Ok(self.stat(Call::StatContainer(name)).await?.created_at)
    }

    async fn delete_container(&self, name: String) -> io::Result<()> {
        self.clear_container(name, true).await
    }

    async fn clear(&self, container: String) -> io::Result<()> {
        self.clear_container(container, false).await
    }

    async fn list(&self, container: String) -> io::Result<BoxStream<'static, io::Result<String>>> {
        let after = |page: &Reply| page.names.last().filter(|_| page.more).cloned();
        // The first page is read now, so that a missing container is an error of this call.
        let first = self.list_page(&container, String::new()).await?;
        let store = self.clone();
        let rest = stream::try_unfold(after(&first), move |last| {
            let (store, container) = (store.clone(), container.clone());
            async move {
                let Some(last) = last else {
                    return io::Result::Ok(None);
                };
                let page = store.list_page(&container, last).await?;
                let next = after(&page);
                Ok(Some((stream::iter(page.names).map(io::Result::Ok), next)))
            }
        });
        let first = stream::iter(first.names).map(Ok);
        Ok(first.chain(rest.try_flatten()).boxed())
    }

    async fn info(&self, name: BlobName) -> io::Result<BlobInfo> {
        let info = self.stat(Call::StatObject(object_name(name))).await?;
        Ok(BlobInfo {
            created_at: info.created_at,
            size: info.size,
        })
    }

    async fn read(&self, name: BlobName, range: Range<u64>) -> io::Result<BlobContent> {
        let info = self.stat(Call::StatObject(object_name(name))).await?;
        let end = range.end.min(info.size);
        let start = range.start.min(end);
        Ok(BlobContent {
            size: end - start,
            bytes: Box::pin(StreamReader::new(self.chunks(info.content, start..end))),
        })
    }

    async fn upload(&self) -> io::Result<Box<dyn BlobUpload>> {
        Ok(Box::new(self.new_upload()))
    }

    async fn delete(&self, container: String, objects: Vec<String>) -> io::Result<()> {
        // The servers would take a missing container for an empty one.
        self.stat(Call::StatContainer(container.clone())).await?;
        for objects in objects.chunks(NAMES_MAX) {
            let (container, objects) = (container.clone(), objects.to_vec());
            let delete = DeleteObjects { container, objects };
            self.call(Call::DeleteObjects(delete)).await?;
        }
        Ok(())
    }

    async fn copy(&self, from: BlobName, to: BlobName) -> io::Result<()> {
        let from = self.stat(Call::StatObject(object_name(from))).await?;
        self.copy_content(from.content, from.size, to).await
    }

    async fn rename(&self, from: BlobName, to: BlobName) -> io::Result<()> {
        let (from, to) = (object_name(from), object_name(to));
        let call = Call::MoveObject(MoveObject { from, to });
        self.call(call).await.map(drop)
    }
}

struct Upload {
    store: ReplicatedBlobs,
    /// Up to a chunk that has not been sent.
    buffer: Vec<u8>,
    /// Empty until the content exceeds one chunk, and once it is stored.
    id: Bytes,
    sent: u64,
}

impl Upload {
    async fn send_buffer(&mut self) -> io::Result<()> {
        if self.id.is_empty() {
            let begin = Call::BeginUpload(BeginUpload::default());
            self.id = self.store.call(begin).await?.upload;
        }
        let append = Append {
            upload: self.id.clone(),
            offset: self.sent,
            data: std::mem::take(&mut self.buffer).into(),
        };
        self.sent += append.data.len() as u64;
        self.store.call(Call::Append(append)).await.map(drop)
    }

    /// Returns the handle of the content, if that exceeds one chunk.
    async fn put(mut self, name: BlobName) -> io::Result<Bytes> {
        if !self.id.is_empty() {
            self.send_buffer().await?;
        }
        let put = PutObject {
            name: object_name(name),
            data: std::mem::take(&mut self.buffer).into(),
            upload: self.id.clone(),
        };
        let reply = self.store.call(Call::PutObject(put)).await?;
        self.id.clear();
        Ok(reply.info.unwrap_or_default().content)
    }
}

#[async_trait]
impl BlobUpload for Upload {
    async fn write(&mut self, mut bytes: Bytes) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.buffer.len() == CHUNK_BYTES {
                self.send_buffer().await?;
                self.buffer.reserve_exact(CHUNK_BYTES);
            }
            let part = bytes.split_to(bytes.len().min(CHUNK_BYTES - self.buffer.len()));
            // Powers of two keep the capacity within a chunk.
            let capacity = (self.buffer.len() + part.len()).next_power_of_two();
            self.buffer.reserve_exact(capacity - self.buffer.len());
            self.buffer.extend_from_slice(&part);
        }
        Ok(())
    }

    async fn finish(self: Box<Self>, name: BlobName, copies: Vec<BlobName>) -> io::Result<()> {
        if self.id.is_empty() {
            for copy in copies {
                let mut upload = self.store.new_upload();
                upload.buffer.clone_from(&self.buffer);
                upload.put(copy).await?;
            }
            return self.put(name).await.map(drop);
        }
        let store = self.store.clone();
        let size = self.sent + self.buffer.len() as u64;
        // The copies are of this version even if `name` is replaced meanwhile.
        let content = self.put(name).await?;
        for copy in copies {
            store.copy_content(content.clone(), size, copy).await?;
        }
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if self.id.is_empty() {
            return;
        }
        let (store, abort) = (self.store.clone(), Call::AbortUpload(self.id.clone()));
        self.store.runtime.spawn(async move {
            // After a failure, the servers discard the upload later.
            let _ = store.log.call(&store.name, abort).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;

    /// Fails the first `failures` attempts to store an object, and records all calls.
    struct Flaky {
        error: Error,
        failures: usize,
        calls: Mutex<Vec<&'static str>>,
    }

    #[async_trait]
    impl DataLog for Flaky {
        async fn call(&self, _: &Name, call: Call) -> Result<Reply, Error> {
            let mut calls = self.calls.lock();
            let puts = calls.iter().filter(|call| **call == "put").count();
            calls.push(match call {
                Call::BeginUpload(_) => "begin",
                Call::Append(_) => "append",
                Call::PutObject(_) => "put",
                Call::AbortUpload(_) => "abort",
                _ => "other",
            });
            if matches!(call, Call::PutObject(_)) && puts < self.failures {
                return Err(self.error.clone());
            }
            Ok(Reply {
                upload: Bytes::from_static(b"id"),
                ..Reply::default()
            })
        }
    }

    /// The calls that storing an object makes, and its error.
    async fn store(bytes: usize, error: Error, failures: usize) -> (String, String) {
        let log = Arc::new(Flaky {
            error,
            failures,
            calls: Mutex::default(),
        });
        let store = ReplicatedBlobs::new(log.clone(), Name::new("a", "b").unwrap());
        let mut upload = store.upload().await.unwrap();
        upload.write(vec![0; bytes].into()).await.unwrap();
        let (container, object) = ("c".to_owned(), "o".to_owned());
        let result = upload.finish(BlobName { container, object }, Vec::new());
        let error = result.await.err().map(|error| error.to_string());
        // The paused clock advances only when an abort has run.
        sleep(RETRY_PAUSE).await;
        let calls = log.calls.lock().join(" ");
        (calls, error.unwrap_or_default())
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_is_repeated_only_if_it_cannot_take_effect_twice() {
        let (small, large) = (CHUNK_BYTES, CHUNK_BYTES + 1);
        let maybe = "why; the write may or may not have been applied";
        let why = || "why".to_owned();
        for (bytes, failure, calls, error) in [
            (small, Error::Unavailable(why()), "put put", ""),
            (small, Error::Unknown(why()), "put", maybe),
            (
                large,
                Error::Unknown(why()),
                "begin append append put put",
                "",
            ),
            (
                large,
                Error::Full(why()),
                "begin append append put abort",
                "why",
            ),
        ] {
            assert_eq!(store(bytes, failure, 1).await, (calls.into(), error.into()));
        }
        assert_eq!(
            store(0, Error::Unavailable(why()), usize::MAX).await.1,
            "why"
        );
        assert_eq!(
            store(large, Error::Unknown(why()), usize::MAX).await.1,
            maybe
        );
    }
}
