//! What a container gets from its image.

use super::Unpacked;
use crate::volumes::image_files::ImageFiles;
use euston_images::SearchPath;
use euston_runtime::{ApplicationImage, Confinement};
use euston_sandbox::Image;
use euston_shares::Tenant;
use std::sync::Arc;

/// An image that is pulled, compiled and admitted for one container.
pub(crate) struct PreparedImage {
    /// `NAME@sha256:...`, what `imageID` shows.
    pub(crate) id: String,
    pub(crate) application: Arc<ApplicationImage>,
    /// `None` for a single-file image.
    pub(crate) launch: Option<ImageCommand>,
    pub(crate) confinement: Arc<Confinement>,
}

impl PreparedImage {
    /// The files for the container's root directory.
    pub(crate) fn files(&self) -> Option<ImageFiles> {
        let unpacked = &self.launch.as_ref()?.programs.unpacked;
        let files = ImageFiles::new(unpacked.bundle.root()?, unpacked.clone());
        Some(files.sharing(&unpacked.bundle.roles().read_only))
    }

    /// Whether a program of the container may open files. With several programs, `exec` may run any.
    pub(crate) fn opens_files(&self) -> bool {
        let several = |launch: &ImageCommand| launch.programs.unpacked.bundle.programs().len() > 1;
        self.application.opens_files() || self.launch.as_ref().is_some_and(several)
    }
}

/// How a container starts from an unpacked image.
pub(crate) struct ImageCommand {
    /// The command line, from the image and the pod.
    pub(crate) args: Vec<String>,
    pub(crate) programs: Arc<Programs>,
}

/// The programs that `exec` can run in a container.
pub(crate) struct Programs {
    pub(crate) unpacked: Arc<Unpacked>,
    pub(crate) search: SearchPath,
    pub(crate) tenant: Tenant,
}

impl Programs {
    /// The compiled program that `command` names; `None` means the container's own.
    pub(crate) async fn find(&self, command: &str) -> Result<Option<Arc<Image>>, String> {
        let file = self.unpacked.bundle.find(command, &self.search);
        let Some(file) = file.map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        self.unpacked
            .program(file, self.tenant.clone(), None)
            .await
            .map(Some)
    }
}
