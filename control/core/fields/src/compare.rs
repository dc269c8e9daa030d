//! Computes the fields that a write changed and removed.

use std::borrow::Cow;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::element::Element;
use crate::schema::{Schema, SchemaNode};
use crate::set::{Node, Set};
use crate::tree::{Map, Text, Tree, side_by_side};
use crate::walk::{self, DEPTH_MAX, Form};

/// The difference between two states of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diff<'a> {
    /// The added and changed fields. An object appears only through its fields.
    pub changed: Set<'a>,
    /// The removed fields, with all their descendants.
    pub removed: Set<'a>,
}

impl Diff<'_> {
    /// True if the two are the same.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.removed.is_empty()
    }
}

/// Compares two states of an object. `old` is `None` on creation.
pub fn compare<'a>(schema: &dyn Schema, old: Option<&Tree<'a>>, new: &Tree<'a>) -> Diff<'a> {
    let step = Walk { schema }.values(schema.root(), old, Some(new), 0);
    Diff {
        changed: step.changed.below,
        removed: step.removed.below,
    }
}

/// Compares two JSON texts from the same encoder. `old` is `None` on creation.
///
/// Top-level fields (metadata, spec, status) with equal text are not parsed, which makes a status
/// update cheap.
///
/// # Errors
/// If either is not a JSON object.
pub fn compare_objects<'a>(
    schema: &dyn Schema,
    old: Option<&'a [u8]>,
    new: &'a [u8],
) -> serde_json::Result<Diff<'a>> {
    let old = old.map(Fields::read).transpose()?.unwrap_or_default();
    let new = Fields::read(new)?;
    let mut top = Step::default();
    let walk = Walk { schema };
    for (key, old, new) in side_by_side(&old.0, &new.0) {
        if old.map(|raw| raw.get()) == new.map(|raw| raw.get()) {
            continue;
        }
        let read = |raw: &&'a RawValue| Tree::parse(raw.get().as_bytes());
        let (old, new) = (old.map(read).transpose()?, new.map(read).transpose()?);
        let field = walk::stored_field(schema, schema.root(), key);
        let step = walk.field(field.named, field.place, old.as_ref(), new.as_ref(), 1);
        top.push(&Element::Field(key.clone()), step);
    }
    Ok(Diff {
        changed: top.changed.below,
        removed: top.removed.below,
    })
}

/// The paths under the top-level field `name` that an object's creator owns.
pub(crate) fn created<'a>(schema: &dyn Schema, name: &str, value: &Tree<'a>) -> Node<'a> {
    let field = walk::stored_field(schema, schema.root(), name);
    let step = Walk { schema }.field(field.named, field.place, None, Some(value), 1);
    step.changed
}

/// The changes to one value.
#[derive(Default)]
struct Step<'a> {
    changed: Node<'a>,
    removed: Node<'a>,
}

impl<'a> Step<'a> {
    /// Adds the changes of a child value.
    fn push(&mut self, element: &Element<'a>, child: Step<'a>) {
        // Most values are unchanged, so clone the element only when needed.
        if !child.changed.is_empty() {
            self.changed.below.push(element.clone(), child.changed);
        }
        if !child.removed.is_empty() {
            self.removed.below.push(element.clone(), child.removed);
        }
    }
}

struct Walk<'s> {
    schema: &'s dyn Schema,
}

