//! What all operations share: the error, output buffers and the random generator.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use chacha20::ChaCha20Rng;
use rsa::rand_core::SeedableRng;

pub type Bytes = Vec<u8>;
pub type Result<T> = core::result::Result<T, Error>;

/// The message of a JavaScript error.
pub struct Error(String);

impl<E: core::fmt::Display> From<E> for Error {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.0
    }
}

pub fn zeros(length: u32) -> Result<Bytes> {
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(length as usize)?;
    bytes.resize(length as usize, 0);
    Ok(bytes)
}

pub fn generator(seed: &[u8]) -> Result<ChaCha20Rng> {
    Ok(ChaCha20Rng::from_seed(seed.try_into()?))
}

pub fn part(parts: &[Bytes], index: usize) -> Result<&[u8]> {
    Ok(parts.get(index).ok_or("the key is incomplete")?)
}
