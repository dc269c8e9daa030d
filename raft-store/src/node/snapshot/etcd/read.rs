//! Reads an untrusted database.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};

use super::page::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, LEAF, META_BYTES, Meta, u16_at, u32_at,
    u64_at,
};
use crate::node::snapshot::reader::Unreadable;

/// Called with the key and value of each entry.
pub(super) type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), String>;

pub(super) struct Database<R> {
    input: R,
    page_bytes: u64,
    pages: u64,
    /// Pages that may still be visited. Each belongs to one bucket, and is visited once.
    unseen: u64,
    /// Each bucket's header, by name.
    buckets: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl<R: Read + Seek> Database<R> {
    /// Opens one of so many bytes.
    pub(super) fn open(mut input: R, bytes: u64) -> Result<Self, Unreadable> {
        let first = meta_at(&mut input, 0)?
            .ok_or_else(|| "it has no valid etcd database header".to_owned())?;
        let second = meta_at(&mut input, first.page_bytes.into())?;
        let meta = second
            .filter(|second| second.transaction > first.transaction)
            .unwrap_or(first);
        let page_bytes = u64::from(meta.page_bytes);
        if meta.pages > bytes / page_bytes {
            return Err("it is truncated".to_owned().into());
        }
        let mut database = Self {
            input,
            page_bytes,
            pages: meta.pages,
            unseen: meta.pages,
            buckets: BTreeMap::new(),
        };
        let mut buckets = BTreeMap::new();
        database.walk(meta.root, &mut |name, bucket| {
            buckets.insert(name.to_vec(), bucket.to_vec());
            Ok(())
        })?;
        database.buckets = buckets;
        Ok(database)
    }

    /// Visits a bucket's entries in order. A second call visits nothing.
    pub(super) fn visit(&mut self, bucket: &str, visit: Visit<'_>) -> Result<(), Unreadable> {
        let Some(bucket) = self.buckets.remove(bucket.as_bytes()) else {
            return Ok(());
        };
        match u64_at(&bucket, 0) {
            // A small bucket stores its only page inline.
            Some(0) => Ok(leaf(bucket.get(BUCKET_BYTES..).unwrap_or_default(), visit)?),
            Some(root) => self.walk(root, visit),
            None => Err("a bucket has no root page".to_owned().into()),
        }
    }

    /// Visits the entries of the tree at `root`.
    fn walk(&mut self, root: u64, visit: Visit<'_>) -> Result<(), Unreadable> {
        let mut next = vec![root];
        while let Some(id) = next.pop() {
            let page = self.page(id)?;
            match u16_at(&page, 8) {
                Some(LEAF) => leaf(&page, visit)?,
                Some(BRANCH) => {
                    for at in elements(&page).rev() {
                        next.push(u64_at(&page, at + 8).ok_or_else(outside)?);
                    }
                }
                _ => return Err(format!("page {id} is not a branch or leaf page").into()),
            }
        }
        Ok(())
    }

    /// Reads a page with its overflow pages.
    fn page(&mut self, id: u64) -> Result<Vec<u8>, Unreadable> {
        let missing = || Unreadable::from(format!("page {id} is missing"));
        if id >= self.pages {
            return Err(missing());
        }
        self.input.seek(SeekFrom::Start(id * self.page_bytes))?;
        let mut page = vec![0; self.page_bytes as usize];
        self.input.read_exact(&mut page)?;
        let pages = 1 + u64::from(u32_at(&page, 12).ok_or_else(missing)?);
        if u64_at(&page, 0) != Some(id) || pages > self.pages - id {
            return Err(missing());
        }
        self.unseen = self
            .unseen
            .checked_sub(pages)
            .ok_or_else(|| "a page is referenced twice".to_owned())?;
        let read = page.len();
        page.resize((pages * self.page_bytes) as usize, 0);
        self.input.read_exact(&mut page[read..])?;
        Ok(page)
    }
}

/// Reads a meta page; `None` if it is invalid.
fn meta_at(input: &mut (impl Read + Seek), page: u64) -> Result<Option<Meta>, Unreadable> {
    input.seek(SeekFrom::Start(page + HEADER_BYTES as u64))?;
    let mut bytes = [0; META_BYTES];
    input.read_exact(&mut bytes)?;
    Ok(Meta::decode(&bytes))
}

/// Where the elements of a page are.
fn elements(page: &[u8]) -> impl DoubleEndedIterator<Item = usize> {
    let count = usize::from(u16_at(page, 10).unwrap_or_default());
    (0..count).map(|number| HEADER_BYTES + number * ELEMENT_BYTES)
}

/// Visits the entries of a leaf.
fn leaf(page: &[u8], visit: Visit<'_>) -> Result<(), String> {
    for at in elements(page) {
        let (key, value) = entry(page, at).ok_or_else(outside)?;
        visit(key, value)?;
    }
    Ok(())
}

fn entry(page: &[u8], at: usize) -> Option<(&[u8], &[u8])> {
    let [place, key, value] = [4, 8, 12].map(|field| u32_at(page, at + field));
    let entry = page.get(at + place? as usize..)?;
    let (key, behind) = entry.split_at_checked(key? as usize)?;
    Some((key, behind.get(..value? as usize)?))
}

fn outside() -> String {
    "a page has an out-of-bounds offset".to_owned()
}
