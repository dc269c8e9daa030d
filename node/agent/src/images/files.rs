//! Image volumes (KEP-4639). An image's files are stored once, however many pods use them.

use super::pull::{download, image_id};
use super::secrets::PullSecrets;
use super::store::files_of;
use super::{ImageFailure, Images, PodEvents};
use crate::pod::desired::PullPolicy;
use crate::pod::state::HoldReason;
use crate::volumes::tree;
use euston_images::Reference;
use euston_runtime::disk::on_disk;
use euston_shares::Tenant;
use std::path::PathBuf;
use std::time::Instant;

impl Images {
    /// The directory with an image's files. It must not be written to.
    pub(crate) async fn files(
        &self,
        name: &str,
        policy: PullPolicy,
        secrets: &PullSecrets,
        pod: PodEvents<'_>,
    ) -> Result<PathBuf, ImageFailure> {
        let reference = name.parse::<Reference>().map_err(|error| ImageFailure {
            why: HoldReason::InvalidImageName,
            message: format!("cannot use the image name: {error}"),
        })?;
        let (shared, key) = (&self.shared, files_of(name));
        let keys = secrets.keyring.find(&reference);
        let keys: Vec<String> = keys.iter().map(|key| shared.store.hash(key)).collect();
        // Concurrent callers wait here and reuse the first one's result.
        let _turn = shared.slot(&key).lock_owned().await;
        let open = secrets.unreadable || shared.store.opens(&key, &keys);
        let here = shared.store.find(&key).filter(|_| open);
        if let Some((_, content)) = here
            && policy != PullPolicy::Always
        {
            shared.store.touch(&key);
            return Ok(shared.store.path(&content));
        }
        if policy == PullPolicy::Never {
            return Err(ImageFailure {
                why: HoldReason::ImageNeverPull,
                message: format!(
                    "the files of the image {name:?} are not on this node for this pod, and its pull policy is Never"
                ),
            });
        }
        pod.record("Pulling", format!("Pulling image {name:?}"));
        let began = Instant::now();
        let pulled = Box::pin(shared.pull_files(name, &reference, secrets, &pod.tenant())).await;
        let (content, bytes) = pulled.map_err(|mut failed| {
            failed.message.push_str(&secrets.note());
            failed
        })?;
        let took = began.elapsed().as_millis();
        let message =
            format!("Successfully pulled image {name:?} in {took} ms. Image size: {bytes} bytes.");
        pod.record("Pulled", message);
        Ok(shared.store.path(&content))
    }
}

impl super::Shared {
    /// Returns the content that the name points to now, and its bytes.
    async fn pull_files(
        &self,
        name: &str,
        reference: &Reference,
        secrets: &PullSecrets,
        tenant: &Tenant,
    ) -> Result<(String, u64), ImageFailure> {
        let failed = |error: &dyn std::fmt::Display| ImageFailure::pull(name, error);
        let current = self
            .recheck(&files_of(name), reference, &secrets.keyring, tenant)
            .await;
        if let Some((_, content)) = current.map_err(|e| failed(&e))?
            && let Some(bytes) = self.store.bytes(&content)
        {
            return Ok((content, bytes));
        }
        let _turn = self.turns.take(tenant, reference.host.as_deref()).await;
        let find = self
            .registries
            .find_files("pull image", reference, &secrets.keyring);
        let (found, credential) = find.await.map_err(|e| failed(&e))?;
        let access = self.access(credential.as_ref());
        let id = image_id(reference, found.digest());
        let content = files_of(&found.digest().hex());
        // Pulls of the same digest under other names wait here. No image name begins with `@`.
        let _only = self.slot(&format!("@{content}")).lock_owned().await;
        let bytes = match self.store.bytes(&content) {
            Some(bytes) => bytes,
            None => {
                let place = self.store.begin_files().map_err(|e| failed(&e))?;
                let root = download(name, found.unpack(place.path())).await?;
                let measured =
                    on_disk(move || tree::size(&root).map(|size| (root, size.bytes))).await;
                let (root, bytes) = measured.map_err(|e| failed(&e))?.map_err(|e| failed(&e))?;
                self.store
                    .keep_directory(root, &content, bytes)
                    .await
                    .map_err(|e| failed(&e))?;
                bytes
            }
        };
        self.note(&files_of(name), &id, &content, access).await;
        Ok((content, bytes))
    }
}
