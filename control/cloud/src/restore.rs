//! What the controller cannot know after the store was restored to an earlier state. Pure.
//!
//! Machines and volumes may be newer than the restored records, so the absence of a record proves nothing.

use jiff::SignedDuration;

use crate::pool::{NodePool, Phase};

/// Every restore, and every recovery from quorum loss, advances the store's revision by this much. A cluster that gets
/// there by its own writes is only treated with more caution.
const REVISION_JUMP: u64 = 1_000_000_000;
/// The time for nodes to report volumes that the store lacks, before any node is deleted as empty.
pub(crate) const REPORT_PERIOD: SignedDuration = SignedDuration::from_secs(30);

/// Whether a cluster at `revision` has ever been restored.
pub(crate) fn has_happened(revision: u64) -> bool {
    revision >= REVISION_JUMP
}

/// If the pool was last written before a restore, drops the machines whose phase may be out of date. They are adopted again
/// once they have a Node.
pub(crate) fn forget_transitions(pool: &mut NodePool, revision: u64) {
    let written = pool.metadata.resource_version.as_deref();
    let written: Option<u64> = written.and_then(|text| text.parse().ok());
    if written.is_some_and(|written| has_happened(revision.saturating_sub(written))) {
        let machines = &mut pool.status.machines;
        machines.retain(|machine| matches!(machine.phase, Phase::Running | Phase::Deleting));
    }
}
