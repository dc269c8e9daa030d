//! Containers and objects. Every change rewrites the database's record, so a condition on that covers listed keys too.

use std::collections::BTreeSet;

use bytes::Bytes;
use euston_data::log::{
    CHUNK_BYTES, Call, ClearContainer, DeleteObjects, Info, ListObjects, MoveObject, NAMES_MAX,
    OBJECT_NAME_BYTES_MAX, ObjectName, PutObject, Reply,
};
use euston_data::{Error, Kind, Name};
use raft_store::{FileOp, KeyRange};

use super::{Capacity, Transaction, existing, uploads};
use crate::content;
use crate::records::{self, Container, Database, Object};

/// How long the content of a replaced or deleted object can still be read.
const READABLE_SECONDS: u64 = 60;
/// A store has one container or object for this much of its size limit, and at least [`ENTRIES_MIN`].
const ENTRY_BYTES: u64 = 4096;
const ENTRIES_MIN: u64 = 64;

/// Decides a call to a blob store. `random` is a new ID.
pub(crate) fn decide(
    tx: &mut Transaction,
    name: &Name,
    call: &Call,
    random: &Bytes,
    capacity: &Capacity,
) -> Result<Reply, Error> {
    let database = existing(tx, name, Kind::Blobs)?;
    let mut store = BlobStore { tx, name, database };
    let mut reply = Reply::default();
    match call {
        Call::BeginUpload(_) => {
            uploads::begin(store.tx, name, random, Kind::Blobs)?;
            reply.upload = random.clone();
        }
        Call::CreateContainer(container) => {
            reply.info = Some(store.create_container(container, capacity)?);
        }
        Call::StatContainer(container) => reply.info = store.container(container)?,
        Call::ClearContainer(call) => reply.more = store.clear(call)?,
        Call::ListObjects(call) => (reply.names, reply.more) = store.list(call)?,
        Call::StatObject(object) => reply.info = store.stat(object, random)?,
        Call::PutObject(call) if call.upload.is_empty() => store.put(call, random, capacity)?,
        Call::PutObject(call) => reply.info = Some(store.put_upload(call, random, capacity)?),
        Call::DeleteObjects(call) => store.delete(call)?,
        Call::MoveObject(call) => store.rename(call)?,
        _ => return Err(Error::Invalid("this is no call to a blob store".into())),
    }
    Ok(reply)
}

struct BlobStore<'a, 'b> {
    tx: &'a mut Transaction<'b>,
    name: &'a Name,
    database: Database,
}

pub(super) fn entries_max(Capacity { limits, .. }: &Capacity) -> u64 {
    (limits.database_bytes.min(limits.namespace_bytes) / ENTRY_BYTES).max(ENTRIES_MIN)
}

fn check_name(name: &str) -> Result<(), Error> {
    match name.len() {
        1..=OBJECT_NAME_BYTES_MAX => Ok(()),
        _ => Err(Error::Invalid(format!(
            "a name must have 1 to {OBJECT_NAME_BYTES_MAX} bytes"
        ))),
    }
}

impl BlobStore<'_, '_> {
    fn save(&mut self) {
        self.database.version += 1;
        self.tx.put(records::database(self.name), &self.database);
    }

    fn container(&mut self, container: &str) -> Result<Option<Info>, Error> {
        check_name(container)?;
        let found: Option<Container> = self.tx.get(records::container(self.name, container))?;
        Ok(found.map(|container| Info {
            created_at: container.created_at,
            ..Info::default()
        }))
    }

    fn require_container(&mut self, container: &str) -> Result<(), Error> {
        let missing = || Error::NotFound(format!("the container {container:?} does not exist"));
        self.container(container)?.map(drop).ok_or_else(missing)
    }

    fn object(&mut self, object: &ObjectName) -> Result<Option<Object>, Error> {
        check_name(&object.container)?;
        check_name(&object.object)?;
        self.tx.get(records::object(self.name, object))
    }

    fn stat(&mut self, object: &ObjectName, new_key: &Bytes) -> Result<Option<Info>, Error> {
        let Some(object) = self.object(object)? else {
            return Ok(None);
        };
        if self.database.content_key.is_empty() {
            self.database.content_key = new_key.clone();
            self.save();
        }
        Ok(Some(Info {
            created_at: object.created_at,
            size: object.size,
            content: content::handle(&self.database, &object.file),
        }))
    }

    /// Accounts for an object whose key is deleted or overwritten.
    fn discard(&mut self, object: &Object) -> Result<(), Error> {
        self.database.size = self.database.size.saturating_sub(object.size);
        self.database.entries = self.database.entries.saturating_sub(1);
        let until = super::clock::seconds(self.tx)? + READABLE_SECONDS;
        let garbage = records::Garbage {
            namespace: self.name.namespace().to_owned(),
            size: object.size,
        };
        self.tx.put(records::garbage(until, &object.file), &garbage);
        Ok(())
    }

    /// Counts a container or object. Names and empty objects have no size, but take space.
    fn add_entry(&mut self, is_new: bool, capacity: &Capacity) -> Result<(), Error> {
        let allowed = entries_max(capacity);
        let why = if capacity.disk_bytes == 0 {
            "the servers have no free space for its namespace".to_owned()
        } else if is_new && self.database.entries >= allowed {
            format!("its limit allows {allowed} containers and objects")
        } else {
            self.database.entries += 1;
            return Ok(());
        };
        Err(Error::Full(format!(
            "the database {} is full: {why}",
            self.name
        )))
    }

