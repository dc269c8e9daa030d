//! Filters nodes by the node affinity of volumes and by whether unbound claims can get a volume
//! there. See [`crate::volumes`].

use crate::framework::{Events, Filter, Reason};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

pub(super) struct VolumeBinding;

impl Filter for VolumeBinding {
    fn name(&self) -> &'static str {
        "VolumeBinding"
    }

    fn applies(&self, pod: &PodInfo) -> bool {
        !pod.volumes.is_empty()
    }

    fn nowhere(&self, pod: &PodInfo) -> Option<Reason> {
        pod.volumes.nowhere.clone()
    }

    fn filter(&self, pod: &PodInfo, node: &NodeInfo, reasons: &mut Vec<Reason>) {
        reasons.extend(pod.volumes.choose(&node.facts).err());
    }

    fn cured_by(&self) -> Events {
        Events::NODE_ADDED
            .and(Events::NODE_LABELS)
            .and(Events::VOLUMES)
            .and(Events::POD_GONE)
    }
}
