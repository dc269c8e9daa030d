//! The store's record of retired clusters: one key per cluster, whose value is the cluster that replaced it.

use std::collections::BTreeMap;

use euston_join::GroupId;
use raft_store::{Consistency, KeyRange, RangeRequest, Store, Txn};

const PREFIX: &str = "/euston/retired/";

/// Records that the cluster `new` replaces the cluster `old`.
pub fn txn(old: u64, new: u64) -> Txn {
    Txn::put(
        format!("{PREFIX}{}", GroupId(old)),
        GroupId(new).to_string(),
    )
}

/// Whether the cluster of `store` replaces `old`, as far as this member knows.
pub(super) async fn is_retired(store: &Store, old: GroupId) -> Result<bool, raft_store::Error> {
    let request = RangeRequest {
        consistency: Consistency::Local,
        ..RangeRequest::new(KeyRange::prefix(PREFIX))
    };
    let id = |bytes: &[u8]| std::str::from_utf8(bytes).ok()?.parse().ok();
    let records = store.range(request).await?.kvs;
    let successors = records
        .iter()
        .filter_map(|kv| Some((id(kv.key.get(PREFIX.len()..)?)?, id(&kv.value)?)));
    let own = GroupId(store.status().cluster_id);
    Ok(leads_to(&successors.collect(), old, own))
}

/// Whether a chain of replacements leads from `old` to `own`. Records that a restore has copied end at another cluster.
fn leads_to(successors: &BTreeMap<GroupId, GroupId>, old: GroupId, own: GroupId) -> bool {
    let chain = std::iter::successors(successors.get(&old), |id| successors.get(id));
    old != own && chain.take(successors.len()).any(|id| *id == own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unbroken_chain_retires_a_cluster() {
        let check = |records: &[(u64, u64)], old, own, expect| {
            let records = records.iter().map(|&(a, b)| (GroupId(a), GroupId(b)));
            let found = leads_to(&records.collect(), GroupId(old), GroupId(own));
            assert_eq!(found, expect, "{old} by {own}");
        };
        check(&[(1, 2)], 1, 2, true);
        check(&[(1, 2), (2, 3)], 1, 3, true);
        // 3 was restored from a backup of 2.
        check(&[(1, 2)], 1, 3, false);
        check(&[(1, 2)], 2, 3, false);
        check(&[(1, 2), (2, 1)], 1, 1, false);
        check(&[(1, 2), (2, 1)], 1, 3, false);
    }
}
