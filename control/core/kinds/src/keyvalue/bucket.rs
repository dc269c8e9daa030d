//! Bucket: the API view of a `wasi:keyvalue` store. A bucket exists while it has keys, so objects
//! of this kind are never written. The contents are the subresource `data`.

use euston_api::field::ErrorList;
use euston_api::keyvalue::{BUCKETS, GROUP, VERSION};
use euston_model::cluster_status::ClusterStatus;
use euston_model::strategy::{Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{Metadata, NamespaceResourceScope, Resource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::common::cells;

const API_VERSION: &str = "keyvalue.euston.dev/v1";

/// Bucket is a collection of keys and values that the pods of its namespace share through wasi:keyvalue.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "dev.euston.keyvalue.v1.Bucket")]
pub struct Bucket {
    /// The kind of the object.
    pub kind: String,
    /// The version of the schema that the object follows.
    pub api_version: String,
    /// Standard object's metadata.
    pub metadata: ObjectMeta,
    /// What the bucket holds.
    pub status: BucketStatus,
}

/// BucketStatus is what a bucket holds.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "dev.euston.keyvalue.v1.BucketStatus")]
pub struct BucketStatus {
    /// The number of keys.
    pub keys: u64,
    /// The bytes of all keys and values.
    pub bytes: u64,
}

impl Resource for Bucket {
    const API_VERSION: &'static str = API_VERSION;
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = "Bucket";
    const VERSION: &'static str = VERSION;
    const URL_PATH_SEGMENT: &'static str = BUCKETS;
    type Scope = NamespaceResourceScope;
}

impl Metadata for Bucket {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// The rules of Buckets.
pub struct BucketStrategy;

impl Strategy for BucketStrategy {
    type Object = Bucket;

    /// The kind is read-only.
    fn validate(&self, _bucket: &Bucket) -> ErrorList {
        ErrorList::new()
    }

    fn list_virtual(&self, cluster: &ClusterStatus) -> Vec<Bucket> {
        let buckets = cluster.buckets.iter().flat_map(|(namespace, ledger)| {
            ledger.iter().map(|(name, usage)| Bucket {
                kind: Bucket::KIND.to_owned(),
                api_version: API_VERSION.to_owned(),
                metadata: ObjectMeta {
                    name: Some(name.clone()),
                    namespace: Some(namespace.clone()),
                    ..ObjectMeta::default()
                },
                status: BucketStatus {
                    keys: usage.keys,
                    bytes: usage.bytes,
                },
            })
        });
        buckets.collect()
    }

    fn columns(&self) -> &'static [Column] {
        const COLUMNS: &[Column] = &[
            NAME,
            Column::integer("Keys", "How many keys the bucket holds."),
            Column::string("Size", "The size of all its keys and values."),
        ];
        COLUMNS
    }

    fn row(&self, bucket: &Bucket, _now: Timestamp) -> Vec<Value> {
        vec![
            cells::name(&bucket.metadata),
            bucket.status.keys.into(),
            cells::size(bucket.status.bytes).into(),
        ]
    }
}
