//! Who owns the fields of an object that has just been created: whoever created it, all that stands there.
//!
//! Most objects are created by controllers, by the thousand, and differ from their siblings in names and times alone. So what
//! a long field at the top comes to (`spec`) is remembered by its text. A text comes to the same for ever, so there is
//! nothing to invalidate.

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

/// Shorter texts are read as quickly as they are found, longer ones would take much memory.
const TEXT_BYTES: std::ops::Range<usize> = 256..8 << 10;
/// Texts that are known, those seen once among them. When there are more, all are forgotten.
const TEXTS_MAX: usize = 32;

/// What objects of one type began with lately.
#[derive(Default)]
pub struct Beginnings {
    hash: RandomState,
    /// By the hash of a text; `None` if it was seen once, which is no reason to keep it.
    seen: Mutex<HashMap<u64, Option<Seen>>>,
}

struct Seen {
    text: Box<str>,
    fields: Arc<str>,
}

impl Beginnings {
    /// `metadata.managedFields` of an object that `manager` has created, as JSON; `None` if it owns nothing. `new` is the object
    /// without owners; what stands in its field `but` is nobody's. The same as [`Managed::update`](crate::Managed::update)
    /// makes of a [comparison](crate::compare_objects) with nothing.
    ///
    /// # Errors
    /// If the object is no JSON object.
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
        // An object without its first brace.
        out.extend_from_slice(&serde_json::to_vec(&rest)?[1..]);
        out.push(b']');
        Ok(Some(out))
    }

    /// What is owned of one field at the top, as `fieldsV1` has it below the field's name; empty if nothing is.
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
            let known = Seen {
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
