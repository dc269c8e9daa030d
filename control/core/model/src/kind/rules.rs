//! The type-erased form of a [`Strategy`].

use std::borrow::Cow;

use bytes::Bytes;
use euston_access::User;
use euston_api::field::ErrorList;
use euston_api::names::NameRule;
use euston_types::decode::{self, Findings};
use euston_types::schema::ownership::Builtin;
use serde_json::Value;

use super::{FieldValues, Subresource};
use crate::cluster_status::ClusterStatus;
use crate::managed_fields::{join, split};
use crate::object::{AnyObject, BoxObject};
use crate::review::Reviewer;
use crate::strategy::{ColumnOf, Scale, SelectableAttrs, Strategy};
use crate::version::{Aliases, Form};

/// A type-erased [`Strategy`], which documents the methods.
#[allow(missing_docs)] // each mirrors the Strategy method of its name
pub trait Rules: Send + Sync {
    fn decode(&self, json: &[u8]) -> Result<(BoxObject, Findings), String>;
    /// Without `metadata.managedFields`, which typed objects do not carry ([`split`]).
    fn decode_stored(&self, json: &[u8]) -> serde_json::Result<BoxObject>;
    /// The schema for server-side apply.
    fn type_schema(&self) -> &dyn euston_fields::Schema;
    /// The schema of the served version, if that differs from the stored one.
    fn shown_schema(&self) -> &dyn euston_fields::Schema {
        self.type_schema()
    }
    /// Fields whose names differ from the stored ones; see
    /// [`Version::aliases`](crate::version::Version::aliases).
    fn aliases(&self) -> Aliases {
        &[]
    }
    /// Where the replicas are that the scale subresource sets, as a path with dots.
    fn replicas_path(&self) -> &str {
        "spec.replicas"
    }
    fn name_rule(&self) -> NameRule;
    fn default(&self, object: &mut dyn AnyObject);
    fn prepare_for_create(&self, object: &mut dyn AnyObject);
    fn validate(&self, object: &dyn AnyObject) -> ErrorList;
    fn validate_create(&self, _object: &dyn AnyObject) -> ErrorList {
        ErrorList::new()
    }
    fn prepare_for_update(&self, new: &mut dyn AnyObject, old: &dyn AnyObject);
    fn validate_update(&self, new: &dyn AnyObject, old: &dyn AnyObject) -> ErrorList;
    /// All validation errors of an update, including those of the new object alone.
    fn validate_step(&self, new: &dyn AnyObject, old: &dyn AnyObject) -> ErrorList {
        let mut errors = self.validate(new);
        errors.extend(self.validate_update(new, old));
        errors
    }
    fn prepare_for_status_update(&self, new: &mut dyn AnyObject, old: &dyn AnyObject);
    fn validate_status_update(&self, new: &dyn AnyObject, old: &dyn AnyObject) -> ErrorList;
    fn prepare_for_part_update(
        &self,
        _part: Subresource,
        _new: &mut dyn AnyObject,
        _old: &dyn AnyObject,
    ) {
    }
    fn validate_part_update(
        &self,
        _part: Subresource,
        _new: &dyn AnyObject,
        _old: &dyn AnyObject,
    ) -> ErrorList {
        ErrorList::new()
    }
    fn renamed(&self, _object: &mut dyn AnyObject, _before: &str) {}
    fn bumps_generation(&self, new: &dyn AnyObject, old: &dyn AnyObject) -> bool;
    fn has_generation(&self) -> bool;
    fn takes_any_finalizer(&self) -> bool;
    fn warnings(&self, object: &dyn AnyObject) -> Vec<String>;
    fn fields(&self, object: &dyn AnyObject) -> FieldValues;
    fn field_labels(&self) -> Vec<&str>;
    fn sorted_by(&self) -> Option<&'static str> {
        None
    }
    fn selectable_attrs(&self, _json: &[u8]) -> Option<SelectableAttrs> {
        None
    }
    #[doc(hidden)]
    fn copies_spec(&self) -> bool {
        false
    }
    #[doc(hidden)]
    fn copy_spec(&self, _new: &mut dyn AnyObject, _old: &dyn AnyObject) {}
    fn grace_period_seconds(&self, object: &dyn AnyObject, asked: Option<i64>) -> Option<i64>;
    fn mark_terminating(&self, object: &mut dyn AnyObject);
    fn holds_deletion(&self, object: &dyn AnyObject) -> bool;
    fn columns(&self) -> Vec<ColumnOf<'_>>;
    fn row(&self, object: &dyn AnyObject, now: jiff::Timestamp) -> Vec<Value>;
    /// The row of a stored object.
    fn row_of_stored(&self, json: &[u8], now: jiff::Timestamp) -> serde_json::Result<Vec<Value>> {
        Ok(self.row(self.decode_stored(json)?.as_ref(), now))
    }
    fn scale(&self, object: &dyn AnyObject) -> Option<Scale>;
    fn set_replicas(&self, object: &mut dyn AnyObject, replicas: i32);
    fn review(&self, _object: &mut dyn AnyObject, _by: &User, _reviewer: &dyn Reviewer) {}
    fn list_virtual(&self, _cluster: &ClusterStatus) -> Vec<BoxObject> {
        Vec::new()
    }

    /// The bytes to store: the object in the version that its kind is stored in.
    ///
    /// # Errors
    /// As [`AnyObject::to_json`].
    fn encode(&self, object: &dyn AnyObject) -> serde_json::Result<Vec<u8>> {
        object.to_json()
    }

    /// The served form of stored bytes, if it differs: another version, or defaults added after the
    /// write. Called at most once per write and served version, by the first reader or by the
    /// caches' single writer, so it must be fast. Bytes that it cannot parse are served unchanged.
    fn present(&self, _stored: &Bytes) -> Option<Bytes> {
        None
    }

    /// Whether [`present`](Self::present) converts every stored object, so that the call can be
    /// deferred until the object is read.
    fn presents_later(&self) -> bool {
        false
    }
}

