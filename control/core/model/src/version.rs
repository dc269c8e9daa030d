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

/// How a type that clients see and the type that is stored become each other. Both
/// directions are pure and total: what one type cannot hold must be kept in another
/// place, usually an annotation, so that an update through one version loses nothing
/// that another has set.
pub trait Version: Send + Sync + 'static {
    /// What clients send and see.
    type Object: Object;
    /// What is stored: the type of the strategy.
    type Stored: Object;

    /// What is stored for what a client sent.
    fn to_stored(&self, object: Self::Object) -> Self::Stored;

    /// What a client sees of what is stored.
    fn show_stored(&self, stored: Self::Stored) -> Self::Object;

    /// The field selectors of this version, each with the strategy's name for it. `None`
    /// if they are called alike.
    fn field_labels(&self) -> Option<&'static [(&'static str, &'static str)]> {
        None
    }

    /// Fields that are called otherwise than in the stored type: their paths here and there, as
    /// `spec.metrics`. Whoever owns a field owns it in all versions.
    fn aliases(&self) -> Aliases {
        &[]
    }
}

/// Pairs of paths to the same field: as a version calls it, and as it is stored.
pub type Aliases = &'static [(&'static str, &'static str)];

/// A [`Version`] of a stored type `T` with its own type forgotten.
pub(crate) trait Form<T>: Send + Sync {
    /// Decodes what a client sent.
    ///
    /// # Errors
    /// As [`decode::decode`].
    fn decode(&self, json: &[u8]) -> Result<(BoxObject, Findings), String>;

    /// Decodes what a client is shown.
    ///
    /// # Errors
    /// If it is not of the version's type.
    fn decode_shown(&self, json: &[u8]) -> serde_json::Result<BoxObject>;

    /// What a client is shown of a stored object.
    ///
    /// # Errors
    /// If it is not of the stored type.
    fn show(&self, stored: &[u8]) -> serde_json::Result<Vec<u8>>;

    /// What is known about the type that clients see.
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
