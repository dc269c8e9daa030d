//! Writes a bbolt database sequentially.
//!
//! ```text
//! meta | meta | free pages: none | buckets | of each bucket: leaves, then the branches above them, the highest last
//! ```
//! Empty buckets have no page of their own.
//!
//! The first pages point to the last ones, so the buckets are read twice, first to compute their
//! size. That needs only one key per page in memory.

use std::io::{self, Write};
use std::iter;

use super::page::{
    BRANCH, BUCKET, BUCKET_BYTES, ELEMENT_BYTES, FREE, HEADER_BYTES, LEAF, META, Meta,
};

/// The page size of most machines.
const PAGE_BYTES: usize = 4096;

const FREE_PAGE: u64 = 2;
const ROOT_PAGE: u64 = 3;
const FIRST_PAGE: u64 = 4;

/// A key with its value.
pub(super) type Entry = (Vec<u8>, Vec<u8>);
pub(super) type Entries<'a> = Box<dyn Iterator<Item = Entry> + 'a>;

pub(super) struct Bucket<'a> {
    pub(super) name: &'static str,
    /// What is in it, in order of the keys.
    pub(super) entries: Box<dyn Fn() -> Entries<'a> + 'a>,
}

/// Where the pages of a bucket are.
struct Tree {
    first: u64,
    /// All but the leaves.
    branches: Vec<u8>,
    root: u64,
    /// The first page behind them.
    end: u64,
}

/// Writes a database with these buckets, which are in order of their names.
pub(super) fn write(buckets: &[Bucket<'_>], out: &mut impl Write) -> io::Result<()> {
    let mut trees = Vec::new();
    let mut end = FIRST_PAGE;
    for bucket in buckets {
        let tree = plan((bucket.entries)(), end);
        end = tree.as_ref().map_or(end, |tree| tree.end);
        trees.push(tree);
    }
    for id in [0, 1] {
        let meta = Meta {
            page_bytes: PAGE_BYTES as u32,
            root: ROOT_PAGE,
            free: FREE_PAGE,
            pages: end,
            // The next one is written to the other page.
            transaction: id,
        };
        let mut page = header(id, META, 0, PAGE_BYTES);
        page.extend_from_slice(&meta.encode());
        out.write_all(&filled(page))?;
    }
    out.write_all(&filled(header(FREE_PAGE, FREE, 0, PAGE_BYTES)))?;
    let root = |tree: &Option<Tree>| match tree {
        Some(tree) => [tree.root, 0].map(u64::to_le_bytes).concat(),
        None => [vec![0; BUCKET_BYTES], header(0, LEAF, 0, PAGE_BYTES)].concat(),
    };
    let trees = buckets.iter().zip(&trees);
    let roots: Vec<Entry> = trees
        .clone()
        .map(|(bucket, tree)| (bucket.name.into(), root(tree)))
        .collect();
    out.write_all(&leaf(ROOT_PAGE, BUCKET, &roots))?;
    for (bucket, tree) in trees {
        let Some(tree) = tree else { continue };
        let mut id = tree.first;
        for entries in pack((bucket.entries)(), entry_bytes) {
            let page = leaf(id, 0, &entries);
            id += pages(page.len());
            out.write_all(&page)?;
        }
        out.write_all(&tree.branches)?;
    }
    Ok(())
}

/// Gives the entries of a bucket pages from `first` on; `None` if there are no entries.
fn plan(entries: Entries<'_>, first: u64) -> Option<Tree> {
    let mut end = first;
    // The first key of each page, and the page.
    let mut level: Vec<(Vec<u8>, u64)> = Vec::new();
    for entries in pack(entries, entry_bytes) {
        let id = end;
        end += pages(HEADER_BYTES + entries.iter().map(entry_bytes).sum::<usize>());
        level.extend(entries.into_iter().next().map(|(key, _)| (key, id)));
    }
    let mut branches = Vec::new();
    while level.len() > 1 {
        let mut above = Vec::new();
        for below in pack(level.into_iter(), |(key, _)| ELEMENT_BYTES + key.len()) {
            let page = branch(end, &below);
            above.extend(below.into_iter().next().map(|(key, _)| (key, end)));
            end += pages(page.len());
            branches.extend_from_slice(&page);
        }
        level = above;
    }
    let (_, root) = level.pop()?;
    Some(Tree {
        first,
        branches,
        root,
        end,
    })
}

fn entry_bytes((key, value): &Entry) -> usize {
    ELEMENT_BYTES + key.len() + value.len()
}

/// Packs items into pages in order: as many as fit into each, and at least one.
fn pack<T>(
    items: impl Iterator<Item = T>,
    bytes: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.peekable();
    iter::from_fn(move || {
        let first = items.next()?;
        let mut used = HEADER_BYTES + bytes(&first);
        let mut page = vec![first];
        while let Some(item) = items.next_if(|item| used + bytes(item) <= PAGE_BYTES) {
            used += bytes(&item);
            page.push(item);
        }
        Some(page)
    })
}

/// How many pages so many bytes take.
fn pages(bytes: usize) -> u64 {
    bytes.div_ceil(PAGE_BYTES) as u64
}

fn leaf(id: u64, flags: u32, entries: &[Entry]) -> Vec<u8> {
    let bytes = HEADER_BYTES + entries.iter().map(entry_bytes).sum::<usize>();
    let mut page = header(id, LEAF, entries.len(), bytes);
    let mut place = entries.len() * ELEMENT_BYTES;
    for (key, value) in entries {
        for number in [flags, place as u32, key.len() as u32, value.len() as u32] {
            page.extend_from_slice(&number.to_le_bytes());
        }
        // Each offset is relative to its own element.
        place = place + key.len() + value.len() - ELEMENT_BYTES;
    }
    for (key, value) in entries {
        page.extend_from_slice(key);
        page.extend_from_slice(value);
    }
    filled(page)
}

fn branch(id: u64, below: &[(Vec<u8>, u64)]) -> Vec<u8> {
    let mut page = header(id, BRANCH, below.len(), PAGE_BYTES);
    let mut place = below.len() * ELEMENT_BYTES;
    for (key, id) in below {
        for number in [place as u32, key.len() as u32] {
            page.extend_from_slice(&number.to_le_bytes());
        }
        page.extend_from_slice(&id.to_le_bytes());
        place = place + key.len() - ELEMENT_BYTES;
    }
    for (key, _) in below {
        page.extend_from_slice(key);
    }
    filled(page)
}

fn header(id: u64, kind: u16, elements: usize, bytes: usize) -> Vec<u8> {
    let mut page = Vec::with_capacity(bytes.next_multiple_of(PAGE_BYTES));
    page.extend_from_slice(&id.to_le_bytes());
    page.extend_from_slice(&kind.to_le_bytes());
    page.extend_from_slice(&(elements as u16).to_le_bytes());
    page.extend_from_slice(&(pages(bytes) as u32 - 1).to_le_bytes());
    page
}

fn filled(mut page: Vec<u8>) -> Vec<u8> {
    page.resize(page.len().next_multiple_of(PAGE_BYTES), 0);
    page
}