/// The rules of a typed [`Strategy`].
pub(super) struct Typed<S: Strategy> {
    pub(super) strategy: S,
    /// The object's row in the table of types.
    pub(super) schema: Builtin,
    /// The served version, if it differs from the stored one.
    pub(super) form: Option<Box<dyn Form<S::Object>>>,
}

impl<S: Strategy> Typed<S> {
    fn of<'a>(&self, object: &'a dyn AnyObject) -> &'a S::Object {
        // A kind only ever meets objects that it decoded itself.
        object
            .as_any()
            .downcast_ref()
            .expect("an object meets its own kind's strategy")
    }

    fn of_mut<'a>(&self, object: &'a mut dyn AnyObject) -> &'a mut S::Object {
        object
            .as_any_mut()
            .downcast_mut()
            .expect("an object meets its own kind's strategy")
    }
}

impl<S: Strategy> Rules for Typed<S> {
    fn decode(&self, json: &[u8]) -> Result<(BoxObject, Findings), String> {
        if let Some(form) = &self.form {
            return form.decode(json);
        }
        let (object, findings) =
            decode::decode_with::<S::Object>(json, self.schema.0, euston_json::from_slice)?;
        Ok((Box::new(object), findings))
    }

    fn decode_stored(&self, json: &[u8]) -> serde_json::Result<BoxObject> {
        let lean = split(json).lean;
        match &self.form {
            Some(form) => form.decode_shown(&lean),
            None => Ok(Box::new(euston_json::from_slice::<S::Object>(&lean)?)),
        }
    }

    fn type_schema(&self) -> &dyn euston_fields::Schema {
        &self.schema
    }

    fn shown_schema(&self) -> &dyn euston_fields::Schema {
        match &self.form {
            Some(form) => form.schema(),
            None => &self.schema,
        }
    }

    fn aliases(&self) -> Aliases {
        self.form.as_ref().map_or(&[], |form| form.aliases())
    }

    fn present(&self, stored: &Bytes) -> Option<Bytes> {
        let form = self.form.as_ref()?;
        let parts = split(stored);
        let shown = form.show(&parts.lean);
        if let Err(error) = &shown {
            tracing::error!(%error, "failed to convert a stored object to another version");
        }
        Some(join(shown.ok()?, parts.owners).into())
    }

    fn presents_later(&self) -> bool {
        self.form.is_some()
    }

    fn name_rule(&self) -> NameRule {
        self.strategy.name_rule()
    }

    fn default(&self, object: &mut dyn AnyObject) {
        self.strategy.default(self.of_mut(object));
    }

    fn prepare_for_create(&self, object: &mut dyn AnyObject) {
        self.strategy.prepare_for_create(self.of_mut(object));
    }

    fn validate(&self, object: &dyn AnyObject) -> ErrorList {
        self.strategy.validate(self.of(object))
    }

    fn validate_create(&self, object: &dyn AnyObject) -> ErrorList {
        self.strategy.validate_create(self.of(object))
    }

    fn prepare_for_update(&self, new: &mut dyn AnyObject, old: &dyn AnyObject) {
        self.strategy
            .prepare_for_update(self.of_mut(new), self.of(old));
    }

    fn validate_update(&self, new: &dyn AnyObject, old: &dyn AnyObject) -> ErrorList {
        self.strategy.validate_update(self.of(new), self.of(old))
    }

    fn prepare_for_status_update(&self, new: &mut dyn AnyObject, old: &dyn AnyObject) {
        self.strategy
            .prepare_for_status_update(self.of_mut(new), self.of(old));
    }