impl Walk<'_> {
    fn values<'a>(
        &self,
        at: SchemaNode,
        old: Option<&Tree<'a>>,
        new: Option<&Tree<'a>>,
        depth: usize,
    ) -> Step<'a> {
        let form = |value: Option<&Tree<'_>>| {
            let form = walk::form(self.schema, at, value?)?;
            Some(if depth >= DEPTH_MAX { Form::Leaf } else { form })
        };
        match (form(old), form(new)) {
            // The value changed its form: the old one is entirely removed, and the new one entirely
            // added.
            (Some(was), Some(is)) if was != is => Step {
                changed: self.form(is, at, None, new, depth).changed,
                removed: self.form(was, at, old, None, depth).removed,
            },
            (Some(one), _) | (None, Some(one)) => self.form(one, at, old, new, depth),
            (None, None) => self.form(Form::Leaf, at, old, new, depth),
        }
    }

    fn form<'a>(
        &self,
        form: Form,
        at: SchemaNode,
        old: Option<&Tree<'a>>,
        new: Option<&Tree<'a>>,
        depth: usize,
    ) -> Step<'a> {
        let empty = |value: Option<&Tree<'_>>| value.is_none_or(Tree::is_empty);
        if form == Form::Leaf || (empty(old) && empty(new)) {
            return leaf(old, new);
        }
        if form == Form::Map {
            return self.maps(at, old, new, depth);
        }
        self.lists(form, at, old, new, depth)
            .unwrap_or_else(|| leaf(old, new))
    }

    fn maps<'a>(
        &self,
        at: SchemaNode,
        old: Option<&Tree<'a>>,
        new: Option<&Tree<'a>>,
        depth: usize,
    ) -> Step<'a> {
        let mut step = Step::default();
        let mut by_name = true;
        for (key, old, new) in side_by_side(entries(old), entries(new)) {
            let field = walk::stored_field(self.schema, at, key);
            by_name &= field.named;
            let child = self.field(field.named, field.place, old, new, depth + 1);
            step.push(&Element::Field(key.clone()), child);
        }
        // The creator of a struct owns its fields. The creator of a map also owns the map itself.
        step.changed.member = old.is_none() && (!by_name || step.changed.below.is_empty());
        step.removed.member = new.is_none();
        step
    }

    /// Compares the values of one field.
    fn field<'a>(
        &self,
        named: bool,
        at: SchemaNode,
        old: Option<&Tree<'a>>,
        new: Option<&Tree<'a>>,
        depth: usize,
    ) -> Step<'a> {
        let mut step = self.values(at, old, new, depth);
        step.changed.member |= old.is_none() && !named;
        step
    }

    /// The items of a list, sorted by identity.
    fn items<'t, 'a>(
        &self,
        form: Form,
        at: SchemaNode,
        value: Option<&'t Tree<'a>>,
    ) -> Option<Vec<Item<'t, 'a>>> {
        let list = value.and_then(Tree::as_list).unwrap_or_default();
        let mut items = walk::items(self.schema, at, form, list).ok()?;
        // A stable sort keeps duplicate items in order.
        items.sort_by(|a, b| a.0.cmp(&b.0));
        Some(items)
    }

    /// `None` if the items cannot be identified. The list is then treated as atomic.
    fn lists<'a>(
        &self,
        form: Form,
        at: SchemaNode,
        old: Option<&Tree<'a>>,
        new: Option<&Tree<'a>>,
        depth: usize,
    ) -> Option<Step<'a>> {
        let left = self.items(form, at, old)?;
        let right = self.items(form, at, new)?;
        let place = self.schema.item(at);
        let mut step = Step::default();
        let (mut l, mut r) = (&left[..], &right[..]);
        while let Some(element) = first(l, r) {
            let (was, is);
            (was, l) = run(l, element);
            (is, r) = run(r, element);
            let mut child = match (was, is) {
                ([], [(_, new)]) => self.values(place, None, Some(new), depth + 1),
                ([(_, old)], []) => self.values(place, Some(old), None, depth + 1),
                ([(_, old)], [(_, new)]) => self.values(place, Some(old), Some(new), depth + 1),
                // Items with a duplicate key are treated together as one value.
                (was, is) => {
                    let same = was.iter().map(|i| i.1).eq(is.iter().map(|i| i.1));
                    let mut child = Step::default();
                    child.changed.member = !same && !is.is_empty();
                    child
                }
            };
            child.changed.member |= was.is_empty();
            child.removed.member |= is.is_empty();
            step.push(element, child);
        }
        step.changed.member = old.is_none();
        step.removed.member = new.is_none();
        Some(step)
    }
}

/// A list item with its identity.
type Item<'t, 'a> = (Element<'a>, &'t Tree<'a>);

fn entries<'t, 'a>(value: Option<&'t Tree<'a>>) -> &'t [(Cow<'a, str>, Tree<'a>)] {
    value.and_then(Tree::as_map).map_or(&[], Map::entries)
}

/// Which item comes next in either list.
fn first<'i, 'a>(left: &'i [Item<'_, 'a>], right: &'i [Item<'_, 'a>]) -> Option<&'i Element<'a>> {
    match (left.first(), right.first()) {
        (Some((l, _)), Some((r, _))) => Some(l.min(r)),
        (one, other) => one.or(other).map(|(element, _)| element),
    }
}

/// Splits off the leading items that have this identity.
fn run<'i, 't, 'a>(
    items: &'i [Item<'t, 'a>],
    element: &Element<'a>,
) -> (&'i [Item<'t, 'a>], &'i [Item<'t, 'a>]) {
    let length = items.iter().take_while(|(e, _)| e == element).count();
    items.split_at(length)
}

fn leaf<'a>(old: Option<&Tree<'a>>, new: Option<&Tree<'a>>) -> Step<'a> {
    let mut step = Step::default();
    match (old, new) {
        (Some(_), None) => step.removed.member = true,
        (None, Some(_)) => step.changed.member = true,
        (old, new) => step.changed.member = old != new,
    }
    step
}

/// The top-level fields of an object, sorted and unparsed.
#[derive(Default)]
pub(crate) struct Fields<'a>(pub(crate) Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'a> Fields<'a> {
    pub(crate) fn read(json: &'a [u8]) -> serde_json::Result<Self> {
        let mut de = serde_json::Deserializer::from_str(crate::internal::text(json)?);
        let mut fields = de.deserialize_map(FieldsVisitor)?;
        de.end()?;
        fields.sort_by(|a, b| a.0.cmp(&b.0));
        fields.dedup_by(|a, b| a.0 == b.0);
        Ok(Fields(fields))
    }
}

struct FieldsVisitor;

impl<'de> Visitor<'de> for FieldsVisitor {
    type Value = Vec<(Cow<'de, str>, &'de RawValue)>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::with_capacity(8);
        while let Some(Text(key)) = map.next_key()? {
            fields.push((key, map.next_value()?));
        }
        Ok(fields)
    }
}
