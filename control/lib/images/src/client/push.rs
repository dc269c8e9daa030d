//! Pushes Wasm binaries and Spin applications to the cluster's registry.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::header::CONTENT_TYPE;
use http::{Request, StatusCode};

use super::{ImageClient, ImageError, Pushed, built_in};
use crate::layout::MANIFEST;
use crate::{Package, Version};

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
        let reference = built_in(name)?;
        let (call, name) = (self.call("push", &reference), &reference.name);
        let Version::Tag(tag) = &reference.version else {
            return Err(call
                .about
                .damaged("an image is pushed to a tag, not to a digest"));
        };
        let blobs = package.blobs().into_iter();
        let uploads: Vec<_> = blobs.map(|blob| call.put_blob(name, blob)).collect();
        let uploads = futures::stream::iter(uploads).buffer_unordered(CONCURRENT_UPLOADS);
        uploads.try_collect::<()>().await?;
        let put =
            Request::put(format!("/v2/{name}/manifests/{tag}")).header(CONTENT_TYPE, MANIFEST);
        call.send(put, package.manifest(), &[StatusCode::CREATED])
            .await?;
        Ok(Pushed {
            reference: reference.to_string(),
            digest: package.digest(),
            size: package.size(),
        })
    }
}
