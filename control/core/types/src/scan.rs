//! One pass over a body for what its typed form cannot show: duplicate keys, unknown fields, and values that need to be
//! [normalized](crate::normalize).

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::de::Read;

use crate::normalize::{is_type_meta, omits_empty, respelled, zero};
use crate::schema::{Scalar, Shape, TypeId, types};

/// Findings past this are not listed.
pub(crate) const FINDINGS_MAX: usize = 32;

/// The findings of a scan.
pub(crate) struct Scanned {
    /// The keys that stand twice in one JSON object, by path.
    pub(crate) duplicates: Vec<String>,
    /// The keys that the body's type does not have, by path.
    pub(crate) unknown: Vec<String>,
    /// [`normalize`](crate::normalize::normalize) would change the body.
    pub(crate) irregular: bool,
}

/// Looks at every value of a body once. `of` is the body's type, if the schema knows it.
///
/// # Errors
/// If it is no JSON.
pub(crate) fn scan(json: &[u8], of: Option<TypeId>) -> Result<Scanned, String> {
    let mut found = Scanned {
        duplicates: Vec::new(),
        unknown: Vec::new(),
        irregular: false,
    };
    let look = ValueScanner {
        path: &Path::Root,
        keys: &mut Vec::with_capacity(4 * FEW_KEYS),
        found: &mut found,
        shape: of.map(Shape::Struct),
        optional: false,
        null: Null::Absent,
    };
    // Checking the whole body is faster than checking each string. The second reader says where a body is not UTF-8.
    let scanned = match str::from_utf8(json) {
        Ok(text) => look.read(serde_json::Deserializer::from_str(text)),
        Err(_) => look.read(serde_json::Deserializer::from_slice(json)),
    };
    scanned.map_err(|e| e.to_string())?;
    Ok(found)
}

/// The place of a value. It is formatted only for a finding.
enum Path<'a> {
    Root,
    Key(&'a Path<'a>, &'a str),
    Index(&'a Path<'a>, usize),
}

impl Path<'_> {
    fn text(&self) -> String {
        match self {
            Path::Root => String::new(),
            Path::Key(parent, key) => match parent.text() {
                parent if parent.is_empty() => (*key).to_owned(),
                parent => format!("{parent}.{key}"),
            },
            Path::Index(parent, index) => format!("{}[{index}]", parent.text()),
        }
    }
}

/// A key of an object; points into the body where it can.
#[derive(Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// Objects with so many keys or fewer, which nearly all are, are searched one by one: that is quicker than to hash them.
const FEW_KEYS: usize = 16;

/// The keys of one object so far. A few are at the end of a stack that it shares with the enclosing objects.
struct Keys<'de> {
    start: usize,
    many: Option<HashSet<Cow<'de, str>>>,
}

impl<'de> Keys<'de> {
    /// False if it is there already.
    fn insert(&mut self, stack: &mut Vec<Cow<'de, str>>, key: Cow<'de, str>) -> bool {
        if let Some(many) = &mut self.many {
            return many.insert(key);
        }
        if stack[self.start..].contains(&key) {
            return false;
        }
        stack.push(key);
        if stack.len() - self.start > FEW_KEYS {
            self.many = Some(stack.drain(self.start..).collect());
        }
        true
    }
}

/// Scans one value.
struct ValueScanner<'a, 'de> {
    path: &'a Path<'a>,
    keys: &'a mut Vec<Cow<'de, str>>,
    found: &'a mut Scanned,
    /// `None` below what the schema knows.
    shape: Option<Shape>,
    /// Empty is the same as absent here.
    optional: bool,
    null: Null,
}

/// What null means at a place.
#[derive(Clone, Copy)]
enum Null {
    /// The type's decoder reads it as an absent field.
    Absent,
    /// The same meaning, but the decoder rejects it.
    Rejected,
    /// The zero value: in lists and maps.
    Zero,
}

