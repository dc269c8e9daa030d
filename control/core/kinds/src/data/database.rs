//! The type `Database`. `own.txt` in `euston-types` lists the same fields.

use euston_api::quantity::parse_value;
use euston_data::names::{DATABASES, GROUP, VERSION};
use euston_data::{Kind, Name};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use k8s_openapi::{Metadata, NamespaceResourceScope, Resource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Keeps a deleted Database until its content has been deleted.
pub const FINALIZER: &str = "data.euston.dev/content";
/// The type of a Database's only condition.
pub const READY: &str = "Ready";

pub(super) const SQLITE: &str = "SQLite";
pub(super) const BLOBS: &str = "Blobs";

/// Database is a SQLite database or a blob store that the servers replicate. Deleting it deletes its content.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "dev.euston.data.v1.Database")]
pub struct Database {
    /// The version of the schema that the object follows.
    #[serde(default)]
    #[schemars(with = "String")]
    api_version: ApiVersion,
    /// The kind of the object.
    #[serde(default)]
    #[schemars(with = "String")]
    kind: KindName,
    /// Standard object's metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The database's type and limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "DatabaseSpec")]
    pub spec: Option<DatabaseSpec>,
    /// The database's state. It may be some seconds old.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "DatabaseStatus")]
    pub status: Option<DatabaseStatus>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
enum ApiVersion {
    #[default]
    #[serde(rename = "data.euston.dev/v1")]
    V1,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
enum KindName {
    #[default]
    Database,
}

/// DatabaseSpec is a database's type and limit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "dev.euston.data.v1.DatabaseSpec")]
pub struct DatabaseSpec {
    /// The size beyond which the database cannot grow. Unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Quantity")]
    pub max_size: Option<Quantity>,
    /// SQLite (the default) or Blobs. Immutable.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub type_: Option<String>,
}

/// DatabaseStatus is a database's state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "dev.euston.data.v1.DatabaseStatus")]
pub struct DatabaseStatus {
    /// The condition Ready. If it is false, its reason is Full, NoQuorum, Disabled, DataLost or TypeMismatch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<Condition>")]
    pub conditions: Option<Vec<Condition>>,
    /// The node that runs SQLite for the database. Absent while the database is idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub owner: Option<String>,
    /// The size of the content in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "i64")]
    pub size: Option<i64>,
}

impl Database {
    /// A database without a limit or a status.
    pub fn new(name: &Name, kind: Kind) -> Self {
        let type_ = match kind {
            Kind::SQLite => SQLITE,
            Kind::Blobs => BLOBS,
        };
        Self {
            metadata: ObjectMeta {
                namespace: Some(name.namespace().to_owned()),
                name: Some(name.name().to_owned()),
                ..ObjectMeta::default()
            },
            spec: Some(DatabaseSpec {
                max_size: None,
                type_: Some(type_.to_owned()),
            }),
            ..Self::default()
        }
    }

    /// `spec.type`.
    pub fn data_kind(&self) -> Kind {
        match self.spec.as_ref().and_then(|spec| spec.type_.as_deref()) {
            Some(BLOBS) => Kind::Blobs,
            _ => Kind::SQLite,
        }
    }

    /// `spec.maxSize` in bytes.
    pub fn bytes_max(&self) -> Option<u64> {
        let bytes = parse_value(self.spec.as_ref()?.max_size.as_ref()?)?;
        u64::try_from(bytes).ok()
    }

    /// `status.size`, or 0.
    pub fn size(&self) -> u64 {
        let size = self.status.as_ref().and_then(|status| status.size);
        size.and_then(|size| size.try_into().ok()).unwrap_or(0)
    }

    /// `status.owner`.
    pub fn owner(&self) -> Option<&str> {
        self.status.as_ref()?.owner.as_deref()
    }

    /// The condition [`READY`].
    pub fn ready(&self) -> Option<&Condition> {
        let conditions = self.status.as_ref()?.conditions.as_ref()?;
        conditions.iter().find(|condition| condition.type_ == READY)
    }

    /// The status of [`READY`] for a table, with the reason unless it is true.
    pub fn readiness(&self) -> String {
        match self.ready() {
            Some(ready) if ready.status == "True" => ready.status.clone(),
            Some(ready) => format!("{} ({})", ready.status, ready.reason),
            None => "Unknown".to_owned(),
        }
    }
}

impl Resource for Database {
    const API_VERSION: &'static str = "data.euston.dev/v1";
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = "Database";
    const VERSION: &'static str = VERSION;
    const URL_PATH_SEGMENT: &'static str = DATABASES;
    type Scope = NamespaceResourceScope;
}

impl Metadata for Database {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
