//! Lists, deletes and prunes the images of the cluster's registry.

use bytes::Bytes;
use http::header::WARNING;
use http::{Request, StatusCode};
use serde::{Deserialize, Serialize};

use super::call::{Call, encode};
use super::{ImageClient, ImageError, about, built_in};
use crate::layout::CREATED;
use crate::listing::{Image, Images};
use crate::{Digest, Reference, Version};

/// One line of the list of images.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Listed {
    /// The repository.
    pub name: String,
    /// The tag; empty for an untagged image.
    pub tag: String,
    /// The manifest's digest.
    pub digest: Digest,
    /// Bytes of everything the image refers to.
    pub size: u64,
    /// When it was pushed, RFC 3339, where the manifest says so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
}

impl ImageClient {
    /// The names of all repositories, in order.
    ///
    /// # Errors
    /// When the registry cannot be reached or refuses.
    pub async fn repositories(&self) -> Result<Vec<String>, ImageError> {
        #[derive(Deserialize)]
        struct Catalog {
            repositories: Vec<String>,
        }
        let call = self.call_about("list", "images");
        call.pages("/v2/_catalog".to_owned(), |page: Catalog| page.repositories)
            .await
    }

    /// Every tag of every repository, in order.
    ///
    /// # Errors
    /// When the registry cannot be reached or refuses.
    pub async fn list(&self) -> Result<Vec<Listed>, ImageError> {
        let mut listed = self.list_all().await?;
        listed.retain(|image| !image.tag.is_empty());
        Ok(listed)
    }

    /// As [`ImageClient::list`], with the untagged images of each repository after its tags.
    ///
    /// # Errors
    /// As there.
    pub async fn list_all(&self) -> Result<Vec<Listed>, ImageError> {
        let mut listed = Vec::new();
        for name in self.repositories().await? {
            listed.extend(self.list_repository(&name).await?);
        }
        Ok(listed)
    }

    /// The tags and then the untagged images of one repository; none if it does not exist.
    ///
    /// # Errors
    /// When the name is not a repository's, or the registry cannot be reached or refuses.
    pub async fn list_repository(&self, name: &str) -> Result<Vec<Listed>, ImageError> {
        let call = self.call_about("list", name);
        call.check_repository(name)?;
        match call.images(name).await {
            Err(ImageError::NotFound { .. }) => Ok(Vec::new()),
            images => Ok(lines(name, images?)),
        }
    }

    /// Removes the untagged images of a repository that nothing in the cluster uses, and returns them. The server decides
    /// what is in use. With `dry_run`, it removes nothing.
    ///
    /// # Errors
    /// [`ImageError::NotFound`] if there is no such repository, and as [`ImageClient::list_repository`].
    pub async fn prune(&self, name: &str, dry_run: bool) -> Result<Vec<Listed>, ImageError> {
        let call = self.call_about("prune", name);
        call.check_repository(name)?;
        let query = if dry_run { "?dryRun=true" } else { "" };
        let request = Request::delete(format!("/v2/{name}/_euston/unused{query}"));
        let response = match call.send(request, Bytes::new(), &[StatusCode::OK]).await {
            Err(error) if is_unknown_path(&error) => {
                let why = "the server does not support pruning; upgrade it";
                return Err(call.about.damaged(why));
            }
            response => response?,
        };
        Ok(lines(name, call.json::<Images>(response).await?.images))
    }

    /// Deletes a tag, or with `NAME@DIGEST` a manifest and every tag of it. The bytes go once
    /// nothing else needs them.
    ///
    /// # Errors
    /// When it is not there, or the registry cannot be reached or refuses.
    pub async fn delete(&self, reference: &str) -> Result<(), ImageError> {
        self.delete_with_warnings(reference).await.map(drop)
    }

