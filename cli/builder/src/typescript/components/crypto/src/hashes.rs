//! Digests and HMAC.

use alloc::boxed::Box;
use core::cell::RefCell;

use digest::{FixedOutput, KeyInit};
use hmac::SimpleHmac;

use crate::api::{self, GuestHasher, Hash};
use crate::common::Bytes;

/// Evaluates the body with `$D` as SHA-1 or a main variant of SHA-2, or else the other expression.
macro_rules! with_sha {
    ($hash:expr, $D:ident => $body:expr, $other:expr) => {
        match $hash {
            Hash::Sha1 => { type $D = sha1::Sha1; $body }
            Hash::Sha224 => { type $D = sha2::Sha224; $body }
            Hash::Sha256 => { type $D = sha2::Sha256; $body }
            Hash::Sha384 => { type $D = sha2::Sha384; $body }
            Hash::Sha512 => { type $D = sha2::Sha512; $body }
            _ => $other,
        }
    };
    ($hash:expr, $D:ident => $body:expr) => {
        with_sha!($hash, $D => $body, return Err("this operation supports only SHA-1, SHA-224, SHA-256, SHA-384 and SHA-512".into()))
    };
}
pub(crate) use with_sha;

trait State {
    fn absorb(&mut self, data: &[u8]);
    fn copy(&self) -> Box<dyn State>;
    fn digest(&self) -> Bytes;
}

impl<T: FixedOutput + Clone + 'static> State for T {
    fn absorb(&mut self, data: &[u8]) {
        self.update(data);
    }

    fn copy(&self) -> Box<dyn State> {
        Box::new(self.clone())
    }

    fn digest(&self) -> Bytes {
        self.clone().finalize_fixed().to_vec()
    }
}

fn start<D>(key: Option<&[u8]>) -> Box<dyn State>
where
    D: digest::Digest + digest::block_api::BlockSizeUser + FixedOutput + Clone + 'static,
{
    match key {
        Some(key) => {
            Box::new(SimpleHmac::<D>::new_from_slice(key).expect("HMAC takes a key of any length"))
        }
        None => Box::new(D::new()),
    }
}

pub struct Hasher(RefCell<Box<dyn State>>);

impl Hasher {
    pub fn new(hash: Hash, key: Option<&[u8]>) -> Self {
        Self(RefCell::new(match hash {
            Hash::Md5 => start::<md5::Md5>(key),
            Hash::Ripemd160 => start::<ripemd::Ripemd160>(key),
            Hash::Sha1 => start::<sha1::Sha1>(key),
            Hash::Sha224 => start::<sha2::Sha224>(key),
            Hash::Sha256 => start::<sha2::Sha256>(key),
            Hash::Sha384 => start::<sha2::Sha384>(key),
            Hash::Sha512 => start::<sha2::Sha512>(key),
            Hash::Sha512t224 => start::<sha2::Sha512_224>(key),
            Hash::Sha512t256 => start::<sha2::Sha512_256>(key),
            Hash::Sha3b224 => start::<sha3::Sha3_224>(key),
            Hash::Sha3b256 => start::<sha3::Sha3_256>(key),
            Hash::Sha3b384 => start::<sha3::Sha3_384>(key),
            Hash::Sha3b512 => start::<sha3::Sha3_512>(key),
            Hash::Blake2b512 => start::<blake2::Blake2b512>(key),
            Hash::Blake2s256 => start::<blake2::Blake2s256>(key),
        }))
    }
}

impl GuestHasher for Hasher {
    fn create(hash: Hash, key: Option<Bytes>) -> api::Hasher {
        api::Hasher::new(Self::new(hash, key.as_deref()))
    }

    fn update(&self, data: Bytes) {
        self.0.borrow_mut().absorb(&data);
    }

    fn copy(&self) -> api::Hasher {
        api::Hasher::new(Self(RefCell::new(self.0.borrow().copy())))
    }

    fn digest(&self) -> Bytes {
        self.0.borrow().digest()
    }
}
