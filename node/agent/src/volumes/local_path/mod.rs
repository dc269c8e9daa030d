//! PersistentVolumes that are directories of this node.
//!
//! [`directories`] is their layout on disk. [`mount`] creates or checks one for a pod, and [`reconcile`] follows the
//! volumes in the API. [`usage`] reports how full they are.

mod directories;
mod mount;
mod reconcile;
mod usage;

pub(crate) use directories::Directories;
pub(super) use mount::prepare;
pub(crate) use reconcile::{keep, pod_index};
pub(crate) use usage::apply_size;

use crate::pod::bound::BoundPod;
use euston_api::volumes::pod_claims;
use std::fs;
use std::path::Path;

/// Whether the pod has been given the directory `dir` of the node whose data directory is `data_dir`.
pub(crate) fn is_mounted_by(pod: &BoundPod, data_dir: &Path, dir: &Path) -> bool {
    let meta = &pod.metadata;
    let [namespace, name, uid] =
        [&meta.namespace, &meta.name, &meta.uid].map(|text| text.as_deref().unwrap_or_default());
    let directories = Directories::new(data_dir);
    pod_claims(name, pod.spec()).into_iter().any(|claim| {
        let pod_dir = crate::layout::pod_dir(data_dir, namespace, name, uid);
        let link = fs::read_link(crate::layout::volume_dir(&pod_dir, &claim.volume));
        link.is_ok_and(|target| directories.relocate(target) == dir)
    })
}