impl<'de> ValueScanner<'_, 'de> {
    fn read<R: Read<'de>>(self, mut body: serde_json::Deserializer<R>) -> serde_json::Result<()> {
        self.deserialize(&mut body)?;
        body.end()
    }

    /// Notes a scalar; `empty` is where it would be a zero.
    fn scalar(self, empty: &[Scalar]) {
        let is = |shape: Shape| matches!(shape, Shape::Scalar(of) if empty.contains(&of));
        self.found.irregular |= self.optional && self.shape.is_some_and(is);
    }
}

impl<'de> DeserializeSeed<'de> for ValueScanner<'_, 'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueScanner<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E>(self, set: bool) -> Result<(), E> {
        if !set {
            self.scalar(&[Scalar::Bool]);
        }
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        if number == 0 {
            self.scalar(&[Scalar::Int32, Scalar::Int64]);
        }
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        if text.is_empty() {
            self.scalar(&[Scalar::String, Scalar::Bytes]);
        } else if let Some(Shape::Scalar(scalar)) = self.shape {
            self.found.irregular |= respelled(text, scalar).is_some();
        }
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.found.irregular |= match self.null {
            Null::Absent => false,
            Null::Rejected => true,
            Null::Zero => self.shape.is_some_and(|shape| !zero(shape).is_null()),
        };
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        let (shape, optional) = match self.shape {
            Some(Shape::List(inner)) => (Some(inner.shape()), self.optional),
            _ => (None, false),
        };
        let mut index = 0usize;
        loop {
            let more = seq.next_element_seed(ValueScanner {
                path: &Path::Index(self.path, index),
                keys: &mut *self.keys,
                found: &mut *self.found,
                shape,
                optional: false,
                null: Null::Zero,
            })?;
            if more.is_none() {
                self.found.irregular |= optional && index == 0;
                return Ok(());
            }
            index += 1;
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let (start, mut is_empty) = (self.keys.len(), true);
        let mut seen = Keys { start, many: None };
        while let Some(Key(key)) = map.next_key()? {
            is_empty = false;
            let mut known = true;
            let (shape, optional, null) = match self.shape {
                Some(Shape::Struct(of)) => match types().get(of).field(&key) {
                    Some(field) if is_type_meta(of, field) => {
                        (Some(field.shape()), true, Null::Rejected)
                    }
                    Some(field) => (Some(field.shape()), omits_empty(field), Null::Absent),
                    None => {
                        known = false;
                        (None, false, Null::Absent)
                    }
                },
                Some(Shape::Map(inner)) => (Some(inner.shape()), false, Null::Zero),
                _ => (None, false, Null::Absent),
            };
            let path = Path::Key(self.path, &key);
            if !known && self.found.unknown.len() < FINDINGS_MAX {
                let unknown = format!("unknown field {:?}", path.text());
                self.found.unknown.push(unknown);
            }
            if !seen.insert(self.keys, key.clone()) && self.found.duplicates.len() < FINDINGS_MAX {
                let duplicate = format!("duplicate field {:?}", path.text());
                self.found.duplicates.push(duplicate);
            }
            map.next_value_seed(ValueScanner {
                path: &path,
                keys: &mut *self.keys,
                found: &mut *self.found,
                shape,
                optional,
                null,
            })?;
        }
        self.keys.truncate(start);
        let map = matches!(self.shape, Some(Shape::Map(_)));
        self.found.irregular |= self.optional && map && is_empty;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_stands_twice_is_found_among_few_and_many() {
        for count in [1, FEW_KEYS - 1, FEW_KEYS, FEW_KEYS + 1, 100] {
            let keys: Vec<String> = (0..count).map(|n| format!("\"k{n}\":0")).collect();
            let keys = keys.join(",");
            for (twice, expect) in [("new", 0), ("k0", 1), ("\\u006b0", 1)] {
                let body = format!("{{{keys},\"{twice}\":1}}");
                let found = scan(body.as_bytes(), None).unwrap().duplicates;
                assert_eq!(found.len(), expect, "{count} {twice}: {found:?}");
            }
        }
    }

    #[test]
    fn what_the_schema_does_not_know_stays_as_it_is() {
        let json = br#"{"spec":{"a":[],"b":{}}}"#;
        assert!(!scan(json, None).unwrap().irregular);
    }
}
