//! The type information that field management needs.

use crate::tree::Tree;

/// An opaque handle for a node of a schema. Only the schema that returned it can interpret it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SchemaNode(pub u32);

impl SchemaNode {
    /// The node without type information. Objects are maps with arbitrary keys there, and lists
    /// are atomic. The traversals handle it themselves and never pass it to a schema.
    pub const UNTYPED: SchemaNode = SchemaNode(u32::MAX);
}

/// How the value at a node is owned and merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// One value, owned as a whole: scalars, and lists, maps and objects that are `atomic`.
    Leaf,
    /// An object: each of its fields has an owner of its own.
    Map,
    /// A list of scalars, each at most once and with owners of its own (`list-type: set`).
    Set,
    /// A list of objects identified by [`Schema::key`] (`list-type: map`).
    Keyed,
    /// Inferred from the value. See [`SchemaNode::UNTYPED`].
    Untyped,
}

/// The schema of an object's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Field {
    /// The node of its value.
    pub place: SchemaNode,
    /// The type lists it by name; otherwise it is a key of a map, or of an object that keeps
    /// unknown fields.
    pub named: bool,
}

/// The type of an object.
///
/// The traversals hold a [`SchemaNode`] and query it level by level, so an implementation can be an
/// index into a table (built-in types, [`OpenApi`](crate::OpenApi)) or anything else that is fast.
/// Nothing is cloned.
///
/// The information is that of OpenAPI's `x-kubernetes-list-type`, `-list-map-keys`, `-map-type` and
/// `-preserve-unknown-fields`
/// (<https://kubernetes.io/docs/reference/using-api/server-side-apply/#merge-strategy>).
pub trait Schema: Send + Sync {
    /// The node of the whole object.
    fn root(&self) -> SchemaNode;

    /// The shape of the value at a node.
    fn shape(&self, at: SchemaNode) -> Shape;

    /// The field of that name in an object there; `None` if the type has no such field.
    fn field(&self, at: SchemaNode, name: &str) -> Option<Field>;

    /// The node of a list's items.
    fn item(&self, at: SchemaNode) -> SchemaNode;

    /// The `nth` key field of a [`Shape::Keyed`] list.
    fn key(&self, at: SchemaNode, nth: usize) -> Option<&str>;

    /// The default of a key field, such as `protocol: TCP` in ports.
    fn key_default(&self, at: SchemaNode, key: &str) -> Option<Tree<'_>>;
}
