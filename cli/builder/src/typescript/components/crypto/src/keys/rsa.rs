//! RSA (RFC 8017). Private operations are blinded.

use alloc::vec;

use chacha20::ChaCha20Rng;
use pkcs8::der::Decode;
use pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey};
use rsa::pkcs1::{
    DecodeRsaPrivateKey, DecodeRsaPublicKey, EncodeRsaPrivateKey, EncodeRsaPublicKey,
    RsaPrivateKeyRef,
};
use rsa::traits::PublicKeyParts;
use rsa::{BoxedUint, Oaep, Pkcs1v15Encrypt, Pkcs1v15Sign, PrivateKey, Pss, PublicKey};

use super::algorithm::{Algorithm, UNSUPPORTED};
use crate::api::{Hash, Key, KeyFormat, KeyKind, Scheme};
use crate::common::{Bytes, Result, generator, part};
use crate::hashes::with_sha;

pub struct Rsa;

fn integer(parts: &[Bytes], index: usize) -> Result<BoxedUint> {
    let bytes = part(parts, index)?;
    match &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..] {
        digits if (1..=PublicKey::MAX_SIZE / 8).contains(&digits.len()) => {
            Ok(BoxedUint::from_be_slice_vartime(digits))
        }
        _ => Err("a number of the RSA key is out of range".into()),
    }
}

fn public(key: &Key) -> Result<PublicKey> {
    if key.kind != KeyKind::Rsa {
        return Err(UNSUPPORTED.into());
    }
    Ok(PublicKey::new(
        integer(&key.public, 0)?,
        integer(&key.public, 1)?,
    )?)
}

fn private(key: &Key) -> Result<PrivateKey> {
    let primes = vec![integer(&key.private, 1)?, integer(&key.private, 2)?];
    Ok(PrivateKey::from_components(
        integer(&key.public, 0)?,
        integer(&key.public, 1)?,
        integer(&key.private, 0)?,
        primes,
    )?)
}

fn from_public(key: &PublicKey) -> Key {
    let public =
        [key.n().as_ref(), key.e()].map(|number| number.to_be_bytes_trimmed_vartime().into());
    Key {
        kind: KeyKind::Rsa,
        public: public.into(),
        private: vec![],
    }
}

fn from_private(key: &PrivateKey) -> Result<Key> {
    let der = key.to_pkcs1_der()?;
    let parts = RsaPrivateKeyRef::from_der(der.as_bytes())?;
    let private = [
        parts.private_exponent,
        parts.prime1,
        parts.prime2,
        parts.exponent1,
        parts.exponent2,
        parts.coefficient,
    ];
    Ok(Key {
        private: private.map(|number| number.as_bytes().to_vec()).into(),
        ..from_public(key.as_public_key())
    })
}

fn pkcs1(hash: Hash) -> Result<Pkcs1v15Sign> {
    Ok(match hash {
        Hash::Md5 => Pkcs1v15Sign::new::<md5::Md5>(),
        _ => with_sha!(hash, D => Pkcs1v15Sign::new::<D>()),
    })
}

fn longest_salt(key: &PublicKey, digest: &[u8]) -> usize {
    (key.n().bit_width() as usize - 1)
        .div_ceil(8)
        .saturating_sub(digest.len() + 2)
}

impl Algorithm for Rsa {
    fn generate(&self, bits: u32, exponent: u32, random: &mut ChaCha20Rng) -> Result<Key> {
        if !(PublicKey::MIN_SIZE..=PublicKey::MAX_SIZE).contains(&(bits as usize))
            || exponent < 3
            || exponent.is_multiple_of(2)
        {
            return Err("an RSA key needs 1024 to 8192 bits, and an odd exponent from 3".into());
        }
        from_private(&PrivateKey::new_with_exp(
            random,
            bits as usize,
            u64::from(exponent).into(),
        )?)
    }

    fn complete(&self, key: &Key) -> Result<Key> {
        let public = public(key)?;
        if key.private.is_empty() {
            Ok(from_public(&public))
        } else {
            from_private(&private(key)?)
        }
    }

    fn decode(&self, format: KeyFormat, der: &[u8]) -> Result<Key> {
        match format {
            KeyFormat::Spki => Ok(from_public(&PublicKey::from_public_key_der(der)?)),
            KeyFormat::Pkcs1Public => Ok(from_public(&PublicKey::from_pkcs1_der(der)?)),
            KeyFormat::Pkcs8 => from_private(&PrivateKey::from_pkcs8_der(der)?),
            KeyFormat::Pkcs1Private => from_private(&PrivateKey::from_pkcs1_der(der)?),
            KeyFormat::Sec1 => Err(UNSUPPORTED.into()),
        }
    }

    fn encode(&self, format: KeyFormat, key: &Key) -> Result<Bytes> {
        match format {
            KeyFormat::Spki => Ok(public(key)?.to_public_key_der()?.into_vec()),
            KeyFormat::Pkcs1Public => Ok(public(key)?.to_pkcs1_der()?.into_vec()),
            KeyFormat::Pkcs8 => Ok(private(key)?.to_pkcs8_der()?.as_bytes().to_vec()),
            KeyFormat::Pkcs1Private => Ok(private(key)?.to_pkcs1_der()?.as_bytes().to_vec()),
            KeyFormat::Sec1 => Err(UNSUPPORTED.into()),
        }
    }

    fn sign(
        &self,
        key: &Key,
        scheme: Scheme,
        digest: &[u8],
        random: &mut ChaCha20Rng,
    ) -> Result<Bytes> {
        let key = private(key)?;
        if !scheme.is_pss {
            return Ok(key.sign_with_rng(random, pkcs1(scheme.hash)?, digest)?);
        }
        let longest = longest_salt(key.as_public_key(), digest);
        let length = scheme.salt_length.map_or(longest, |length| length as usize);
        if length > longest {
            return Err("data too large for key size".into());
        }
        Ok(
            with_sha!(scheme.hash, D => key.sign_with_rng(random, Pss::<D>::new_with_salt(length), digest))?,
        )
    }

    fn verify(&self, key: &Key, scheme: Scheme, digest: &[u8], signature: &[u8]) -> Result<bool> {
        let (key, salt_len) = (
            public(key)?,
            scheme.salt_length.map(|length| length as usize),
        );
        Ok(signature.len() == key.size() && match scheme.is_pss {
            true if salt_len > Some(longest_salt(&key, digest)) => false,
            true => with_sha!(scheme.hash, D => key.verify(Pss::<D> { salt_len, ..Pss::new() }, digest, signature)).is_ok(),
            false => key.verify(pkcs1(scheme.hash)?, digest, signature).is_ok(),
        })
    }

    fn agree(&self, _: &Key, _: &Key) -> Result<Bytes> {
        Err(UNSUPPORTED.into())
    }
}

pub fn encrypt(
    key: &Key,
    hash: Option<Hash>,
    label: Bytes,
    data: &[u8],
    seed: &[u8],
) -> Result<Bytes> {
    let (key, random) = (public(key)?, &mut generator(seed)?);
    Ok(match hash {
        Some(hash) => {
            with_sha!(hash, D => key.encrypt(random, Oaep::<D>::new_with_label(label), data))
        }
        None => key.encrypt(random, Pkcs1v15Encrypt, data),
    }?)
}

pub fn decrypt(key: &Key, hash: Hash, label: Bytes, data: &[u8], seed: &[u8]) -> Result<Bytes> {
    let (key, random) = (private(key)?, &mut generator(seed)?);
    Ok(with_sha!(hash, D => key.decrypt_blinded(random, Oaep::<D>::new_with_label(label), data))?)
}
