//! Short content hashes for object names.

/// Letters and digits that cannot form a word by accident; the alphabet of generated names.
const SAFE: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// A hash of at most ten characters. It is stable for equal `bytes` and changes with the collision
/// count.
pub(crate) fn short_hash(bytes: &[u8], collision_count: Option<i32>) -> String {
    let mut hash = Fnv32::new();
    hash.write(bytes);
    if let Some(count) = collision_count {
        hash.write(&count.to_le_bytes());
    }
    let digits = hash.0.to_string();
    digits
        .bytes()
        .map(|digit| char::from(SAFE[usize::from(digit) % SAFE.len()]))
        .collect()
}

/// FNV-1a, 32 bits: the hash that Kubernetes uses here too.
struct Fnv32(u32);

impl Fnv32 {
    fn new() -> Self {
        Self(0x811c_9dc5)
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        }
    }
}

#[test]
fn a_hash_is_short_and_no_word() {
    for text in ["", "a", "{}", "another"] {
        let hash = short_hash(text.as_bytes(), None);
        assert!(
            (1..=10).contains(&hash.len()) && hash.bytes().all(|b| SAFE.contains(&b)),
            "{hash}"
        );
        assert_ne!(hash, short_hash(text.as_bytes(), Some(0)));
    }
}
