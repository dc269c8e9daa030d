//! Public and private keys.

mod algorithm;
mod curve25519;
pub mod rsa;
mod weierstrass;

use alloc::format;

use ::rsa::rand_core::Rng;
use pkcs8::der::Decode;
use pkcs8::pkcs5::pbes2::Parameters;
use pkcs8::{
    AssociatedOid, EncryptedPrivateKeyInfoRef, PrivateKeyInfoRef, SubjectPublicKeyInfoRef,
};

use crate::api::{Key, KeyFormat, KeyKind};
use crate::common::{Bytes, Result, generator};
use crate::derivation::check_scrypt;
use algorithm::Algorithm;

/// OpenSSL's default.
const PKCS8_ROUNDS: u32 = 2048;

pub fn algorithm(kind: KeyKind) -> &'static dyn Algorithm {
    match kind {
        KeyKind::Rsa => &rsa::Rsa,
        KeyKind::P256 => &p256::NistP256,
        KeyKind::P384 => &p384::NistP384,
        KeyKind::P521 => &p521::NistP521,
        KeyKind::Secp256k1 => &k256::Secp256k1,
        KeyKind::Ed25519 => &curve25519::Curve::Edwards,
        KeyKind::X25519 => &curve25519::Curve::Montgomery,
    }
}

pub fn decode(format: KeyFormat, der: &[u8]) -> Result<Key> {
    let curve_or_algorithm =
        |id: pkcs8::AlgorithmIdentifierRef| id.parameters_oid().unwrap_or(id.oid);
    let oid = match format {
        KeyFormat::Spki => curve_or_algorithm(SubjectPublicKeyInfoRef::from_der(der)?.algorithm),
        KeyFormat::Pkcs8 => curve_or_algorithm(PrivateKeyInfoRef::from_der(der)?.algorithm),
        KeyFormat::Pkcs1Public | KeyFormat::Pkcs1Private => ::rsa::pkcs1::ALGORITHM_OID,
        KeyFormat::Sec1 => sec1::EcPrivateKey::from_der(der)?
            .parameters
            .and_then(|curve| curve.named_curve())
            .ok_or("the key names no curve")?,
    };
    let kinds = [
        (::rsa::pkcs1::ALGORITHM_OID, KeyKind::Rsa),
        (p256::NistP256::OID, KeyKind::P256),
        (p384::NistP384::OID, KeyKind::P384),
        (p521::NistP521::OID, KeyKind::P521),
        (k256::Secp256k1::OID, KeyKind::Secp256k1),
        (curve25519::Curve::Edwards.oid(), KeyKind::Ed25519),
        (curve25519::Curve::Montgomery.oid(), KeyKind::X25519),
    ];
    match kinds.iter().find(|(known, _)| *known == oid) {
        Some((_, kind)) => algorithm(*kind).decode(format, der),
        None => Err(format!("the key's algorithm or curve, {oid}, is not supported").into()),
    }
}

pub fn encrypt_pkcs8(der: &[u8], passphrase: &[u8], is_aes256: bool, seed: &[u8]) -> Result<Bytes> {
    let (mut random, mut salt, mut iv) = (generator(seed)?, [0; 16], [0; 16]);
    random.fill_bytes(&mut salt);
    random.fill_bytes(&mut iv);
    let parameters = match is_aes256 {
        true => Parameters::generate_pbkdf2_sha256_aes256cbc(PKCS8_ROUNDS, &salt, iv),
        false => Parameters::generate_pbkdf2_sha256_aes128cbc(PKCS8_ROUNDS, &salt, iv),
    }?;
    Ok(PrivateKeyInfoRef::from_der(der)?
        .encrypt_with_params(parameters, passphrase)?
        .as_bytes()
        .to_vec())
}

pub fn decrypt_pkcs8(der: &[u8], passphrase: &[u8]) -> Result<Bytes> {
    let info = EncryptedPrivateKeyInfoRef::from_der(der)?;
    if let Some(scrypt) = info
        .encryption_algorithm
        .pbes2()
        .and_then(|scheme| scheme.kdf.scrypt())
    {
        check_scrypt(
            scrypt.cost_parameter,
            scrypt.block_size.into(),
            scrypt.parallelization.into(),
        )?;
    }
    Ok(info.decrypt(passphrase)?.as_bytes().to_vec())
}
