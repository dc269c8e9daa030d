//! The kubelet's `kubelet_volume_stats_*` series.

use super::text::{Sample, Text};
use parking_lot::Mutex;

/// The usage of a PersistentVolumeClaim.
#[derive(Clone)]
pub(crate) struct ClaimStats {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) capacity_bytes: u64,
    pub(crate) used_bytes: u64,
    pub(crate) available_bytes: u64,
    pub(crate) inodes_used: u64,
    pub(crate) inodes_free: u64,
}

/// The last usage of the node's claims.
#[derive(Default)]
pub(crate) struct VolumeStats(Mutex<Vec<ClaimStats>>);

impl VolumeStats {
    pub(crate) fn set(&self, claims: Vec<ClaimStats>) {
        *self.0.lock() = claims;
    }

    pub(super) fn write(&self, text: &mut Text) -> prometheus::Result<()> {
        let claims = self.0.lock();
        let mut gauge = |name, help, value: fn(&ClaimStats) -> u64| {
            let samples = claims.iter().map(|claim| {
                let labels = [
                    ("namespace", &*claim.namespace),
                    ("persistentvolumeclaim", &*claim.name),
                ];
                Sample::new(&labels, value(claim) as f64)
            });
            text.gauge(name, help, 0, samples)
        };
        gauge(
            "kubelet_volume_stats_capacity_bytes",
            "The size of the claim",
            |c| c.capacity_bytes,
        )?;
        gauge(
            "kubelet_volume_stats_used_bytes",
            "Disk space of the claim's files",
            |c| c.used_bytes,
        )?;
        gauge(
            "kubelet_volume_stats_available_bytes",
            "What remains of the claim's size, as far as the disk allows",
            |c| c.available_bytes,
        )?;
        gauge(
            "kubelet_volume_stats_inodes",
            "Files that the claim can hold",
            |c| c.inodes_used + c.inodes_free,
        )?;
        gauge(
            "kubelet_volume_stats_inodes_used",
            "Files that the claim holds",
            |c| c.inodes_used,
        )?;
        gauge(
            "kubelet_volume_stats_inodes_free",
            "Files that can be added to the claim",
            |c| c.inodes_free,
        )
    }
}
