//! A fuzz target for etcd databases.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is what is looked for")]

use std::io::Cursor;

use fuzz_support::Choices;

use super::*;

const PAGE_BYTES: usize = 512;

pub(super) fn written_as(state: &State) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(state, &mut bytes).unwrap();
    bytes
}

pub(super) fn read_all(bytes: &[u8]) -> Result<State, Unreadable> {
    read(Cursor::new(bytes), bytes.len() as u64)
}

/// Reads the bytes as a database, as its pages, and as the entries of its buckets. Anything that is
/// read must survive a round trip.
///
/// # Panics
/// If it does not.
pub(crate) fn database(data: &[u8]) {
    check(data);
    check(&of_pages(data));
    check(&of_entries(data));
}

fn check(bytes: &[u8]) {
    let Ok(state) = read_all(bytes) else {
        return;
    };
    let bytes = written_as(&state);
    let again = read_all(&bytes).unwrap_or_else(|_| panic!("what was written cannot be read"));
    assert_eq!(written_as(&again), bytes);
    assert_eq!(again.hash(0).unwrap(), state.hash(0).unwrap());
    assert_eq!(again.compacted(), state.compacted());
    assert!(again.leases().eq(state.leases()));
}

/// A database whose pages from the third on are these, the third one at its root.
fn of_pages(pages: &[u8]) -> Vec<u8> {
    let content = pages.len().next_multiple_of(PAGE_BYTES);
    let meta = page::Meta {
        page_bytes: PAGE_BYTES as u32,
        root: 2,
        free: 0,
        pages: (2 + content / PAGE_BYTES) as u64,
        transaction: 0,
    };
    let mut first = vec![0; page::HEADER_BYTES];
    first.extend_from_slice(&meta.encode());
    first.resize(PAGE_BYTES, 0);
    let mut bytes = [&first[..], &first, pages].concat();
    bytes.resize(2 * PAGE_BYTES + content, 0);
    bytes
}

fn of_entries(data: &[u8]) -> Vec<u8> {
    let mut choices = Choices::new(data);
    let mut buckets: [Vec<Entry>; 3] = Default::default();
    while !choices.is_empty() {
        let bucket = choices.below(buckets.len());
        let entry: Entry = (choices.bytes().to_vec(), choices.bytes().to_vec());
        buckets[bucket].push(entry);
    }
    let [keys, leases, meta] = &buckets;
    let mut bytes = Vec::new();
    let buckets = [
        listed(KEYS, keys),
        listed(LEASES, leases),
        listed(META, meta),
    ];
    write::write(&buckets, &mut bytes).unwrap();
    bytes
}

/// What a fuzzer begins with: the entries of a small state, and a page.
#[cfg(test)]
pub(in crate::node) fn seeds() -> [Vec<u8>; 2] {
    let state = tests::small();
    let entry = |bucket: u8, (key, value): &Entry| {
        [vec![bucket], Choices::written(key), Choices::written(value)].concat()
    };
    let lease = (
        vec![0; 8],
        Lease {
            id: 5,
            ttl_seconds: 9,
        }
        .encode_to_vec(),
    );
    let compacted = (
        COMPACTED.into(),
        HistoryPosition::encode(HistoryPosition {
            revision: 1,
            step: 0,
        }),
    );
    let entries: Vec<u8> = since(&state).flat_map(|of| entry(0, &of)).collect();
    let mut root = written_as(&state)[3 * 4096..][..2 * PAGE_BYTES].to_vec();
    // Page 2, of two of these pages.
    (root[0], root[12]) = (2, 1);
    [
        [entries, entry(1, &lease), entry(2, &compacted)].concat(),
        root,
    ]
}
