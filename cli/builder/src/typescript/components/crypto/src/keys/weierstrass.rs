//! ECDSA and ECDH on the NIST curves and secp256k1.

use alloc::vec;

use chacha20::ChaCha20Rng;
use p256::elliptic_curve::{Generate, sec1::ToSec1Point};
use pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey};
use rsa::signature::hazmat::{PrehashVerifier, RandomizedPrehashSigner};

use super::algorithm::{Algorithm, UNSUPPORTED};
use crate::api::{Key, KeyFormat, KeyKind, Scheme};
use crate::common::{Bytes, Result, part};

macro_rules! curve {
    ($library:ident, $curve:ident, $kind:ident) => {
        const _: () = {
            use $library::ecdsa::{Signature, SigningKey, VerifyingKey};
            use $library::{PublicKey, SecretKey};

            fn public(key: &Key) -> Result<PublicKey> {
                // The library also reads compact points, which SEC 1 does not define.
                let point =
                    Some(part(&key.public, 0)?).filter(|point| matches!(point, [2..=4, ..]));
                Ok(point
                    .and_then(|point| PublicKey::from_sec1_bytes(point).ok())
                    .ok_or("the point is not on the curve")?)
            }

            fn private(key: &Key) -> Result<SecretKey> {
                Ok(SecretKey::from_slice(part(&key.private, 0)?)
                    .or(Err("the private key is not valid for the curve"))?)
            }

            fn from_public(key: &PublicKey) -> Key {
                Key {
                    kind: KeyKind::$kind,
                    public: vec![key.to_sec1_point(false).as_bytes().to_vec()],
                    private: vec![],
                }
            }

            fn from_private(key: &SecretKey) -> Key {
                Key {
                    private: vec![key.to_bytes().to_vec()],
                    ..from_public(&key.public_key())
                }
            }

            impl Algorithm for $library::$curve {
                fn generate(&self, _: u32, _: u32, random: &mut ChaCha20Rng) -> Result<Key> {
                    Ok(from_private(&SecretKey::generate_from_rng(random)))
                }

                fn complete(&self, key: &Key) -> Result<Key> {
                    if key.private.is_empty() {
                        return Ok(from_public(&public(key)?));
                    }
                    let complete = from_private(&private(key)?);
                    match key.public.is_empty() || key.public == complete.public {
                        true => Ok(complete),
                        false => Err("the public key does not belong to the private key".into()),
                    }
                }

                fn decode(&self, format: KeyFormat, der: &[u8]) -> Result<Key> {
                    match format {
                        KeyFormat::Spki => Ok(from_public(&PublicKey::from_public_key_der(der)?)),
                        KeyFormat::Pkcs8 => Ok(from_private(&SecretKey::from_pkcs8_der(der)?)),
                        KeyFormat::Sec1 => Ok(from_private(&SecretKey::from_sec1_der(der)?)),
                        _ => Err(UNSUPPORTED.into()),
                    }
                }

                fn encode(&self, format: KeyFormat, key: &Key) -> Result<Bytes> {
                    match format {
                        KeyFormat::Spki => Ok(public(key)?.to_public_key_der()?.into_vec()),
                        KeyFormat::Pkcs8 => Ok(private(key)?.to_pkcs8_der()?.as_bytes().to_vec()),
                        KeyFormat::Sec1 => Ok(private(key)?.to_sec1_der()?.to_vec()),
                        _ => Err(UNSUPPORTED.into()),
                    }
                }

                fn sign(
                    &self,
                    key: &Key,
                    scheme: Scheme,
                    digest: &[u8],
                    random: &mut ChaCha20Rng,
                ) -> Result<Bytes> {
                    let signature: Signature =
                        SigningKey::from(private(key)?).sign_prehash_with_rng(random, digest)?;
                    Ok(if scheme.is_der {
                        signature.to_der().as_bytes().to_vec()
                    } else {
                        signature.to_bytes().to_vec()
                    })
                }

                fn verify(
                    &self,
                    key: &Key,
                    scheme: Scheme,
                    digest: &[u8],
                    signature: &[u8],
                ) -> Result<bool> {
                    let key = VerifyingKey::from(public(key)?);
                    let signature = if scheme.is_der {
                        Signature::from_der(signature)
                    } else {
                        Signature::from_slice(signature)
                    };
                    // OpenSSL accepts both forms of `s`, but k256 only the lower one.
                    Ok(signature
                        .and_then(|signature| key.verify_prehash(digest, &signature.normalize_s()))
                        .is_ok())
                }

                fn agree(&self, own: &Key, peer: &Key) -> Result<Bytes> {
                    let secret = $library::ecdh::diffie_hellman(
                        private(own)?.to_nonzero_scalar(),
                        public(peer)?.as_affine(),
                    );
                    Ok(secret.raw_secret_bytes().to_vec())
                }
            }
        };
    };
}

curve!(p256, NistP256, P256);
curve!(p384, NistP384, P384);
curve!(p521, NistP521, P521);
curve!(k256, Secp256k1, Secp256k1);
