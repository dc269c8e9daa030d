//! The managed fields of a new object, whose creator owns all of its fields.
//!
//! Controllers create most objects, by the thousand, and those differ only in names and timestamps.
//! The field set of a long top-level field such as `spec` is therefore cached by its text. The same
//! text always gives the same set, so the cache needs no invalidation.

use std::borrow::Cow;
use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;

use crate::compare::{Fields, created};
use crate::element::Element;
use crate::managed::{Manager, strip};
use crate::schema::Schema;
use crate::set::Set;
use crate::tree::Tree;

/// The text sizes that are cached. Shorter texts parse as fast as a lookup, and longer ones would
/// take much memory.
const TEXT_BYTES: std::ops::Range<usize> = 256..8 << 10;
/// The maximum number of cache entries, including texts seen only once. At the limit, all are
/// dropped.
const TEXTS_MAX: usize = 32;

/// A cache of the initial field sets of one type's objects.
#[derive(Default)]
pub struct InitialFieldSetCache {
    hash: RandomState,
    /// Keyed by the text's hash. `None` for a text seen only once, which is not worth caching yet.
    seen: Mutex<HashMap<u64, Option<CachedFieldSet>>>,
}

struct CachedFieldSet {
    text: Box<str>,
    fields: Arc<str>,
}

impl InitialFieldSetCache {
    /// The `metadata.managedFields` JSON of an object that `manager` created, or `None` if it owns
    /// nothing. `new` is the object without managed fields, and its top-level field `but` gets no
    /// owner. The result equals [`Managed::update`](crate::Managed::update) applied to a
    /// [comparison](crate::compare_objects) with no old object.
    ///
    /// # Errors
    /// If `new` is not a JSON object.
    pub fn owners(
        &self,
        schema: &dyn Schema,
        new: &[u8],
        but: Option<&str>,
        manager: &Manager<'_>,
        now: &str,
    ) -> serde_json::Result<Option<Vec<u8>>> {
        let mut out = b"[{\"apiVersion\":".to_vec();
        serde_json::to_writer(&mut out, &manager.api_version)?;
        out.extend_from_slice(b",\"fieldsType\":\"FieldsV1\",\"fieldsV1\":{");
        let begun = out.len();
        for (name, value) in &Fields::read(new)?.0 {
            let name: &str = name;
            if Some(name) == but {
                continue;
            }
            let fields = self.fields(schema, name, value.get())?;
            if fields.is_empty() {
                continue;
            }
            if out.len() > begun {
                out.push(b',');
            }
            let element = Element::Field(Cow::Borrowed(name));
            serde_json::to_writer(&mut out, &element.wire().to_string())?;
            out.push(b':');
            out.extend_from_slice(fields.as_bytes());
        }
        if out.len() == begun {
            return Ok(None);
        }
        out.extend_from_slice(b"},");
        let rest = Rest {
            manager: &manager.name,
            operation: manager.operation,
            subresource: &manager.subresource,
            time: now,
        };
        // Append the remaining fields without their opening brace.
        out.extend_from_slice(&serde_json::to_vec(&rest)?[1..]);
        out.push(b']');
        Ok(Some(out))
    }

    /// The `fieldsV1` value for one top-level field. Empty if nothing in it is owned.
    fn fields(&self, schema: &dyn Schema, name: &str, text: &str) -> serde_json::Result<Arc<str>> {
        if !TEXT_BYTES.contains(&text.len()) {
            return read(schema, name, text);
        }
        let hash = self.hash.hash_one((name, text));
        let again = {
            let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            match seen.get(&hash) {
                Some(Some(known)) if *known.text == *text => return Ok(known.fields.clone()),
                Some(_) => true,
                None => {
                    if seen.len() >= TEXTS_MAX {
                        seen.clear();
                    }
                    seen.insert(hash, None);
                    false
                }
            }
        };
        let fields = read(schema, name, text)?;
        if again {
            let known = CachedFieldSet {
                text: text.into(),
                fields: fields.clone(),
            };
            let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            seen.insert(hash, Some(known));
        }
        Ok(fields)
    }
}

/// The end of an entry, as [`Managed::to_json`](crate::Managed::to_json) writes it.
#[derive(Serialize)]
struct Rest<'a> {
    manager: &'a str,
    operation: crate::Operation,
    #[serde(skip_serializing_if = "str::is_empty")]
    subresource: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    time: &'a str,
}

fn read(schema: &dyn Schema, name: &str, text: &str) -> serde_json::Result<Arc<str>> {
    let value = Tree::parse(text.as_bytes())?;
    let element = Element::Field(Cow::Borrowed(name));
    let mut fields = Set::default();
    fields.push(element.clone(), created(schema, name, &value));
    strip(&mut fields);
    Ok(match fields.node(&element) {
        Some(node) => node.to_json().into(),
        None => "".into(),
    })
}
