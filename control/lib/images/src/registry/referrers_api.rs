//! Lists the manifests, such as signatures and SBOMs, that have a given subject.
//!
//! ```text
//! GET /v2/NAME/referrers/DIGEST[?artifactType=TYPE]
//! ```

use axum::response::{AppendHeaders, IntoResponse, Response};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName};
use serde_json::{Value, json};

use super::Registry;
use super::error::OciError;
use super::protocol::{Query, next_page, parse_digest};
use super::repository::Entry;
use crate::Digest;
use crate::layout::{INDEX, Manifest};

const FILTERS_APPLIED: HeaderName = HeaderName::from_static("oci-filters-applied");

impl Registry {
    /// A page is no larger than a manifest may be, unless a single referrer exceeds that.
    pub(super) async fn referrers(
        &self,
        name: &str,
        subject: Digest,
        query: &Query,
    ) -> Result<Response, OciError> {
        let after = query.last.as_deref().map(parse_digest).transpose()?;
        let wanted = query.artifact_type.as_deref().filter(|t| !t.is_empty());
        // An unknown repository has an empty list, because 404 would mean that there is no referrers API.
        let repository = self.inner.index.repository(name).await;
        let repository = repository.map_err(|e| OciError::index(name, e))?;
        let repository = repository.unwrap_or_default();
        let unreadable = |error: std::io::Error| OciError::unavailable(error.to_string());
        let manifests = repository.manifests.keys().copied();
        let manifests = manifests.filter(|digest| Some(*digest) > after).collect();
        let subjects = self.subjects(manifests).await.map_err(unreadable)?;

        let (mut page, mut bytes) = (Vec::new(), index(&[]).len());
        let (mut last, mut next) = (None::<Digest>, HeaderMap::new());
        for (digest, entry) in &repository.manifests {
            if subjects.get(digest) != Some(&subject) {
                continue;
            }
            let Some(manifest) = self.read_manifest(*digest).await.map_err(unreadable)? else {
                continue;
            };
            let descriptor = descriptor(*digest, entry, manifest);
            if wanted.is_some_and(|wanted| descriptor["artifactType"] != wanted) {
                continue;
            }
            bytes += descriptor.to_string().len() + 1;
            if let Some(last) = last
                && bytes > self.inner.limits.manifest_bytes_max
            {
                let last = last.to_string();
                let mut query = vec![("last", last.as_str())];
                query.extend(wanted.map(|wanted| ("artifactType", wanted)));
                next = next_page(&format!("/v2/{name}/referrers/{subject}"), &query);
                break;
            }
            page.push(descriptor);
            last = Some(*digest);
        }
        let filters = AppendHeaders(wanted.map(|_| (FILTERS_APPLIED, "artifactType")));
        Ok((next, filters, [(CONTENT_TYPE, INDEX)], index(&page)).into_response())
    }
}

fn index(manifests: &[Value]) -> String {
    json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}).to_string()
}

/// A manifest without an `artifactType` has the media type of its config, and such an index has none.
fn descriptor(digest: Digest, entry: &Entry, manifest: Manifest) -> Value {
    let mut descriptor =
        json!({"mediaType": entry.media_type, "digest": digest, "size": entry.size});
    let declared = manifest.artifact_type.filter(|t| !t.is_empty());
    if let Some(artifact_type) = declared.or(manifest.config.map(|config| config.media_type)) {
        descriptor["artifactType"] = json!(artifact_type);
    }
    if !manifest.annotations.is_empty() {
        descriptor["annotations"] = json!(manifest.annotations);
    }
    descriptor
}
