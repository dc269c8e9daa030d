//! Key derivation with RustCrypto. `kdf.py` checks the ranges of the arguments.

use alloc::vec::Vec;
use core::ffi::CStr;
use core::hint::black_box;
use core::ptr::{null, null_mut};

use hmac::digest::{FixedOutput, InvalidLength, KeyInit};
use hmac::{Hmac, SimpleHmac};

use crate::python::{self, Bytes, Object, PyArg_ParseTuple, new_bytes, value_error};

type Derive = fn(&[u8], &[u8], u32, &mut [u8]) -> Result<(), InvalidLength>;

/// PBKDF2 with this digest, and its default key length.
fn by_digest(name: &[u8]) -> Option<(Derive, usize)> {
    fn with<Mac: KeyInit + FixedOutput + Clone + Sync>() -> Option<(Derive, usize)> {
        Some((pbkdf2::pbkdf2::<Mac>, Mac::output_size()))
    }
    match name {
        b"md5" => with::<Hmac<md5::Md5>>(),
        b"sha1" => with::<Hmac<sha1::Sha1>>(),
        b"sha224" => with::<Hmac<sha2::Sha224>>(),
        b"sha256" => with::<Hmac<sha2::Sha256>>(),
        b"sha384" => with::<Hmac<sha2::Sha384>>(),
        b"sha512" => with::<Hmac<sha2::Sha512>>(),
        b"sha3_224" => with::<Hmac<sha3::Sha3_224>>(),
        b"sha3_256" => with::<Hmac<sha3::Sha3_256>>(),
        b"sha3_384" => with::<Hmac<sha3::Sha3_384>>(),
        b"sha3_512" => with::<Hmac<sha3::Sha3_512>>(),
        b"blake2b" => with::<SimpleHmac<blake2::Blake2b512>>(),
        b"blake2s" => with::<SimpleHmac<blake2::Blake2s256>>(),
        _ => None,
    }
}

/// `pbkdf2(digest, password, salt, iterations, length)`. The length 0 means the digest's.
pub unsafe extern "C" fn derive_pbkdf2(_module: Object, arguments: Object) -> Object {
    let (mut name, mut password, mut salt) = (null(), Bytes::EMPTY, Bytes::EMPTY);
    let (mut iterations, mut length) = (0_u32, 0_usize);
    // SAFETY: The pointers match the format, and `arguments` keeps the strings alive.
    unsafe {
        let parsed = PyArg_ParseTuple(
            arguments,
            c"sy#y#in".as_ptr(),
            &raw mut name,
            &raw mut password.start,
            &raw mut password.length,
            &raw mut salt.start,
            &raw mut salt.length,
            &raw mut iterations,
            &raw mut length,
        );
        if parsed == 0 {
            return null_mut();
        }
        let Some((derive, default)) = by_digest(CStr::from_ptr(name).to_bytes()) else {
            return value_error(c"unsupported hash type");
        };
        new_bytes(if length == 0 { default } else { length }, |key| {
            derive(password.get(), salt.get(), iterations, key).is_ok()
        })
    }
}

/// `scrypt(password, salt, log2(n), r, p, length)`
pub unsafe extern "C" fn derive_scrypt(_module: Object, arguments: Object) -> Object {
    let (mut password, mut salt) = (Bytes::EMPTY, Bytes::EMPTY);
    let (mut log_n, mut r, mut p, mut length) = (0_u8, 0_u32, 0_u32, 0_usize);
    // SAFETY: As above.
    unsafe {
        let parsed = PyArg_ParseTuple(
            arguments,
            c"y#y#biin".as_ptr(),
            &raw mut password.start,
            &raw mut password.length,
            &raw mut salt.start,
            &raw mut salt.length,
            &raw mut log_n,
            &raw mut r,
            &raw mut p,
            &raw mut length,
        );
        if parsed == 0 {
            return null_mut();
        }
        let Ok(params) = scrypt::Params::new(log_n, r, p, scrypt::Params::RECOMMENDED_LEN) else {
            return value_error(c"invalid combination of n, r and p");
        };
        // The library traps if an allocation fails.
        let needed = (128 * r as usize).saturating_mul((1 << log_n) + p as usize + 2);
        if black_box(&mut Vec::<u8>::new())
            .try_reserve_exact(needed.saturating_add(length))
            .is_err()
        {
            return python::PyErr_NoMemory();
        }
        new_bytes(length, |key| {
            scrypt::scrypt(password.get(), salt.get(), &params, key).is_ok()
        })
    }
}
