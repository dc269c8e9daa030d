//! One stored object: its bytes, shared with the store, and the offset at which its
//! `resourceVersion` is inserted.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use euston_model::kind::{FieldValues, Kind};
use euston_model::managed_fields::{self, Parts, metadata_start};
use euston_model::object::AnyObject;
use parking_lot::Mutex;

use super::ObjectKey;

/// The attributes that selectors match.
#[derive(Debug, Default)]
pub struct Attrs {
    /// `metadata.labels`
    pub labels: BTreeMap<String, String>,
    /// The kind's own selectable fields.
    pub fields: FieldValues,
}

/// An object as clients see it: JSON in the served version, without `resourceVersion`.
///
/// If that differs from the stored bytes, it can be computed on first use: every Event is in the
/// caches of two API groups, and the second is rarely read.
pub struct ServedJson {
    made: OnceLock<IndexedJson>,
    /// What is in the store, where that differs.
    stored: Option<Bytes>,
    /// The kind that computes the served form on first use; `None` if it exists already or needs a
    /// conversion webhook.
    kind: Option<Arc<Kind>>,
}

#[derive(Clone)]
struct IndexedJson {
    value: Bytes,
    /// The offset of the first field of `metadata`.
    splice_at: usize,
    /// The offset of the field after `managedFields`, which takes a scan to find.
    lean_at: OnceLock<u32>,
}

impl ServedJson {
    fn new(value: Bytes, stored: Option<Bytes>) -> Self {
        ServedJson {
            made: OnceLock::from(IndexedJson::new(value)),
            stored,
            kind: None,
        }
    }

    /// An object that needs a conversion webhook ([`super::ResourceCache::convert`]). Until
    /// converted, it reads as stored.
    fn foreign(stored: Bytes) -> Self {
        ServedJson {
            made: OnceLock::new(),
            stored: Some(stored),
            kind: None,
        }
    }

    fn is_foreign(&self) -> bool {
        self.kind.is_none() && self.made.get().is_none()
    }

    /// The object, and the offset of the first field of its `metadata`.
    fn seen(&self) -> (&Bytes, usize) {
        if let (true, Some(stored)) = (self.is_foreign(), &self.stored) {
            return (stored, metadata_start(stored).unwrap_or(0));
        }
        let made = self.made.get_or_init(|| {
            let stored = self.stored.clone().unwrap_or_default();
            let kind = self.kind.as_ref();
            let shown = kind.and_then(|kind| kind.rules.present(&stored));
            IndexedJson::new(shown.unwrap_or(stored))
        });
        (&made.value, made.splice_at)
    }

    /// What follows `managedFields`, or the start of the metadata if there are none.
    fn after_owners(&self) -> &[u8] {
        let (value, splice_at) = self.seen();
        let find = || {
            let rest = managed_fields::owners_at(value, splice_at).map(|(_, rest)| rest.len());
            // Objects are far smaller than 4 GiB.
            rest.map_or(splice_at, |rest| value.len() - rest) as u32
        };
        let at = match self.made.get() {
            Some(made) if made.value.as_ptr() == value.as_ptr() => *made.lean_at.get_or_init(find),
            _ => find(),
        };
        &value[at as usize..]
    }

    fn again(&self) -> Self {
        ServedJson {
            made: self.made.clone(),
            stored: self.stored.clone(),
            kind: self.kind.clone(),
        }
    }
}

impl IndexedJson {
    fn new(value: Bytes) -> Self {
        IndexedJson {
            splice_at: metadata_start(&value).unwrap_or(0),
            lean_at: OnceLock::new(),
            value,
        }
    }
}

impl Deref for ServedJson {
    type Target = Bytes;

    fn deref(&self) -> &Bytes {
        self.seen().0
    }
}

impl fmt::Debug for ServedJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

/// An object at a revision. The stored bytes carry no `resourceVersion`, since it
/// is known only after the write; it is put in where they are sent.
#[derive(Debug)]
pub struct Entry {
    /// Its namespace and name.
    pub key: ObjectKey,
    /// Its `resourceVersion`; 0 for an object that was never written (dry run).
    pub revision: u64,
    /// What clients see.
    pub value: ServedJson,
    attrs: Mutex<Option<Arc<Attrs>>>,
    /// The decoded object, cached for frequent lookups.
    typed: OnceLock<Arc<dyn Any + Send + Sync>>,
}

impl Entry {
    /// An entry for the stored bytes of an object of `kind`.
    pub fn of(kind: &Kind, key: ObjectKey, revision: u64, stored: Bytes) -> Self {
        if kind.is_foreign(&stored) {
            return Entry::with(key, revision, ServedJson::foreign(stored));
        }
        let value = match kind.rules.present(&stored) {
            Some(value) => ServedJson::new(value, Some(stored)),
            None => ServedJson::new(stored, None),
        };
        Entry::with(key, revision, value)
    }

