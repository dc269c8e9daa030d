//! Symmetric ciphers. They keep no state between calls.

use aes::cipher::block_padding::{NoPadding, Pkcs7};
use aes::cipher::consts::{U8, U12, U16, U24, U32, U64};
use aes::cipher::{
    BlockModeDecrypt, BlockModeEncrypt, KeyInit, KeyIvInit, StreamCipher, StreamCipherSeek,
};
use aes_gcm::AesGcm;
use aes_gcm::aead::AeadInOut;
use aes_kw::AesKw;
use chacha20poly1305::ChaCha20Poly1305;

use crate::api::{Aead, BlockMode};
use crate::common::{Bytes, Result};

/// Evaluates the body with `$C` as the cipher for the key's length.
macro_rules! with_aes {
    ($key:expr, $C:ident => $body:expr) => {
        match $key.len() {
            16 => {
                type $C = aes::Aes128;
                $body
            }
            24 => {
                type $C = aes::Aes192;
                $body
            }
            _ => {
                type $C = aes::Aes256;
                $body
            }
        }
    };
}

fn encrypt(mode: impl BlockModeEncrypt, pads: bool, data: &[u8]) -> Result<Bytes> {
    match pads {
        true => Ok(mode.encrypt_padded_vec::<Pkcs7>(data)),
        false if data.len().is_multiple_of(16) => Ok(mode.encrypt_padded_vec::<NoPadding>(data)),
        false => Err("wrong final block length".into()),
    }
}

fn decrypt(mode: impl BlockModeDecrypt, pads: bool, data: &[u8]) -> Result<Bytes> {
    let plain = match pads {
        true => mode.decrypt_padded_vec::<Pkcs7>(data),
        false => mode.decrypt_padded_vec::<NoPadding>(data),
    };
    Ok(plain.or(Err("bad decrypt"))?)
}

pub fn aes_blocks(
    mode: BlockMode,
    encrypts: bool,
    pads: bool,
    key: &[u8],
    iv: &[u8],
    data: &[u8],
) -> Result<Bytes> {
    let space = || alloc::vec![0; data.len() + 8];
    with_aes!(key, C => match (mode, encrypts) {
        (BlockMode::Ecb, true) => encrypt(ecb::Encryptor::<C>::new_from_slice(key)?, pads, data),
        (BlockMode::Ecb, false) => decrypt(ecb::Decryptor::<C>::new_from_slice(key)?, pads, data),
        (BlockMode::Cbc, true) => encrypt(cbc::Encryptor::<C>::new_from_slices(key, iv)?, pads, data),
        (BlockMode::Cbc, false) => decrypt(cbc::Decryptor::<C>::new_from_slices(key, iv)?, pads, data),
        (BlockMode::Wrap, true) if data.len() >= 16 => Ok(AesKw::<C>::new_from_slice(key)?.wrap_key(data, &mut space())?.to_vec()),
        (BlockMode::Wrap, false) if data.len() >= 24 => Ok(AesKw::<C>::new_from_slice(key)?.unwrap_key(data, &mut space())?.to_vec()),
        (BlockMode::Wrap, _) => Err("the wrapped key is too short".into()),
    })
}

pub fn aes_ctr(key: &[u8], iv: &[u8], position: u64, mut data: Bytes) -> Result<Bytes> {
    with_aes!(key, C => {
        let mut cipher = ctr::Ctr128BE::<C>::new_from_slices(key, iv)?;
        cipher.try_seek(position)?;
        cipher.try_apply_keystream(&mut data)?;
    });
    Ok(data)
}

fn seal_with<A: AeadInOut + KeyInit>(
    key: &[u8],
    nonce: &[u8],
    associated: &[u8],
    mut data: Bytes,
) -> Result<Bytes> {
    data.try_reserve_exact(16)?;
    A::new_from_slice(key)?.encrypt_in_place(nonce.try_into()?, associated, &mut data)?;
    Ok(data)
}

pub fn seal(aead: Aead, key: &[u8], nonce: &[u8], associated: &[u8], data: Bytes) -> Result<Bytes> {
    let seal = match aead {
        Aead::Chacha20Poly1305 => seal_with::<ChaCha20Poly1305>,
        // The library has the length in its type.
        Aead::Gcm => with_aes!(key, C => match nonce.len() {
            8 => seal_with::<AesGcm<C, U8>>,
            12 => seal_with::<AesGcm<C, U12>>,
            16 => seal_with::<AesGcm<C, U16>>,
            24 => seal_with::<AesGcm<C, U24>>,
            32 => seal_with::<AesGcm<C, U32>>,
            64 => seal_with::<AesGcm<C, U64>>,
            _ => return Err("AES-GCM supports only an IV of 8, 12, 16, 24, 32 or 64 bytes".into()),
        }),
    };
    seal(key, nonce, associated, data)
}
