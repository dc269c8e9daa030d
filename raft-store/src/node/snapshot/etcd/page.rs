//! The page format of bbolt, etcd's storage library.
//!
//! ```text
//! page:                u64 id | u16 kind | u16 elements | u32 overflow pages | elements | keys and values
//! element of a leaf:   u32 flags | u32 offset of its key | u32 length of the key | u32 length of the value behind it
//! element of a branch: u32 offset of its key | u32 length of the key | u64 id of the page below
//! ```
//! Numbers are little endian; offsets are relative to the element. Pages 0 and 1 are meta pages,
//! and the newer valid one applies. Source: `page.go`, `bucket.go` and `db.go` of bbolt 1.3.

/// Of a page, before its elements.
pub(super) const HEADER_BYTES: usize = 16;
pub(super) const ELEMENT_BYTES: usize = 16;
/// What the value of a bucket's element begins with: the id of its first page, and a counter that etcd does not use.
pub(super) const BUCKET_BYTES: usize = 16;
pub(super) const META_BYTES: usize = 64;

pub(super) const BRANCH: u16 = 1;
pub(super) const LEAF: u16 = 2;
pub(super) const META: u16 = 4;
pub(super) const FREE: u16 = 16;
/// In the flags of an element whose value is a bucket.
pub(super) const BUCKET: u32 = 1;

/// Pages are as large as those of the memory of the machine that made the database.
pub(super) const PAGE_BYTES_MIN: u32 = 512;
pub(super) const PAGE_BYTES_MAX: u32 = 64 << 10;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// The content of the two meta pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) page_bytes: u32,
    /// The root bucket's page.
    pub(super) root: u64,
    /// The freelist's page.
    pub(super) free: u64,
    /// The number of pages.
    pub(super) pages: u64,
    /// The last committed transaction.
    pub(super) transaction: u64,
}

impl Meta {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(META_BYTES);
        for number in [MAGIC, VERSION, self.page_bytes, 0] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        for number in [self.root, 0, self.free, self.pages, self.transaction] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        bytes.extend_from_slice(&checksum(&bytes).to_le_bytes());
        bytes
    }

    /// `None` unless the bytes are an intact meta page.
    pub(super) fn decode(bytes: &[u8; META_BYTES]) -> Option<Self> {
        let (content, sum) = bytes.split_last_chunk()?;
        let intact = (u32_at(bytes, 0)?, u32_at(bytes, 4)?) == (MAGIC, VERSION)
            && checksum(content) == u64::from_le_bytes(*sum);
        let page_bytes = u32_at(bytes, 8)?;
        let sound =
            (PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&page_bytes) && page_bytes.is_power_of_two();
        (intact && sound).then_some(Self {
            page_bytes,
            root: u64_at(bytes, 16)?,
            free: u64_at(bytes, 32)?,
            pages: u64_at(bytes, 40)?,
            transaction: u64_at(bytes, 48)?,
        })
    }
}

/// FNV-1a, 64 bits.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xCBF2_9CE4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3)
    })
}

pub(super) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    let number = bytes.get(at..)?.first_chunk()?;
    Some(u16::from_le_bytes(*number))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    let number = bytes.get(at..)?.first_chunk()?;
    Some(u32::from_le_bytes(*number))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    let number = bytes.get(at..)?.first_chunk()?;
    Some(u64::from_le_bytes(*number))
}
