//! Pushes Wasm binaries and Spin applications to the cluster's registry.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::header::CONTENT_TYPE;
use http::{Request, StatusCode};

use super::call::encode;
use super::{ImageClient, ImageError, Pushed, built_in};
use crate::layout::MANIFEST;
use crate::{Package, Reference, Version};

const CONCURRENT_UPLOADS: usize = 8;

impl ImageClient {
    /// Pushes a Wasm binary as `name`, for example `app:v1`.
    ///
    /// # Errors
    /// When the name is not a tag of the built-in registry, the bytes are not Wasm, or the registry
    /// cannot be reached or refuses.
    pub async fn push(&self, name: &str, wasm: Bytes) -> Result<Pushed, ImageError> {
        let reference = built_in(name)?;
        let stem = reference.name.rsplit('/').next().unwrap_or_default();
        let package =
            Package::wasm(&format!("{stem}.wasm"), wasm).map_err(|source| ImageError::NotWasm {
                reference: reference.to_string(),
                source,
            })?;
        self.push_package(name, &package.dated()).await
    }

    /// Pushes an image as `name`. The manifest goes last, so the tag only moves to a complete image.
    ///
    /// # Errors
    /// When the name is not a tag of the built-in registry, or the registry cannot be reached or refuses.
    pub async fn push_package(&self, name: &str, package: &Package) -> Result<Pushed, ImageError> {
        self.push_blobs(name, package).await?;
        self.push_tag(name, package).await
    }

    /// Pushes an image by digest to the repository of `name`, without moving the tag. It is not pruned for an hour, or
    /// until [`ImageClient::push_tag`], so a workload can be created for it meanwhile.
    ///
    /// # Errors
    /// As [`ImageClient::push_package`].
    pub async fn push_untagged(&self, name: &str, package: &Package) -> Result<(), ImageError> {
        self.push_blobs(name, package).await?;
        let (reference, version) = (built_in(name)?, Version::Digest(package.digest()));
        self.put_manifest(&reference, &version, package).await
    }

    /// Points the tag `name` to an image whose blobs were pushed before.
    ///
    /// # Errors
    /// As [`ImageClient::push_package`].
    pub async fn push_tag(&self, name: &str, package: &Package) -> Result<Pushed, ImageError> {
        let reference = self.tagged(name)?;
        self.put_manifest(&reference, &reference.version, package)
            .await?;
        Ok(Pushed {
            reference: reference.to_string(),
            digest: package.digest(),
            size: package.size(),
        })
    }

    fn tagged(&self, name: &str) -> Result<Reference, ImageError> {
        let reference = built_in(name)?;
        if let Version::Digest(_) = reference.version {
            let about = self.call("push", &reference).about;
            return Err(about.damaged("an image is pushed to a tag, not to a digest"));
        }
        Ok(reference)
    }

    async fn push_blobs(&self, name: &str, package: &Package) -> Result<(), ImageError> {
        let reference = self.tagged(name)?;
        let (call, name) = (self.call("push", &reference), &reference.name);
        let blobs = package.blobs().into_iter();
        let uploads: Vec<_> = blobs.map(|blob| call.put_blob(name, blob)).collect();
        let uploads = futures::stream::iter(uploads).buffer_unordered(CONCURRENT_UPLOADS);
        uploads.try_collect().await
    }

    async fn put_manifest(
        &self,
        reference: &Reference,
        version: &Version,
        package: &Package,
    ) -> Result<(), ImageError> {
        let path = format!("/v2/{}/manifests/{}", reference.name, encode(version));
        let put = Request::put(path).header(CONTENT_TYPE, MANIFEST);
        let call = self.call("push", reference);
        call.send(put, package.manifest(), &[StatusCode::CREATED])
            .await?;
        Ok(())
    }
}
