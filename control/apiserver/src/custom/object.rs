//! An untyped object: metadata and arbitrary JSON.

use std::any::Any;

use euston_model::object::{AnyObject, BoxObject, encode};
use euston_types::decode::{Findings, decode};
use euston_types::schema::types;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Map, Value};

/// A custom object.
#[derive(Debug, Clone)]
pub struct CustomObject {
    /// Its metadata.
    pub meta: ObjectMeta,
    /// All other fields, including `apiVersion` and `kind`.
    pub fields: Map<String, Value>,
}

impl CustomObject {
    /// Splits off the metadata, and reports unknown fields in it.
    ///
    /// # Errors
    /// Fails if the metadata is invalid.
    pub fn decode(mut fields: Map<String, Value>) -> Result<(Self, Findings), String> {
        let given = match fields.remove("metadata") {
            None | Some(Value::Null) => "{}".to_owned(),
            Some(meta) => meta.to_string(),
        };
        let of = types().lookup_name("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");
        let (meta, findings) =
            decode::<ObjectMeta>(given.as_bytes(), of).map_err(|e| format!("metadata.{e}"))?;
        let findings = findings.into_iter();
        let findings = findings.map(|f| f.replacen(" field \"", " field \"metadata.", 1));
        Ok((CustomObject { meta, fields }, findings.collect()))
    }

    /// Splits off the metadata of a stored object.
    ///
    /// # Errors
    /// Fails if the metadata is invalid.
    pub fn stored(mut fields: Map<String, Value>) -> serde_json::Result<Self> {
        let meta = fields.remove("metadata").unwrap_or_default();
        Ok(CustomObject {
            meta: serde_json::from_value(meta)?,
            fields,
        })
    }

    /// The object as one value.
    ///
    /// # Errors
    /// If JSON encoding fails, which does not happen in practice.
    pub fn whole(&self) -> serde_json::Result<Value> {
        let mut whole = self.fields.clone();
        whole.insert("metadata".to_owned(), serde_json::to_value(&self.meta)?);
        Ok(Value::Object(whole))
    }
}

impl AnyObject for CustomObject {
    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }

    fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        encode(&self.whole()?)
    }

    fn clone_box(&self) -> BoxObject {
        Box::new(self.clone())
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}
