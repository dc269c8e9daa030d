//! Conversion between versions of a custom kind by the webhook of its definition. Follows
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definition-versioning/#webhook-conversion>.

mod review;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use euston_custom::{Pruned, Schema};
use euston_kinds::apiextensions::service_reference;
use euston_model::convert::Convert;
use euston_model::error::{ApiError, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::WebhookConversion;
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::outbound::webhook::{Caller, WebhookClient};
use review::{settle, version_of};

/// The timeout of a conversion call, as in Kubernetes.
const TIMEOUT: Duration = Duration::from_secs(30);

type Object = Map<String, Value>;

/// The webhook, for one served version.
pub struct Webhook {
    caller: Arc<Caller>,
    callee: WebhookClient,
    /// The ConversionReview version to send. `None` if the webhook accepts no supported version.
    review: Option<&'static str>,
    /// The served API version. `stored` is the storage version.
    served: String,
    stored: String,
    /// The schema of the storage version.
    schema: Arc<Schema>,
}

impl Webhook {
    /// Creates the webhook that converts between the API versions `served` and `stored`. `schema`
    /// belongs to `stored`.
    pub fn new(
        caller: Arc<Caller>,
        conversion: &WebhookConversion,
        (served, stored): (String, String),
        schema: Arc<Schema>,
    ) -> Self {
        let config = conversion.client_config.clone().unwrap_or_default();
        let service = config.service.as_ref().map(service_reference);
        let mut versions = conversion.conversion_review_versions.iter();
        Webhook {
            caller,
            callee: WebhookClient::new(config.url.as_deref(), service, config.ca_bundle.as_ref()),
            review: versions
                .find_map(|version| review::VERSIONS.into_iter().find(|v| v == version)),
            served,
            stored,
            schema,
        }
    }

    /// Converts objects, which must all be of one kind.
    async fn convert(&self, objects: &[Object], into: &str) -> Result<Vec<Object>> {
        let Some(first) = objects.first() else {
            return Ok(Vec::new());
        };
        let text = |field: &str| first.get(field).and_then(Value::as_str).unwrap_or_default();
        let of = format!("{}, Kind={}", text("apiVersion"), text("kind"));
        let failed = |why: String| ApiError::internal(format!("conversion webhook for {of} {why}"));
        let asked = async {
            let version = self
                .review
                .ok_or("does not support any of the conversionReviewVersions that it names")?;
            let uid = Uuid::new_v4().to_string();
            let question = review::question(version, &uid, into, objects)?;
            let answer = self.caller.post(&self.callee, TIMEOUT, question).await?;
            review::read(version, &uid, &answer)
        };
        let converted = asked.await;
        let converted = converted.map_err(|why| failed(format!("failed: {why}")))?;
        let (got, expected) = (converted.len(), objects.len());
        if got != expected {
            let why = format!("returned {got} objects, expected {expected}");
            return Err(failed(why));
        }
        let both = objects.iter().zip(converted).enumerate();
        both.map(|(index, (before, after))| {
            settle(before, after, into).map_err(|why| {
                let why = format!("returned invalid converted object at index {index}: {why}");
                failed(why)
            })
        })
        .collect()
    }
}

impl Convert for Webhook {
    fn is_foreign(&self, stored: &[u8]) -> bool {
        version_of(stored).is_some_and(|version| version != self.served)
    }

    fn to_served(&self, stored: Vec<Bytes>) -> BoxFuture<'_, Result<Vec<Vec<u8>>>> {
        async move {
            let read = |json: &Bytes| serde_json::from_slice(json).map_err(ApiError::internal);
            let objects: Vec<Object> = stored.iter().map(read).collect::<Result<_>>()?;
            let converted = self.convert(&objects, &self.served).await?;
            let write = |object: &Object| serde_json::to_vec(object).map_err(ApiError::internal);
            converted.iter().map(write).collect()
        }
        .boxed()
    }

    fn to_stored(&self, served: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>>> {
        async move {
            if self.served == self.stored {
                return Ok(served);
            }
            let object: Object = serde_json::from_slice(&served).map_err(ApiError::internal)?;
            let converted = self.convert(&[object], &self.stored).await?;
            let mut object = converted.into_iter().next().unwrap_or_default();
            self.schema.prune(&mut object, &mut Pruned::default());
            serde_json::to_vec(&object).map_err(ApiError::internal)
        }
        .boxed()
    }
}