    /// As `of`, but the served form may be computed on first use.
    pub(super) fn in_cache(kind: &Arc<Kind>, key: ObjectKey, revision: u64, stored: Bytes) -> Self {
        if !kind.rules.presents_later() {
            return Entry::of(kind, key, revision, stored);
        }
        let value = ServedJson {
            made: OnceLock::new(),
            stored: Some(stored),
            kind: Some(kind.clone()),
        };
        Entry::with(key, revision, value)
    }

    /// An entry for bytes that are served as they are stored.
    pub fn new(key: ObjectKey, revision: u64, value: Bytes) -> Self {
        Entry::with(key, revision, ServedJson::new(value, None))
    }

    fn with(key: ObjectKey, revision: u64, value: ServedJson) -> Self {
        Entry {
            key,
            revision,
            value,
            attrs: Mutex::default(),
            typed: OnceLock::new(),
        }
    }

    /// The same object as of another revision: what a DELETED event carries.
    #[must_use]
    pub fn at(&self, revision: u64) -> Self {
        Entry {
            key: self.key.clone(),
            revision,
            value: self.value.again(),
            attrs: Mutex::new(self.attrs.lock().clone()),
            typed: OnceLock::new(),
        }
    }

    /// True if a conversion webhook must convert the object before it is served.
    pub fn is_foreign(&self) -> bool {
        self.value.is_foreign()
    }

    /// Stores the result of the conversion.
    pub fn convert(&self, shown: Bytes) {
        // Of two concurrent results, either is kept; they are equal.
        let _ = self.value.made.set(IndexedJson::new(shown));
        self.forget_attrs();
    }

    /// The bytes in the store.
    pub fn stored(&self) -> &Bytes {
        self.value.stored.as_ref().unwrap_or(&self.value)
    }

    /// Its namespace; empty for cluster-wide kinds.
    pub fn namespace(&self) -> &str {
        self.key
            .as_str()
            .split_once('/')
            .map_or("", |(namespace, _)| namespace)
    }

    /// Its name.
    pub fn name(&self) -> &str {
        self.key.as_str().rsplit('/').next().unwrap_or_default()
    }

    /// Labels and fields, decoded on first use and then kept.
    pub fn attrs(&self, kind: &Kind) -> Arc<Attrs> {
        let mut kept = self.attrs.lock();
        kept.get_or_insert_with(|| Arc::new(self.read_attrs(kind)))
            .clone()
    }

    /// Frees the decoded attributes. They take more than 1 KiB and, once watchers have seen the
    /// change, are needed only for the next change or a list with a selector, which decode them
    /// again.
    pub(super) fn forget_attrs(&self) {
        *self.attrs.lock() = None;
    }

    fn read_attrs(&self, kind: &Kind) -> Attrs {
        let lean = self.lean_json();
        if let Some((labels, fields)) = kind.rules.selectable_attrs(&lean) {
            let fields = fields.into_iter().map(|(l, v)| (l.into(), v)).collect();
            return Attrs { labels, fields };
        }
        match kind.rules.decode_stored(&lean) {
            Ok(object) => Attrs {
                labels: object.meta().labels.clone().unwrap_or_default(),
                fields: kind.rules.fields(object.as_ref()),
            },
            Err(error) => {
                // Only a write by another version could do this; the object is
                // served, and matches no selector.
                tracing::error!(key = self.key.as_str(), %error, "a stored object cannot be decoded");
                Attrs::default()
            }
        }
    }

    /// The object, decoded on first use and then kept: for the few that every request looks up. `T` is the type of
    /// `kind`.
    pub fn typed<T: AnyObject + Clone>(&self, kind: &Kind) -> Option<Arc<T>> {
        if let Some(typed) = self.typed.get() {
            return typed.clone().downcast().ok();
        }
        match kind.rules.decode_stored(&self.value) {
            Ok(object) => {
                let object: Arc<T> = Arc::new(object.as_any().downcast_ref::<T>()?.clone());
                // Of two concurrent results, either is kept; they are equal.
                let _ = self.typed.set(object.clone());
                Some(object)
            }
            Err(error) => {
                // Only another release could have written this. Treat the object as absent.
                tracing::error!(key = self.key.as_str(), %error, "a stored object cannot be decoded");
                None
            }
        }
    }

    /// Appends the object as clients see it, `resourceVersion` included.
    pub fn write_json(&self, out: &mut Vec<u8>) {
        let (value, splice_at) = self.value.seen();
        self.write(&value[splice_at..], out);
    }

    /// The same without `metadata.managedFields`, which often outweigh the rest.
    pub fn write_lean_json(&self, out: &mut Vec<u8>) {
        self.write(self.value.after_owners(), out);
    }

    /// Appends its `metadata` as clients see them, an object; false if it has none.
    pub fn write_metadata(&self, out: &mut Vec<u8>) -> bool {
        let (value, splice_at) = self.value.seen();
        let from = splice_at.saturating_sub(1);
        let Some(length) = managed_fields::value_length(&value[from..]).filter(|_| splice_at > 0)
        else {
            return false;
        };
        out.push(b'{');
        self.write_version(&value[splice_at..from + length], out);
        true
    }

