//! Ed25519 and X25519, in the formats of RFC 8410.

use alloc::vec;

use chacha20::ChaCha20Rng;
use ed25519_dalek::{Signature, Signer, SigningKey, Verifier, VerifyingKey};
use pkcs8::der::asn1::{BitStringRef, OctetStringRef};
use pkcs8::der::{Decode, Encode};
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier, PrivateKeyInfoRef, SubjectPublicKeyInfoRef};
use rsa::rand_core::Rng;
use x25519_dalek::{PublicKey, StaticSecret};

use super::algorithm::{Algorithm, UNSUPPORTED};
use crate::api::{Key, KeyFormat, KeyKind, Scheme};
use crate::common::{Bytes, Result, part};

pub enum Curve {
    Edwards,
    Montgomery,
}

fn sized(bytes: &[u8]) -> Result<[u8; 32]> {
    Ok(bytes.try_into().or(Err("the key must have 32 bytes"))?)
}

fn only(parts: &[Bytes]) -> Result<[u8; 32]> {
    sized(part(parts, 0)?)
}

impl Curve {
    pub fn oid(&self) -> ObjectIdentifier {
        match self {
            Self::Edwards => const { ObjectIdentifier::new_unwrap("1.3.101.112") },
            Self::Montgomery => const { ObjectIdentifier::new_unwrap("1.3.101.110") },
        }
    }

    fn public_key(&self, point: [u8; 32]) -> Key {
        let kind = match self {
            Self::Edwards => KeyKind::Ed25519,
            Self::Montgomery => KeyKind::X25519,
        };
        Key {
            kind,
            public: vec![point.into()],
            private: vec![],
        }
    }

    fn private_key(&self, secret: [u8; 32]) -> Key {
        let point = match self {
            Self::Edwards => SigningKey::from(secret).verifying_key().to_bytes(),
            Self::Montgomery => PublicKey::from(&StaticSecret::from(secret)).to_bytes(),
        };
        Key {
            private: vec![secret.into()],
            ..self.public_key(point)
        }
    }
}

impl Algorithm for Curve {
    fn generate(&self, _: u32, _: u32, random: &mut ChaCha20Rng) -> Result<Key> {
        let mut secret = [0; 32];
        random.fill_bytes(&mut secret);
        Ok(self.private_key(secret))
    }

    fn complete(&self, key: &Key) -> Result<Key> {
        Ok(match key.private.is_empty() {
            true => self.public_key(only(&key.public)?),
            false => self.private_key(only(&key.private)?),
        })
    }

    fn decode(&self, format: KeyFormat, der: &[u8]) -> Result<Key> {
        if format == KeyFormat::Spki {
            let info = SubjectPublicKeyInfoRef::from_der(der)?;
            info.algorithm.assert_algorithm_oid(self.oid())?;
            return Ok(self.public_key(sized(
                info.subject_public_key.as_bytes().unwrap_or_default(),
            )?));
        }
        let info = PrivateKeyInfoRef::from_der(der)?;
        info.algorithm.assert_algorithm_oid(self.oid())?;
        let secret = <&OctetStringRef>::from_der(info.private_key.as_bytes())?;
        Ok(self.private_key(sized(secret.as_bytes())?))
    }

    fn encode(&self, format: KeyFormat, key: &Key) -> Result<Bytes> {
        let algorithm = AlgorithmIdentifierRef {
            oid: self.oid(),
            parameters: None,
        };
        match format {
            KeyFormat::Spki => {
                let subject_public_key = BitStringRef::from_bytes(part(&key.public, 0)?)?;
                Ok(SubjectPublicKeyInfoRef {
                    algorithm,
                    subject_public_key,
                }
                .to_der()?)
            }
            KeyFormat::Pkcs8 => {
                let secret = OctetStringRef::new(part(&key.private, 0)?)?.to_der()?;
                Ok(PrivateKeyInfoRef::new(algorithm, OctetStringRef::new(&secret)?).to_der()?)
            }
            _ => Err(UNSUPPORTED.into()),
        }
    }

    fn sign(&self, key: &Key, _: Scheme, message: &[u8], _: &mut ChaCha20Rng) -> Result<Bytes> {
        let Self::Edwards = self else {
            return Err(UNSUPPORTED.into());
        };
        Ok(SigningKey::from(only(&key.private)?)
            .sign(message)
            .to_bytes()
            .into())
    }

    fn verify(&self, key: &Key, _: Scheme, message: &[u8], signature: &[u8]) -> Result<bool> {
        let Self::Edwards = self else {
            return Err(UNSUPPORTED.into());
        };
        let key = VerifyingKey::from_bytes(&only(&key.public)?);
        Ok(key
            .and_then(|key| key.verify(message, &Signature::from_slice(signature)?))
            .is_ok())
    }

    fn agree(&self, own: &Key, peer: &Key) -> Result<Bytes> {
        let Self::Montgomery = self else {
            return Err(UNSUPPORTED.into());
        };
        let secret =
            StaticSecret::from(only(&own.private)?).diffie_hellman(&only(&peer.public)?.into());
        match secret.was_contributory() {
            true => Ok(secret.to_bytes().into()),
            false => Err("the peer's key has a low order".into()),
        }
    }
}
