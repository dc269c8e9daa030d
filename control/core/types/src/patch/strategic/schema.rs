//! The schema information that the merge needs at each position.

use crate::schema::{FieldRef, PatchStrategy, Shape, TypeRef, types};

/// What is known about the keys of an object.
#[derive(Debug, Clone, Copy)]
pub(super) enum KeySchema {
    /// They are the fields of a type.
    Fields(TypeRef),
    /// They are free, and every value has this shape.
    Values(Shape),
    /// Nothing: objects merge, lists are replaced.
    Nothing,
}

/// How one key of an object merges.
#[derive(Debug, Clone, Copy)]
pub(super) struct Field {
    /// About the keys of the value, or of the items of a list.
    pub(super) known: KeySchema,
    row: Option<FieldRef>,
}

impl KeySchema {
    /// Looks up a key of such an object. Unknown fields are left for the decoder to report.
    pub(super) fn field(self, name: &str) -> Field {
        match self {
            KeySchema::Fields(of) => match of.field(name) {
                Some(row) => Field {
                    known: inside(row.shape()),
                    row: Some(row),
                },
                None => Field {
                    known: KeySchema::Nothing,
                    row: None,
                },
            },
            KeySchema::Values(shape) => Field {
                known: inside(shape),
                row: None,
            },
            KeySchema::Nothing => Field {
                known: KeySchema::Nothing,
                row: None,
            },
        }
    }
}

fn inside(shape: Shape) -> KeySchema {
    match shape {
        Shape::Scalar(_) => KeySchema::Nothing,
        Shape::Struct(id) => KeySchema::Fields(types().get(id)),
        Shape::Map(values) => KeySchema::Values(values.shape()),
        Shape::List(items) => match items.shape() {
            Shape::Struct(id) => KeySchema::Fields(types().get(id)),
            _ => KeySchema::Nothing,
        },
    }
}

impl Field {
    /// True if an object here is replaced as a whole.
    pub(super) fn replaced(self) -> bool {
        self.row
            .is_some_and(|row| row.patch_strategy() == PatchStrategy::Replace)
    }

    /// True if a list here merges item by item.
    pub(super) fn merged_list(self) -> bool {
        self.row
            .is_some_and(|row| row.patch_strategy() == PatchStrategy::Merge)
    }

    /// What tells the items of a list of objects apart.
    pub(super) fn merge_key(self) -> Option<&'static str> {
        self.row.and_then(FieldRef::merge_key)
    }
}
