//! Databases as they are written, and damaged ones. That etcd reads them, and they it, is in `raft-store/etcd/tests`.

use std::fs;

use sha2::Digest as _;

use super::fuzz::{read_all, written_as};
use super::*;
use crate::command::Command;
use crate::kv::KeyRange;
use crate::node::snapshot::tests::full;
use crate::node::snapshot::{SnapshotFormat, read_backup};
use crate::txn::{Op, Txn};

/// A few revisions, none compacted.
pub(super) fn small() -> State {
    let mut state = State::new();
    state.apply_command(&Command::LeaseGrant {
        id: 5,
        ttl_seconds: 9,
    });
    for success in [
        vec![
            Op::put_with_lease("a", "1", 5),
            Op::put_with_lease("b", "2", 0),
        ],
        vec![Op::put_with_lease("a", "3", 0)],
    ] {
        state.apply_command(&Command::Txn(Txn {
            success,
            ..Txn::default()
        }));
    }
    state.apply_command(&Command::Txn(Txn::delete(KeyRange::key("b"))));
    assert_eq!(state.revision(), 4);
    state
}

fn comes_back(state: &State) {
    let bytes = written_as(state);
    let Ok(again) = read_all(&bytes) else {
        panic!("unreadable");
    };
    assert_eq!(written_as(&again), bytes);
    assert_eq!(again.revision(), state.revision());
    assert_eq!(again.compacted(), state.compacted());
    for revision in state.compacted().max(1)..=state.revision() {
        assert_eq!(again.hash(revision).unwrap(), state.hash(revision).unwrap());
    }
    assert!(again.leases().eq(state.leases()));
    for (id, _) in state.leases() {
        assert_eq!(again.lease_keys(id), state.lease_keys(id));
    }
}

#[test]
fn keys_history_and_leases_come_back() {
    comes_back(&State::new());
    comes_back(&small());
    comes_back(&full());
    let mut skipped = full();
    skipped.skip_revisions(1000).unwrap();
    comes_back(&skipped);
}

#[test]
fn keys_of_many_pages_and_pages_of_one_key_come_back() {
    let mut state = State::new();
    for key in 0..20_000_u32 {
        let value = vec![b'v'; if key % 1000 == 0 { 100_000 } else { 10 }];
        state.apply_command(&Command::Txn(Txn::put(format!("k{key:05}"), value)));
    }
    state.compact(10_000).unwrap();
    let bytes = written_as(&state);
    let Ok(again) = read_all(&bytes) else {
        panic!("unreadable");
    };
    assert_eq!(again.hash(0).unwrap(), state.hash(0).unwrap());
    assert_eq!(again.hash(10_000).unwrap(), state.hash(10_000).unwrap());
}

#[test]
fn a_compaction_that_etcd_had_not_finished_is_taken_for_done() {
    let state = small();
    let entries: Vec<Entry> = since(&state).collect();
    let read = |meta: &[Entry], left_out: usize| {
        let mut bytes = Vec::new();
        let lease = Lease {
            id: 5,
            ttl_seconds: 9,
        };
        let leases = [(vec![0; 8], lease.encode_to_vec())];
        let keys = &entries[left_out..];
        let buckets = [
            listed(KEYS, keys),
            listed(LEASES, &leases),
            listed(META, meta),
        ];
        write::write(&buckets, &mut bytes).unwrap();
        read_all(&bytes).map_err(|why| match why {
            Unreadable::Corrupt(what) => what,
            _ => panic!("another reason"),
        })
    };
    let begun = (
        COMPACTING.into(),
        HistoryPosition {
            revision: 3,
            step: 0,
        }
        .encode(),
    );
    // The first version of `a` has gone, what comes later has not.
    let found = read(&[begun], 1).unwrap();
    assert_eq!((found.compacted(), found.revision()), (3, 4));
    assert_eq!(found.hash(3).unwrap().hash, state.hash(3).unwrap().hash);
    // Without a compaction, nothing may be missing.
    let refused = read(&[], 2).map(drop);
    assert!(refused.is_err_and(|what| what.contains("revision 2 is missing")));
}

#[test]
fn a_saved_database_is_read_whole_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("saved");
    let mut saved = written_as(&full());
    saved.extend_from_slice(&sha2::Sha256::digest(&saved));
    let check = |content: &[u8]| {
        fs::write(&path, content).unwrap();
        read_backup(&path).map(|loaded| (loaded.state.revision(), loaded.format))
    };
    assert_eq!(check(&saved).unwrap(), (5, SnapshotFormat::Etcd));
    for len in (0..saved.len()).step_by(32) {
        assert!(check(&saved[..len]).is_err(), "{len} bytes");
    }
    for byte in (0..saved.len()).step_by(61) {
        let mut damaged = saved.clone();
        damaged[byte] ^= 1;
        assert!(check(&damaged).is_err(), "byte {byte}");
    }
}
