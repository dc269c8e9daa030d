//! Label and field selectors of a list or watch.

use std::sync::Arc;

use euston_api::selector::{FieldSelector, LabelSelector};
use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;

use crate::endpoints::request::Query;
use crate::storage::{Entry, ObjectKey, ResourceCache, Snapshot, Topic};

/// The objects of a kind that a request selects.
pub struct Selection {
    namespace: Option<String>,
    labels: LabelSelector,
    fields: FieldSelector,
}

impl Selection {
    /// Parses `labelSelector` and `fieldSelector`.
    ///
    /// # Errors
    /// 400 for an invalid selector or a field that is not selectable.
    pub fn parse(kind: &Kind, namespace: Option<&str>, query: &Query) -> Result<Self> {
        let bad = |what: &str, text: &str, error: &dyn std::fmt::Display| {
            ApiError::bad_request(format!("unable to parse {what} selector {text:?}: {error}"))
        };
        let labels = match query.get("labelSelector") {
            Some(text) => LabelSelector::parse(text).map_err(|e| bad("label", text, &e))?,
            None => LabelSelector::everything(),
        };
        let fields = match query.get("fieldSelector") {
            Some(text) => FieldSelector::parse(text).map_err(|e| bad("field", text, &e))?,
            None => FieldSelector::everything(),
        };
        for term in fields.terms() {
            let known = matches!(term.field.as_str(), "metadata.name" | "metadata.namespace")
                || kind.rules.field_labels().contains(&term.field.as_str());
            if !known {
                return Err(ApiError::bad_request(format!(
                    "field label not supported: {}",
                    term.field
                )));
            }
        }
        Ok(Selection {
            namespace: namespace.map(str::to_owned),
            labels,
            fields,
        })
    }

    /// True if neither selector narrows anything.
    pub fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }

    /// Converts the candidates in a snapshot through the conversion webhook ([`ResourceCache::convert`]). This is needed only
    /// if the client gets `whole` objects or selects on more than metadata, which is the same in all versions.
    ///
    /// # Errors
    /// 500 if that fails.
    pub async fn convert(
        &self,
        cache: &ResourceCache,
        snapshot: &Snapshot,
        whole: bool,
    ) -> Result<()> {
        if cache.kind().conversion.is_none() || !(whole || self.looks_inside()) {
            return Ok(());
        }
        let within = self.key_prefix();
        let entries = snapshot.range(ObjectKey::parse(&within)..);
        let entries = entries.take_while(|(key, _)| key.as_str().starts_with(&within));
        let entries: Vec<Arc<Entry>> = entries.map(|(_, entry)| entry.clone()).collect();
        cache.convert(&entries).await
    }

    /// Whether the field selector uses fields outside the metadata.
    pub fn looks_inside(&self) -> bool {
        let mut terms = self.fields.terms().iter();
        terms.any(|term| !term.field.starts_with("metadata."))
    }

    /// The key prefix of the selected namespace, or an empty string for all namespaces.
    pub fn key_prefix(&self) -> String {
        self.namespace
            .as_ref()
            .map_or(String::new(), |n| format!("{n}/"))
    }

    /// The name that the field selector requires, if any.
    pub fn name(&self) -> Option<&str> {
        self.fields.required_value("metadata.name")
    }

    /// The key of the only object that can match, if the selectors determine one.
    fn only_key(&self, kind: &Kind) -> Option<ObjectKey> {
        let name = self.name()?;
        match (&self.namespace, kind.names.namespaced) {
            (Some(namespace), true) => Some(ObjectKey::new(Some(namespace), name)),
            (None, false) => Some(ObjectKey::new(None, name)),
            _ => None,
        }
    }

    /// The topic that all matching objects share, if changes are indexed by it.
    pub fn topic(&self, kind: &Kind) -> Option<Topic> {
        if let Some(key) = self.only_key(kind) {
            return Some(Topic::Key(key));
        }
        let value = self.fields.required_value(kind.rules.sorted_by()?)?;
        Some(Topic::Value(value.to_owned()))
    }

    /// The matching objects of a snapshot in key order, starting at the key `start`.
    pub fn within<'a>(
        &'a self,
        kind: &'a Kind,
        snapshot: &'a Snapshot,
        start: &str,
    ) -> impl Iterator<Item = &'a Arc<Entry>> {
        let start = ObjectKey::parse(start);
        let only = self.only_key(kind);
        // A list of one name is a get.
        let start = match &only {
            Some(only) => only.clone().max(start),
            None => start,
        };
        let within = self.key_prefix();
        snapshot
            .range(start..)
            .take_while(move |(key, _)| match &only {
                Some(only) => *key == only,
                None => key.as_str().starts_with(&within),
            })
            .filter(move |(_, entry)| self.matches(kind, entry))
            .map(|(_, entry)| entry)
    }

    /// Whether the object matches.
    pub fn matches(&self, kind: &Kind, entry: &Entry) -> bool {
        if self
            .namespace
            .as_deref()
            .is_some_and(|n| n != entry.namespace())
        {
            return false;
        }
        if self.is_everything() {
            return true;
        }
        // Check the name first, because it needs no decoding.
        if self.name().is_some_and(|n| n != entry.name()) {
            return false;
        }
        let attrs = entry.attrs(kind);
        self.labels.matches(&attrs.labels)
            && self.fields.matches(|field| match field {
                "metadata.name" => Some(entry.name()),
                "metadata.namespace" => Some(entry.namespace()),
                other => attrs
                    .fields
                    .iter()
                    .find(|(l, _)| *l == other)
                    .map(|(_, v)| v.as_str()),
            })
    }
}
