//! One pass over a body for what its typed form cannot show: duplicate keys, unknown fields, and values that need to be
//! [normalized](crate::normalize).

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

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
    let mut de = serde_json::Deserializer::from_slice(json);
    let look = ValueScanner {
        path: &mut String::new(),
        found: &mut found,
        shape: of.map(Shape::Struct),
        optional: false,
        null: Null::Absent,
    };
    look.deserialize(&mut de).map_err(|e| e.to_string())?;
    de.end().map_err(|e| e.to_string())?;
    Ok(found)
}

/// A key of an object; points into the body where it can.
#[derive(Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// Objects with so many keys or fewer, which nearly all are, are searched one by one: that is quicker than to hash them.
const FEW_KEYS: usize = 16;

/// The keys of one object so far.
#[derive(Default)]
struct Keys<'a> {
    few: Vec<Cow<'a, str>>,
    many: HashSet<Cow<'a, str>>,
}

impl<'a> Keys<'a> {
    /// False if it is there already.
    fn insert(&mut self, key: Cow<'a, str>) -> bool {
        if !self.many.is_empty() {
            return self.many.insert(key);
        }
        if self.few.contains(&key) {
            return false;
        }
        self.few.push(key);
        if self.few.len() > FEW_KEYS {
            self.many = self.few.drain(..).collect();
        }
        true
    }

    fn is_empty(&self) -> bool {
        self.few.is_empty() && self.many.is_empty()
    }
}

/// Scans one value.
struct ValueScanner<'a> {
    path: &'a mut String,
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

impl ValueScanner<'_> {
    /// Notes a scalar; `empty` is where it would be a zero.
    fn scalar(self, empty: &[Scalar]) {
        let is = |shape: Shape| matches!(shape, Shape::Scalar(of) if empty.contains(&of));
        self.found.irregular |= self.optional && self.shape.is_some_and(is);
    }
}

impl<'de> DeserializeSeed<'de> for ValueScanner<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueScanner<'_> {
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
        let length = self.path.len();
        let mut index = 0usize;
        loop {
            use fmt::Write;
            // Writing to a String cannot fail.
            let _ = write!(self.path, "[{index}]");
            let more = seq.next_element_seed(ValueScanner {
                path: &mut *self.path,
                found: &mut *self.found,
                shape,
                optional: false,
                null: Null::Zero,
            })?;
            self.path.truncate(length);
            if more.is_none() {
                self.found.irregular |= optional && index == 0;
                return Ok(());
            }
            index += 1;
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let length = self.path.len();
        let mut seen = Keys::default();
        while let Some(Key(key)) = map.next_key()? {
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
            if !self.path.is_empty() {
                self.path.push('.');
            }
            self.path.push_str(&key);
            if !known && self.found.unknown.len() < FINDINGS_MAX {
                let unknown = format!("unknown field {:?}", self.path);
                self.found.unknown.push(unknown);
            }
            if !seen.insert(key) && self.found.duplicates.len() < FINDINGS_MAX {
                let duplicate = format!("duplicate field {:?}", self.path);
                self.found.duplicates.push(duplicate);
            }
            map.next_value_seed(ValueScanner {
                path: &mut *self.path,
                found: &mut *self.found,
                shape,
                optional,
                null,
            })?;
            self.path.truncate(length);
        }
        let map = matches!(self.shape, Some(Shape::Map(_)));
        self.found.irregular |= self.optional && map && seen.is_empty();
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