    fn create_container(&mut self, container: &str, capacity: &Capacity) -> Result<Info, Error> {
        if let Some(info) = self.container(container)? {
            return Ok(info);
        }
        self.add_entry(true, capacity)?;
        let (key, created_at) = (records::container(self.name, container), self.tx.now);
        self.tx.put(key, &Container { created_at });
        self.save();
        Ok(Info {
            created_at,
            ..Info::default()
        })
    }

    /// Returns whether objects are left.
    fn clear(&mut self, call: &ClearContainer) -> Result<bool, Error> {
        match self.require_container(&call.container) {
            Err(Error::NotFound(_)) if call.delete => return Ok(false),
            found => found?,
        }
        let range = KeyRange::prefix(records::objects_in(self.name, &call.container));
        let objects = self.tx.list::<Object>(range, NAMES_MAX + 1)?;
        let more = objects.len() > NAMES_MAX;
        for (key, object) in objects.into_iter().take(NAMES_MAX) {
            self.discard(&object)?;
            self.tx.delete(KeyRange::Key(key));
        }
        if call.delete && !more {
            self.database.entries = self.database.entries.saturating_sub(1);
            let key = records::container(self.name, &call.container);
            self.tx.delete(KeyRange::Key(key));
        }
        self.save();
        Ok(more)
    }

    fn list(&mut self, call: &ListObjects) -> Result<(Vec<String>, bool), Error> {
        self.require_container(&call.container)?;
        let prefix = records::objects_in(self.name, &call.container);
        // No UTF-8 text has the byte 0xff, and no name is empty.
        let start = match call.after.as_bytes() {
            [] => prefix.to_vec(),
            after => [&prefix, after, &[0]].concat(),
        };
        let range = KeyRange::between(start, [&prefix[..], &[0xff]].concat());
        let objects = self.tx.list::<Object>(range, NAMES_MAX + 1)?;
        let keys = objects.iter().take(NAMES_MAX).map(|(key, _)| key);
        let names = keys.map(|key| String::from_utf8_lossy(&key[prefix.len()..]).into_owned());
        Ok((names.collect(), objects.len() > NAMES_MAX))
    }

    fn put(
        &mut self,
        call: &PutObject,
        new_file: &Bytes,
        capacity: &Capacity,
    ) -> Result<(), Error> {
        let old = self.object(&call.name)?;
        let old_size = old.as_ref().map_or(0, |old| old.size);
        self.require_container(&call.name.container)?;
        let (file, size) = if call.upload.is_empty() && call.data.len() <= CHUNK_BYTES {
            let size = call.data.len() as u64;
            let used = self.database.size + uploads::size(self.tx, self.name)?;
            capacity.check(self.name, used, used.saturating_sub(old_size) + size)?;
            let id = records::file_id(new_file)?;
            self.tx.change_file(FileOp::Write(id, 0, call.data.clone()));
            (new_file.clone(), size)
        } else if !call.data.is_empty() {
            return Err(Error::Invalid("this much data needs an upload".into()));
        } else if old.as_ref().is_some_and(|old| old.file == call.upload) {
            // A repetition.
            return Ok(());
        } else {
            let upload = uploads::take(self.tx, self.name, &call.upload)?;
            (call.upload.clone(), upload.size)
        };
        self.add_entry(old.is_none(), capacity)?;
        old.iter().try_for_each(|old| self.discard(old))?;
        self.database.size += size;
        let object = Object {
            created_at: self.tx.now,
            size,
            file,
        };
        self.tx.put(records::object(self.name, &call.name), &object);
        self.save();
        Ok(())
    }

    /// Returns the handle of the new content. An upload has its file already, so `random` stays secret and can become the key.
    fn put_upload(
        &mut self,
        call: &PutObject,
        random: &Bytes,
        capacity: &Capacity,
    ) -> Result<Info, Error> {
        if self.database.content_key.is_empty() {
            self.database.content_key = random.clone();
        }
        self.put(call, random, capacity)?;
        Ok(Info {
            content: content::handle(&self.database, &call.upload),
            ..Info::default()
        })
    }

    fn delete(&mut self, call: &DeleteObjects) -> Result<(), Error> {
        if call.objects.len() > NAMES_MAX {
            return Err(Error::Invalid(format!(
                "a call deletes at most {NAMES_MAX} objects"
            )));
        }
        for object in call.objects.iter().collect::<BTreeSet<_>>() {
            let name = ObjectName {
                container: call.container.clone(),
                object: object.clone(),
            };
            if let Some(object) = self.object(&name)? {
                self.discard(&object)?;
                self.tx
                    .delete(KeyRange::Key(records::object(self.name, &name)));
            }
        }
        self.save();
        Ok(())
    }

    fn rename(&mut self, MoveObject { from, to }: &MoveObject) -> Result<(), Error> {
        let missing = || Error::NotFound(format!("the object {:?} does not exist", from.object));
        let object = self.object(from)?.ok_or_else(missing)?;
        if from == to {
            return Ok(());
        }
        self.require_container(&to.container)?;
        self.object(to)?
            .iter()
            .try_for_each(|old| self.discard(old))?;
        self.tx
            .delete(KeyRange::Key(records::object(self.name, from)));
        self.tx.put(records::object(self.name, to), &object);
        self.save();
        Ok(())
    }
}
