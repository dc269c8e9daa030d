//! Prepares the static site of an image.

use super::unpacked::Unpacked;
use euston_images::internal::SITE_DIRECTORY;
use euston_runtime::disk::on_disk_for;
use euston_runtime::{Site, SiteIndex};
use euston_shares::Tenant;
use std::sync::Arc;

impl Unpacked {
    /// `None` for an image without one. Its files are read once.
    pub(crate) async fn site(self: &Arc<Self>, tenant: Tenant) -> Result<Option<Site>, String> {
        let (Some(settings), Some(root)) = (&self.bundle.roles().site, self.bundle.root()) else {
            return Ok(None);
        };
        let read = || async {
            let fallback = settings.fallback.clone();
            let read = move || SiteIndex::read(root.join(SITE_DIRECTORY), fallback.as_deref());
            on_disk_for(&tenant, read).await?.map(Arc::new)
        };
        let index = self.site.get_or_try_init(read).await;
        let index = index.map_err(|error| format!("its static site cannot be read: {error}"))?;
        let has_handler = !self.bundle.is_only_site();
        let site = Site::new(index.clone(), tenant, has_handler, self.clone());
        Ok(Some(site))
    }
}
