//! Cryptography from RustCrypto and dalek. A panic would end the application, so each operation checks what its library asserts.

#![no_std]

extern crate alloc;
extern crate runtime;

mod ciphers;
mod common;
mod derivation;
mod hashes;
mod keys;

use api::{
    Aead, Argon2Options, BlockMode, Guest, GuestHasher, Hash, Key, KeyFormat, KeyKind, Scheme,
};
use common::{Bytes, generator};
use exports::euston::components::crypto as api;
use keys::algorithm;
use subtle::ConstantTimeEq;

wit_bindgen::generate!({ path: "../../adapter/components/components.wit", world: "crypto-component" });

type Reply<T = Bytes> = Result<T, alloc::string::String>;

struct Component;
export!(Component);

impl Guest for Component {
    type Hasher = hashes::Hasher;

    fn digest(hash: Hash, key: Option<Bytes>, data: Bytes) -> Bytes {
        let hasher = hashes::Hasher::new(hash, key.as_deref());
        hasher.update(data);
        hasher.digest()
    }

    fn equal(first: Bytes, second: Bytes) -> bool {
        first.ct_eq(&second).into()
    }

    fn pbkdf2(hash: Hash, password: Bytes, salt: Bytes, rounds: u32, length: u32) -> Reply {
        Ok(derivation::pbkdf2(hash, &password, &salt, rounds, length)?)
    }

    fn hkdf(hash: Hash, key: Bytes, salt: Bytes, info: Bytes, length: u32) -> Reply {
        Ok(derivation::hkdf(hash, &key, &salt, &info, length)?)
    }

    fn scrypt(password: Bytes, salt: Bytes, log_n: u8, r: u32, p: u32, length: u32) -> Reply {
        Ok(derivation::scrypt(&password, &salt, log_n, r, p, length)?)
    }

    fn bcrypt(key: Bytes, salt: Bytes, cost: u32) -> Reply {
        Ok(derivation::bcrypt(&key, &salt, cost)?)
    }

    fn argon2(password: Bytes, salt: Bytes, options: Argon2Options) -> Reply {
        Ok(derivation::argon2(&password, &salt, &options)?)
    }

    fn aes_blocks(
        mode: BlockMode,
        encrypts: bool,
        pads: bool,
        key: Bytes,
        iv: Bytes,
        data: Bytes,
    ) -> Reply {
        Ok(ciphers::aes_blocks(mode, encrypts, pads, &key, &iv, &data)?)
    }

    fn aes_ctr(key: Bytes, iv: Bytes, position: u64, data: Bytes) -> Reply {
        Ok(ciphers::aes_ctr(&key, &iv, position, data)?)
    }

    fn seal(aead: Aead, key: Bytes, nonce: Bytes, associated: Bytes, data: Bytes) -> Reply {
        Ok(ciphers::seal(aead, &key, &nonce, &associated, data)?)
    }

    fn xor(first: Bytes, second: Bytes) -> Bytes {
        first.into_iter().zip(second).map(|(a, b)| a ^ b).collect()
    }

    fn generate_key(kind: KeyKind, bits: u32, exponent: u32, seed: Bytes) -> Reply<Key> {
        Ok(algorithm(kind).generate(bits, exponent, &mut generator(&seed)?)?)
    }

    fn complete_key(key: Key) -> Reply<Key> {
        Ok(algorithm(key.kind).complete(&key)?)
    }

    fn decode_key(format: KeyFormat, der: Bytes) -> Reply<Key> {
        Ok(keys::decode(format, &der)?)
    }

    fn encode_key(format: KeyFormat, key: Key) -> Reply {
        Ok(algorithm(key.kind).encode(format, &key)?)
    }

    fn encrypt_pkcs8(der: Bytes, passphrase: Bytes, is_aes256: bool, seed: Bytes) -> Reply {
        Ok(keys::encrypt_pkcs8(&der, &passphrase, is_aes256, &seed)?)
    }

    fn decrypt_pkcs8(der: Bytes, passphrase: Bytes) -> Reply {
        Ok(keys::decrypt_pkcs8(&der, &passphrase)?)
    }

    fn sign(key: Key, scheme: Scheme, digest: Bytes, seed: Bytes) -> Reply {
        Ok(algorithm(key.kind).sign(&key, scheme, &digest, &mut generator(&seed)?)?)
    }

    fn verify(key: Key, scheme: Scheme, digest: Bytes, signature: Bytes) -> Reply<bool> {
        Ok(algorithm(key.kind).verify(&key, scheme, &digest, &signature)?)
    }

    fn agree(own: Key, peer: Key) -> Reply {
        if own.kind != peer.kind {
            return Err("the keys are on different curves".into());
        }
        Ok(algorithm(own.kind).agree(&own, &peer)?)
    }

    fn rsa_encrypt(key: Key, hash: Option<Hash>, label: Bytes, data: Bytes, seed: Bytes) -> Reply {
        Ok(keys::rsa::encrypt(&key, hash, label, &data, &seed)?)
    }

    fn rsa_decrypt(key: Key, hash: Hash, label: Bytes, data: Bytes, seed: Bytes) -> Reply {
        Ok(keys::rsa::decrypt(&key, hash, label, &data, &seed)?)
    }
}
