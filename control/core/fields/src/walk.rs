//! Helpers shared by the traversals: the form of a value, and the identity of list items.

use std::borrow::Cow;

use crate::element::Element;
use crate::schema::{Field, Schema, SchemaNode, Shape};
use crate::tree::{Map, Tree};

/// Values deeper than this are atomic. A field set is stored four levels inside its object, and
/// serde_json reads 127 levels. Without this limit, a deep object could be stored with its managed
/// fields and never be read again.
pub(crate) const DEPTH_MAX: usize = 100;

/// How a value is treated at a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Leaf,
    Map,
    Set,
    Keyed,
}

/// The form of a value. `None` for null, which is compatible with any form.
pub(crate) fn form(schema: &dyn Schema, at: SchemaNode, value: &Tree<'_>) -> Option<Form> {
    let shape = shape(schema, at);
    Some(match (shape, value) {
        (_, Tree::Null) => return None,
        (Shape::Map | Shape::Untyped, Tree::Map(_)) => Form::Map,
        (Shape::Set, Tree::List(_)) => Form::Set,
        (Shape::Keyed, Tree::List(_)) => Form::Keyed,
        // This includes values of the wrong type, which the decoder rejects.
        _ => Form::Leaf,
    })
}

pub(crate) fn shape(schema: &dyn Schema, at: SchemaNode) -> Shape {
    if at == SchemaNode::UNTYPED {
        Shape::Untyped
    } else {
        schema.shape(at)
    }
}

/// The field of an object; `None` if the type has no such field.
pub(crate) fn field(schema: &dyn Schema, at: SchemaNode, name: &str) -> Option<Field> {
    let free = Field {
        place: SchemaNode::UNTYPED,
        named: false,
    };
    match shape(schema, at) {
        Shape::Map => schema.field(at, name),
        _ => Some(free),
    }
}

/// The same for a stored object, where an unknown field is treated as untyped.
pub(crate) fn stored_field(schema: &dyn Schema, at: SchemaNode, name: &str) -> Field {
    field(schema, at, name).unwrap_or(Field {
        place: SchemaNode::UNTYPED,
        named: false,
    })
}

/// The identity of an item in a [`Form::Set`] or [`Form::Keyed`] list.
///
/// # Errors
/// Why the item has none.
pub(crate) fn item<'a>(
    schema: &dyn Schema,
    at: SchemaNode,
    form: Form,
    item: &Tree<'a>,
) -> Result<Element<'a>, Cow<'static, str>> {
    if form == Form::Set {
        return match item {
            Tree::Map(_) => {
                Err("associative list without keys has an element that's a map type".into())
            }
            Tree::List(_) => Err("not supported: associative list with lists as elements".into()),
            Tree::Null => {
                Err("associative list without keys has an element that's an explicit null".into())
            }
            scalar => Ok(Element::value(scalar)),
        };
    }
    let Tree::Map(map) = item else {
        return Err(match item {
            Tree::Null => "associative list with keys may not have a null element".into(),
            _ => "associative list with keys may not have non-map elements".into(),
        });
    };
    let mut keys = Map::default();
    for name in (0..).map_while(|nth| schema.key(at, nth)) {
        // A null key gets its default when the item is stored, and must still name that item.
        let value = match map.get(name) {
            None => schema.key_default(at, name),
            Some(Tree::Null) => schema.key_default(at, name).or(Some(Tree::Null)),
            Some(value) => Some(value.clone()),
        };
        let value = match value {
            Some(value) => value,
            None => {
                return Err(format!(
                    "associative list with keys has an element that omits key field {name:?} (and doesn't have default value)"
                )
                .into());
            }
        };
        keys.insert(Cow::Borrowed(name), value);
    }
    Ok(Element::key(keys))
}

/// The items of a list, each with its identity.
type Items<'a, 't> = Vec<(Element<'a>, &'t Tree<'a>)>;

/// The items of a list in order, each with its identity.
///
/// # Errors
/// The index of the first item without an identity, and the reason.
pub(crate) fn items<'t, 'a>(
    schema: &dyn Schema,
    at: SchemaNode,
    form: Form,
    list: &'t [Tree<'a>],
) -> Result<Items<'a, 't>, (usize, Cow<'static, str>)> {
    let named = |(index, value)| match item(schema, at, form, value) {
        Ok(element) => Ok((element, value)),
        Err(why) => Err((index, why)),
    };
    list.iter().enumerate().map(named).collect()
}
