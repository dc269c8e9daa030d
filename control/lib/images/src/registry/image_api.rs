//! Deleting images, and the extensions of the distribution API that list and prune them.
//!
//! ```text
//! GET     /v2/NAME/_euston/images                  every image, with or without tags
//! DELETE  /v2/NAME/_euston/unused[?dryRun=true]    prunes, and responds with the images that it removed
//! ```
//! The paths are below the repository, so the roles that cover it cover them.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use http::header::WARNING;
use http::request::Parts;
use http::{HeaderValue, StatusCode};

use super::Registry;
use super::error::OciError;
use super::manifests::READS_AT_ONCE;
use super::repository::Repository;
use super::usage::{ImageNames, Usage};
use crate::layout::CREATED;
use crate::listing::{Image, Images};
use crate::{Digest, Version};

impl Registry {
    /// Leaves out the untagged referrers whose subject exists. While a manifest cannot be read, it lists them too.
    pub(super) async fn images(&self, name: &str) -> Result<Response, OciError> {
        let repository = self.existing(name).await?;
        let mut images = repository.images();
        let untagged = images.iter().filter(|(_, tags)| tags.is_empty());
        let untagged = untagged.map(|(digest, _)| *digest).collect();
        let subjects = self.subjects(untagged).await.unwrap_or_default();
        images.retain(|digest, _| !repository.has(subjects.get(digest)));
        let images = self.describe(images).await;
        Ok(Json(Images { images }).into_response())
    }

    pub(super) async fn delete_unused(
        &self,
        name: &str,
        parts: &Parts,
    ) -> Result<Response, OciError> {
        let Some(usage) = parts.extensions.get::<Arc<dyn Usage>>() else {
            return Err(OciError::method(&parts.method, parts.uri.path()));
        };
        let dry_run = match parts.uri.query() {
            None | Some("") => false,
            Some("dryRun=true") => true,
            Some(_) => {
                let why = "the only possible query is dryRun=true";
                return Err(OciError::bad_query(why.to_owned()));
            }
        };
        // Before pruning, because the manifests' files may be removed right after it.
        let mut images = self.describe(self.existing(name).await?.images()).await;
        let pruned = self.prune(name, usage.as_ref(), dry_run).await;
        let mut pruned = pruned
            .map_err(|e| OciError::unavailable(e.to_string()))?
            .ok_or_else(|| OciError::name_unknown(name))?;
        images.retain(|image| image.tags.is_empty() && pruned.remove(&image.digest));
        // The parts of an index, and images that have lost their tags meanwhile.
        let others = pruned.into_iter().map(|digest| (digest, Vec::new()));
        images.extend(self.describe(others.collect()).await);
        Ok(Json(Images { images }).into_response())
    }

    /// Deletes a tag or a manifest, with a `Warning` header if it is in use. Blobs are removed in the background.
    pub(super) async fn delete_manifest(
        &self,
        name: &str,
        version: &Version,
        parts: &Parts,
    ) -> Result<Response, OciError> {
        let index = &self.inner.index;
        let before = index.repository(name).await;
        let before = before.map_err(|e| OciError::index(name, e))?;
        let deleted = index.delete(name, version).await;
        if !deleted.map_err(|e| OciError::index(name, e))? {
            return Err(OciError::manifest_unknown(name, version));
        }
        let mut response = StatusCode::ACCEPTED.into_response();
        if let Some(usage) = parts.extensions.get::<Arc<dyn Usage>>() {
            let names = deleted_names(name, version, &before.unwrap_or_default());
            let text = match usage.users(&names).await {
                Ok(users) => users.map(|users| {
                    format!(
                        "the image is in use by {users}; pods that have to pull it will not start"
                    )
                }),
                Err(error) => Some(error.to_string()),
            };
            if let Some(value) = text.as_deref().and_then(warning) {
                response.headers_mut().insert(WARNING, value);
            }
        }
        Ok(response)
    }

    pub(super) async fn existing(&self, name: &str) -> Result<Arc<Repository>, OciError> {
        let repository = self.inner.index.repository(name).await;
        repository
            .map_err(|e| OciError::index(name, e))?
            .ok_or_else(|| OciError::name_unknown(name))
    }

    /// An image whose manifest is lost is included, so that it can be found and deleted.
    async fn describe(&self, images: BTreeMap<Digest, Vec<String>>) -> Vec<Image> {
        let describe = |(digest, tags)| async move {
            let manifest = self.read_manifest(digest).await.ok().flatten();
            let parts = manifest.iter().flat_map(|manifest| manifest.references());
            Image {
                digest,
                tags,
                size: parts.fold(0, |sum: u64, part| sum.saturating_add(part.size)),
                created: manifest.and_then(|mut manifest| manifest.annotations.remove(CREATED)),
            }
        };
        let reads: Vec<_> = images.into_iter().map(describe).collect();
        let reads = futures::stream::iter(reads).buffered(READS_AT_ONCE);
        reads.collect().await
    }
}

fn deleted_names(name: &str, version: &Version, before: &Repository) -> ImageNames {
    let (tags, digest) = match version {
        Version::Tag(tag) => (vec![tag.clone()], None),
        Version::Digest(digest) => {
            let tags = before.images().remove(digest).unwrap_or_default();
            (tags, Some(*digest))
        }
    };
    ImageNames {
        repository: name.to_owned(),
        tags,
        digest,
    }
}

/// In the form that the distribution specification prescribes: code 299, no agent and no date.
fn warning(text: &str) -> Option<HeaderValue> {
    let is_plain = |c: char| (c == ' ' || c.is_ascii_graphic()) && !matches!(c, '"' | '\\');
    let text = text.replace(|c| !is_plain(c), "?");
    HeaderValue::try_from(format!("299 - \"{text}\"")).ok()
}