    fn validate_status_update(&self, new: &dyn AnyObject, old: &dyn AnyObject) -> ErrorList {
        self.strategy
            .validate_status_update(self.of(new), self.of(old))
    }

    fn prepare_for_part_update(
        &self,
        part: Subresource,
        new: &mut dyn AnyObject,
        old: &dyn AnyObject,
    ) {
        self.strategy
            .prepare_for_part_update(part, self.of_mut(new), self.of(old));
    }

    fn validate_part_update(
        &self,
        part: Subresource,
        new: &dyn AnyObject,
        old: &dyn AnyObject,
    ) -> ErrorList {
        self.strategy
            .validate_part_update(part, self.of(new), self.of(old))
    }

    fn renamed(&self, object: &mut dyn AnyObject, before: &str) {
        self.strategy.renamed(self.of_mut(object), before);
    }

    fn bumps_generation(&self, new: &dyn AnyObject, old: &dyn AnyObject) -> bool {
        self.strategy.bumps_generation(self.of(new), self.of(old))
    }

    fn has_generation(&self) -> bool {
        self.strategy.has_generation()
    }

    fn takes_any_finalizer(&self) -> bool {
        self.strategy.takes_any_finalizer()
    }

    fn warnings(&self, object: &dyn AnyObject) -> Vec<String> {
        self.strategy.warnings(self.of(object))
    }

    fn fields(&self, object: &dyn AnyObject) -> FieldValues {
        let fields = self.strategy.fields(self.of(object)).into_iter();
        let renamed = self.form.as_ref().and_then(|f| f.field_labels());
        match renamed {
            None => fields.map(|(l, v)| (Cow::Borrowed(l), v)).collect(),
            Some(names) => fields
                .filter_map(|(label, value)| {
                    let (here, _) = names.iter().find(|(_, stored)| *stored == label)?;
                    Some((Cow::Borrowed(*here), value))
                })
                .collect(),
        }
    }

    fn field_labels(&self) -> Vec<&str> {
        match self.form.as_ref().and_then(|f| f.field_labels()) {
            Some(names) => names.iter().map(|(here, _)| *here).collect(),
            None => self.strategy.field_labels().to_vec(),
        }
    }

    fn sorted_by(&self) -> Option<&'static str> {
        match self.form {
            // Its fields may have other names.
            Some(_) => None,
            None => self.strategy.sorted_by(),
        }
    }

    fn selectable_attrs(&self, json: &[u8]) -> Option<SelectableAttrs> {
        match self.form {
            Some(_) => None,
            None => self.strategy.selectable_attrs(json),
        }
    }

    fn copies_spec(&self) -> bool {
        self.form.is_none() && self.strategy.spec_copier().is_some()
    }

    fn copy_spec(&self, new: &mut dyn AnyObject, old: &dyn AnyObject) {
        if let Some(copy) = self.strategy.spec_copier() {
            copy(self.of_mut(new), self.of(old));
        }
    }

    fn grace_period_seconds(&self, object: &dyn AnyObject, asked: Option<i64>) -> Option<i64> {
        self.strategy.grace_period_seconds(self.of(object), asked)
    }

    fn mark_terminating(&self, object: &mut dyn AnyObject) {
        self.strategy.mark_terminating(self.of_mut(object));
    }

    fn holds_deletion(&self, object: &dyn AnyObject) -> bool {
        self.strategy.holds_deletion(self.of(object))
    }

    fn columns(&self) -> Vec<ColumnOf<'_>> {
        self.strategy.columns().to_vec()
    }

    fn row(&self, object: &dyn AnyObject, now: jiff::Timestamp) -> Vec<Value> {
        self.strategy.row(self.of(object), now)
    }

    fn row_of_stored(&self, json: &[u8], now: jiff::Timestamp) -> serde_json::Result<Vec<Value>> {
        let sketch = match self.form {
            Some(_) => None,
            None => self.strategy.sketch(json),
        };
        match sketch {
            Some(object) => Ok(self.strategy.row(&object, now)),
            None => Ok(self.row(self.decode_stored(json)?.as_ref(), now)),
        }
    }

    fn scale(&self, object: &dyn AnyObject) -> Option<Scale> {
        self.strategy.scale(self.of(object))
    }

    fn set_replicas(&self, object: &mut dyn AnyObject, replicas: i32) {
        self.strategy.set_replicas(self.of_mut(object), replicas);
    }

    fn review(&self, object: &mut dyn AnyObject, by: &User, reviewer: &dyn Reviewer) {
        self.strategy.review(self.of_mut(object), by, reviewer);
    }

    fn list_virtual(&self, cluster: &ClusterStatus) -> Vec<BoxObject> {
        let objects = self.strategy.list_virtual(cluster).into_iter();
        objects
            .map(|object| Box::new(object) as BoxObject)
            .collect()
    }
}
