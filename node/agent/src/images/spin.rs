//! Prepares the components of a Spin application.

use super::PodEvents;
use super::unpacked::{Program, Unpacked};
use euston_runtime::{ApplicationImage, ComponentImage};
use euston_sandbox::HostDir;
use std::sync::Arc;

impl Unpacked {
    /// The Spin application with all components compiled; `None` for any other image.
    pub(crate) async fn spin(
        self: &Arc<Self>,
        pod: PodEvents<'_>,
    ) -> Result<Option<Arc<ApplicationImage>>, String> {
        let Some(spin) = self.bundle.spin() else {
            return Ok(None);
        };
        let mut components = Vec::new();
        for (index, component) in spin.app().components.iter().enumerate() {
            let image = self
                .prepare(Program::Component(index), pod.tenant(), Some(pod))
                .await;
            let prepared = ComponentImage {
                id: component.id.clone(),
                image: image.map_err(|error| format!("component {:?}: {error}", component.id))?,
                files: spin
                    .files(component)
                    .map(|dir| HostDir::kept(dir, self.clone())),
            };
            components.push(prepared);
        }
        let mut shared = self.spin.lock();
        let image = shared
            .upgrade()
            .unwrap_or_else(|| Arc::new(ApplicationImage::spin(spin.app().clone(), components)));
        *shared = Arc::downgrade(&image);
        Ok(Some(image))
    }
}