    /// As [`ImageClient::delete`]. Returns the registry's warnings, such as that the image is in use.
    ///
    /// # Errors
    /// As there.
    pub async fn delete_with_warnings(&self, reference: &str) -> Result<Vec<String>, ImageError> {
        let reference = built_in(reference)?;
        let call = self.call("delete image", &reference);
        let mut version = reference.version.clone();
        // The manifest is deleted with its last tag.
        if let Version::Tag(tag) = &reference.version {
            let images = call.images(&reference.name).await?;
            if let Some(image) = images.iter().find(|image| image.tags == [tag.as_str()]) {
                version = Version::Digest(image.digest);
            }
        }
        let path = format!("/v2/{}/manifests/{}", reference.name, encode(&version));
        let response = call
            .send(Request::delete(path), Bytes::new(), &[StatusCode::ACCEPTED])
            .await?;
        let warnings = response.headers().get_all(WARNING).iter();
        let texts = warnings.filter_map(|value| {
            let text = value.to_str().ok()?.strip_prefix("299 - \"")?;
            text.strip_suffix('"').map(str::to_owned)
        });
        Ok(texts.collect())
    }

    fn call_about(&self, action: &'static str, subject: &str) -> Call<'_> {
        Call {
            client: &self.client,
            about: about(action, subject.to_owned()),
        }
    }
}

impl Call<'_> {
    fn check_repository(&self, name: &str) -> Result<(), ImageError> {
        if crate::reference::is_name(name) {
            return Ok(());
        }
        let why = "a repository is expected, such as app or team/app, without a tag or digest";
        Err(self.about.damaged(why))
    }

    async fn images(&self, name: &str) -> Result<Vec<Image>, ImageError> {
        let request = Request::get(format!("/v2/{name}/_euston/images"));
        match self.send(request, Bytes::new(), &[StatusCode::OK]).await {
            Err(error) if is_unknown_path(&error) => self.tagged_images(name).await,
            response => Ok(self.json::<Images>(response?).await?.images),
        }
    }

    /// What the standard API shows, for a server of an earlier release.
    async fn tagged_images(&self, name: &str) -> Result<Vec<Image>, ImageError> {
        #[derive(Deserialize)]
        struct Tags {
            tags: Vec<String>,
        }
        let path = format!("/v2/{name}/tags/list");
        let mut images: Vec<Image> = Vec::new();
        for tag in self.pages(path, |page: Tags| page.tags).await? {
            let reference = Reference {
                host: None,
                name: name.to_owned(),
                version: Version::Tag(tag.clone()),
            };
            let (digest, manifest) = match self.manifest(&reference).await {
                // Deleted since the tags were read.
                Err(ImageError::NotFound { .. }) => continue,
                found => found?,
            };
            match images.iter_mut().find(|image| image.digest == digest) {
                Some(image) => image.tags.push(tag),
                None => images.push(Image {
                    digest,
                    tags: vec![tag],
                    size: (manifest.references())
                        .fold(0, |sum, part| part.size.saturating_add(sum)),
                    created: manifest.annotations.get(CREATED).cloned(),
                }),
            }
        }
        Ok(images)
    }
}

/// An unknown repository is [`ImageError::NotFound`] instead.
fn is_unknown_path(error: &ImageError) -> bool {
    matches!(error, ImageError::Refused { status, .. } if *status == StatusCode::NOT_FOUND)
}

/// One line for each tag in order, and then one for each untagged image, oldest first.
fn lines(name: &str, images: Vec<Image>) -> Vec<Listed> {
    let mut lines = Vec::new();
    for mut image in images {
        if image.tags.is_empty() {
            image.tags.push(String::new());
        }
        lines.extend(image.tags.into_iter().map(|tag| Listed {
            name: name.to_owned(),
            tag,
            digest: image.digest,
            size: image.size,
            created: image.created.clone(),
        }));
    }
    lines.sort_by_cached_key(|line| (line.tag.is_empty(), line.tag.clone(), line.created.clone()));
    lines
}
