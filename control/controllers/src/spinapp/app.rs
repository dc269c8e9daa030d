//! A view of a SpinApp.
//!
//! The spec stays JSON: most of it is copied into the Deployment, and one object that does not decode must not stop the
//! watch of all others.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource;
use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::definitions::{APP, resource};

pub(super) const NAME_LABEL: &str = "core.spinkube.dev/app-name";

pub(super) struct App<'a> {
    pub(super) object: &'a DynamicObject,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    pub(super) uid: &'a str,
    pub(super) spec: &'a Value,
}

impl<'a> App<'a> {
    pub(super) fn of(object: &'a DynamicObject) -> Self {
        let meta = &object.metadata;
        Self {
            object,
            namespace: meta.namespace.as_deref().unwrap_or_default(),
            name: meta.name.as_deref().unwrap_or_default(),
            uid: meta.uid.as_deref().unwrap_or_default(),
            spec: &object.data["spec"],
        }
    }

    pub(super) fn reference(&self) -> ObjectReference {
        self.object.object_ref(&resource(APP))
    }

    /// The metadata of an object that the SpinApp owns.
    pub(super) fn owned(&self, name: &str, annotations: &Value) -> Value {
        json!({
            "name": name,
            "labels": {NAME_LABEL: self.name},
            "annotations": annotations,
            "ownerReferences": [{
                "apiVersion": resource(APP).api_version, "kind": APP, "name": self.name, "uid": self.uid,
                "controller": true, "blockOwnerDeletion": true,
            }],
        })
    }
}

/// Why a SpinApp cannot be rolled out. It becomes an event and a condition.
#[derive(Debug, PartialEq)]
pub(super) struct Problem {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Problem {
    pub(super) fn new(reason: &'static str, message: impl ToString) -> Self {
        let message = message.to_string();
        Self { reason, message }
    }
}

/// A string that is set and not empty.
pub(super) fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
