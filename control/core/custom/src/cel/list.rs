//! Lists, with the equality and concatenation that their `x-kubernetes-list-type` gives them. The left operand's
//! type decides. Follows
//! <https://kubernetes.io/docs/reference/using-api/cel/#type-system-integration>.

use std::collections::HashMap;
use std::ops::Deref;

use super::escape;
use super::value::{Key, Value};
use crate::schema::ListType;

#[derive(Debug)]
pub(super) struct List {
    items: Vec<Value>,
    of: ListType,
}

impl Deref for List {
    type Target = [Value];

    fn deref(&self) -> &[Value] {
        &self.items
    }
}

impl List {
    pub(super) fn new(items: Vec<Value>, of: ListType) -> Self {
        List { items, of }
    }

    /// Sets and map lists ignore the order of items.
    pub(super) fn equals(&self, other: &List) -> bool {
        if self.len() != other.len() {
            return false;
        }
        if self.iter().zip(other.iter()).all(|(a, b)| a.equals(b)) {
            return true;
        }
        if self.of == ListType::Atomic {
            return false;
        }
        let positions = self.positions();
        other.iter().all(|item| {
            let at = positions.get(&self.identity(item));
            at.is_some_and(|at| self[*at].equals(item))
        })
    }

    /// In sets and map lists, an item replaces the one with the same identity at its position.
    pub(super) fn concatenate(&self, other: &List) -> List {
        if self.of == ListType::Atomic {
            if self.is_empty() {
                return List::new(other.to_vec(), other.of.clone());
            }
            return List::new([&self[..], other].concat(), ListType::Atomic);
        }
        let (mut items, mut positions) = (self.items.clone(), self.positions());
        for item in other.iter() {
            let at = *positions.entry(self.identity(item)).or_insert(items.len());
            match items.get_mut(at) {
                Some(existing) => *existing = item.clone(),
                None => items.push(item.clone()),
            }
        }
        List::new(items, self.of.clone())
    }

    fn positions(&self) -> HashMap<String, usize> {
        let identities = self.iter().map(|item| self.identity(item));
        identities.zip(0..).collect()
    }

    /// An item's keys in a map list, and otherwise the whole item, as text that can be hashed.
    fn identity(&self, item: &Value) -> String {
        match (&self.of, item) {
            (ListType::Map(keys), Value::Object(fields) | Value::Map(fields)) => {
                let value = |key: &String| fields.get(&Key::String(escape(key).into()));
                format!("{:?}", keys.iter().map(value).collect::<Vec<_>>())
            }
            _ => format!("{item:?}"),
        }
    }
}
