//! The operations of a kind of key.

use chacha20::ChaCha20Rng;

use crate::api::{Key, KeyFormat, Scheme};
use crate::common::{Bytes, Result};

pub const UNSUPPORTED: &str = "operation not supported for this keytype";

pub trait Algorithm {
    fn generate(&self, bits: u32, exponent: u32, random: &mut ChaCha20Rng) -> Result<Key>;
    fn complete(&self, key: &Key) -> Result<Key>;
    fn decode(&self, format: KeyFormat, der: &[u8]) -> Result<Key>;
    fn encode(&self, format: KeyFormat, key: &Key) -> Result<Bytes>;
    fn sign(
        &self,
        key: &Key,
        scheme: Scheme,
        digest: &[u8],
        random: &mut ChaCha20Rng,
    ) -> Result<Bytes>;
    fn verify(&self, key: &Key, scheme: Scheme, digest: &[u8], signature: &[u8]) -> Result<bool>;
    fn agree(&self, own: &Key, peer: &Key) -> Result<Bytes>;
}