    /// Appends what stands before the metadata's first field, the version, and `tail`.
    fn write(&self, tail: &[u8], out: &mut Vec<u8>) {
        let (value, splice_at) = self.value.seen();
        out.reserve(splice_at + tail.len() + 48);
        out.extend_from_slice(&value[..splice_at]);
        if splice_at > 0 {
            self.write_version(tail, out);
        } else {
            out.extend_from_slice(tail);
        }
    }

    /// Appends the version as the first field of the metadata, and `tail`, which is all that follows it.
    fn write_version(&self, tail: &[u8], out: &mut Vec<u8>) {
        if self.revision > 0 {
            out.extend_from_slice(b"\"resourceVersion\":\"");
            out.extend_from_slice(self.revision.to_string().as_bytes());
            out.extend_from_slice(if tail.first() == Some(&b'}') {
                b"\""
            } else {
                b"\","
            });
        }
        out.extend_from_slice(tail);
    }

    /// The stored object, split into `managedFields` and the rest.
    pub fn parts(&self) -> Parts<'_> {
        if self.is_as_stored() {
            let (value, splice_at) = self.value.seen();
            if splice_at > 0 {
                return managed_fields::split_at(value, splice_at);
            }
        }
        managed_fields::split(self.stored())
    }

    /// True if the served bytes equal the stored ones, apart from `resourceVersion`.
    pub fn is_as_stored(&self) -> bool {
        self.value.stored.is_none()
    }

    /// The object as clients see it, but without `metadata.managedFields`.
    pub fn lean_json(&self) -> Bytes {
        let mut out = Vec::new();
        self.write_lean_json(&mut out);
        out.into()
    }

    /// The object as clients see it.
    pub fn json(&self) -> Bytes {
        let mut out = Vec::new();
        self.write_json(&mut out);
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(stored: &str, expect: &str) {
        let entry = Entry::new(
            ObjectKey::new(Some("ns"), "a"),
            7,
            Bytes::copy_from_slice(stored.as_bytes()),
        );
        assert_eq!(String::from_utf8_lossy(&entry.json()), expect);
        // Without `managedFields`, there is nothing to omit.
        assert_eq!(entry.lean_json(), entry.json());
    }

    #[test]
    fn owners_are_left_out_where_nobody_wants_them() {
        for (stored, lean) in [
            (
                r#"{"metadata":{"managedFields":[{"manager":"]"}],"name":"a"},"spec":{}}"#,
                r#"{"metadata":{"resourceVersion":"7","name":"a"},"spec":{}}"#,
            ),
            (
                r#"{"metadata":{"managedFields":[]}}"#,
                r#"{"metadata":{"resourceVersion":"7"}}"#,
            ),
        ] {
            let value = Bytes::copy_from_slice(stored.as_bytes());
            let entry = Entry::new(ObjectKey::new(Some("ns"), "a"), 7, value);
            assert_eq!(String::from_utf8_lossy(&entry.lean_json()), lean);
            assert!(entry.json().len() > lean.len());
        }
    }

    #[test]
    fn the_version_is_put_into_the_top_level_metadata() {
        check(
            r#"{"kind":"A","metadata":{"name":"a"}}"#,
            r#"{"kind":"A","metadata":{"resourceVersion":"7","name":"a"}}"#,
        );
        check(
            r#"{"metadata":{}}"#,
            r#"{"metadata":{"resourceVersion":"7"}}"#,
        );
        check(
            r#"{"data":{"metadata":{},"x":"\"metadata\":{","y":"\\"},"metadata":{"name":"a"}}"#,
            r#"{"data":{"metadata":{},"x":"\"metadata\":{","y":"\\"},"metadata":{"resourceVersion":"7","name":"a"}}"#,
        );
        check(r#"{"x":"\"metadata\":{"}"#, r#"{"x":"\"metadata\":{"}"#);
    }

    #[test]
    fn the_metadata_come_alone_where_nobody_wants_the_rest() {
        for (stored, expect) in [
            (
                r#"{"kind":"A","metadata":{"name":"a}","labels":{"b":"c"}},"spec":{"metadata":{}}}"#,
                Some(r#"{"resourceVersion":"7","name":"a}","labels":{"b":"c"}}"#),
            ),
            (r#"{"metadata":{}}"#, Some(r#"{"resourceVersion":"7"}"#)),
            (r#"{"metadata":{"name":"a""#, None),
            (r#"{"spec":{}}"#, None),
            ("", None),
        ] {
            let value = Bytes::copy_from_slice(stored.as_bytes());
            let entry = Entry::new(ObjectKey::new(Some("ns"), "a"), 7, value);
            let mut out = Vec::new();
            let found = entry.write_metadata(&mut out);
            let shown = String::from_utf8_lossy(&out);
            assert_eq!(found.then_some(&*shown), expect, "{stored}");
        }
    }

    #[test]
    fn namespace_and_name_come_from_the_key() {
        let entry = Entry::new(ObjectKey::new(None, "n"), 1, Bytes::new());
        assert_eq!((entry.namespace(), entry.name()), ("", "n"));
        let entry = Entry::new(ObjectKey::new(Some("x"), "n"), 1, Bytes::new());
        assert_eq!((entry.namespace(), entry.name()), ("x", "n"));
    }
}
