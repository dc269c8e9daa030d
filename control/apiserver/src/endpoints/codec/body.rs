//! Reads request bodies up to a size limit.

use axum::body::Body;
use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use euston_model::object::BoxObject;
use euston_model::options::FieldValidation;
use http::HeaderMap;
use http_body::Body as _;
use http_body_util::{BodyExt, LengthLimitError, Limited};

use super::negotiate::{self, Encoding};
use super::{delivery, protobuf};
use crate::registry::Registry;
use crate::resources::Resource;

/// The largest body of a request, in bytes: kube-apiserver's bound.
pub const BODY_BYTES_MAX: usize = 3 << 20;

const READABLE: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";

/// The object in a request body.
pub struct Object {
    /// The object converted to JSON.
    pub json: Bytes,
    encoding: Encoding,
    /// A strict-decoding error in a YAML body that the conversion to JSON would hide.
    yaml_finding: Option<String>,
}

impl Object {
    /// Decodes it as an object of the resource's kind, and returns the warnings for the client.
    ///
    /// # Errors
    /// As [`Registry::decode`].
    pub fn decode(
        self,
        registry: &Registry,
        resource: Resource<'_>,
        validation: FieldValidation,
    ) -> Result<(BoxObject, Vec<String>)> {
        // Protobuf has no field names to validate.
        let validation = match self.encoding {
            Encoding::Json => validation,
            Encoding::Protobuf => FieldValidation::Ignore,
        };
        let earlier = Vec::from_iter(self.yaml_finding);
        registry.decode_after(earlier, resource, &self.json, validation)
    }
}

/// Reads a whole body.
///
/// # Errors
/// 413 beyond [`BODY_BYTES_MAX`]; 400 if it is truncated.
pub async fn read(body: Body) -> Result<Bytes> {
    // Reject an oversized declared length without reading the body.
    if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
        return Err(ApiError::too_large(BODY_BYTES_MAX));
    }
    match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(ApiError::too_large(BODY_BYTES_MAX)),
        Err(error) => Err(delivery::own_error(error.as_ref())
            .cloned()
            .unwrap_or_else(|| {
                ApiError::bad_request(format!("failed to read the request body: {error}"))
            })),
    }
}

/// Reads a body that holds an object. `expected` is the default group, version and kind.
///
/// # Errors
/// As [`read`]; 415 for an unsupported media type; 400 for invalid YAML or protobuf.
pub async fn read_object(
    headers: &HeaderMap,
    body: Body,
    expected: (&str, &str, &str),
) -> Result<Object> {
    let mut yaml_finding = None;
    let (json, encoding) = match negotiate::content_type(headers).as_str() {
        "application/json" | "*/*" => (read(body).await?, Encoding::Json),
        "application/yaml" | "application/x-yaml" | "text/yaml" => {
            let converted = euston_types::yaml::read(&read(body).await?);
            let (json, finding) = converted.map_err(ApiError::bad_request)?;
            yaml_finding = finding;
            (json.into(), Encoding::Json)
        }
        euston_protobuf::envelope::MEDIA_TYPE => {
            let json = protobuf::to_json(&read(body).await?, expected)?;
            (json, Encoding::Protobuf)
        }
        other => return Err(ApiError::unsupported_media_type(other, READABLE)),
    };
    Ok(Object {
        json,
        encoding,
        yaml_finding,
    })
}
