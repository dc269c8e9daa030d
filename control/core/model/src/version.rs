//! Built-in kinds that are served in several versions or groups.
//!
//! One version is stored. A request in another version is converted to the stored type before the strategy sees it, and
//! the response is converted back ([`Rules::present`](crate::kind::Rules::present)). All versions therefore share one
//! strategy and one storage prefix. Follows <https://kubernetes.io/docs/reference/using-api/#api-groups> and
//! `k8s.io/apimachinery/pkg/conversion`, with the stored version as the hub.

use euston_types::decode::{self, Findings};
use euston_types::schema::ownership::Builtin;

use super::object::BoxObject;
use super::strategy::Object;

/// Converts between a served type and the stored type. Both directions are pure and total: data
/// that one type cannot represent must be kept elsewhere, usually in an annotation, so that an
/// update through one version loses nothing that another has set.
pub trait Version: Send + Sync + 'static {
    /// What clients send and see.
    type Object: Object;
    /// What is stored: the type of the strategy.
    type Stored: Object;

    /// Converts a client's object to the stored type.
    fn to_stored(&self, object: Self::Object) -> Self::Stored;

    /// Converts a stored object to the served type.
    fn show_stored(&self, stored: Self::Stored) -> Self::Object;

    /// The field selectors of this version, each with the strategy's name for it. `None` if the
    /// names are the same.
    fn field_labels(&self) -> Option<&'static [(&'static str, &'static str)]> {
        None
    }

    /// Fields whose paths differ from the stored type's, such as `spec.metrics`. A field manager
    /// owns a field in all versions.
    fn aliases(&self) -> Aliases {
        &[]
    }
}

/// Pairs of paths to the same field: as a version calls it, and as it is stored.
pub type Aliases = &'static [(&'static str, &'static str)];

/// A type-erased [`Version`] of the stored type `T`.
pub(crate) trait Form<T>: Send + Sync {
    /// Decodes what a client sent.
    ///
    /// # Errors
    /// As [`decode::decode`].
    fn decode(&self, json: &[u8]) -> Result<(BoxObject, Findings), String>;

    /// Decodes an object of the served version.
    ///
    /// # Errors
    /// If it is not of the version's type.
    fn decode_shown(&self, json: &[u8]) -> serde_json::Result<BoxObject>;

    /// Converts a stored object to the served version.
    ///
    /// # Errors
    /// If it is not of the stored type.
    fn show(&self, stored: &[u8]) -> serde_json::Result<Vec<u8>>;

    /// The schema of the served type.
    fn schema(&self) -> &Builtin;

    /// See [`Version::field_labels`].
    fn field_labels(&self) -> Option<&'static [(&'static str, &'static str)]>;

    /// See [`Version::aliases`].
    fn aliases(&self) -> Aliases;
}

pub(crate) struct TypedForm<V> {
    pub(crate) version: V,
    /// The row of [`Version::Object`] in the table of types.
    pub(crate) schema: Builtin,
}

impl<V: Version> Form<V::Stored> for TypedForm<V> {
    fn decode(&self, json: &[u8]) -> Result<(BoxObject, Findings), String> {
        let (object, findings) =
            decode::decode_with::<V::Object>(json, self.schema.0, euston_json::from_slice)?;
        Ok((Box::new(self.version.to_stored(object)), findings))
    }

    fn decode_shown(&self, json: &[u8]) -> serde_json::Result<BoxObject> {
        let object: V::Object = euston_json::from_slice(json)?;
        Ok(Box::new(self.version.to_stored(object)))
    }

    fn show(&self, stored: &[u8]) -> serde_json::Result<Vec<u8>> {
        let stored: V::Stored = euston_json::from_slice(stored)?;
        let shown = self.version.show_stored(stored);
        euston_json::to_vec(&shown)
    }

    fn schema(&self) -> &Builtin {
        &self.schema
    }

    fn field_labels(&self) -> Option<&'static [(&'static str, &'static str)]> {
        self.version.field_labels()
    }

    fn aliases(&self) -> Aliases {
        self.version.aliases()
    }
}
