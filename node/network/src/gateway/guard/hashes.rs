//! Compares a password with the hashes of htpasswd files.

use base64::prelude::{BASE64_STANDARD, Engine};
use euston_gateway::passwords::Hash;
use md5::{Digest, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};

/// Comparing digests reveals nothing about how much of a secret is right.
pub(super) fn fingerprint(bytes: &[u8]) -> Vec<u8> {
    digest(&SHA256, bytes).as_ref().to_vec()
}

/// Whether [`verify`] takes milliseconds.
pub(super) fn is_slow(hash: &Hash) -> bool {
    matches!(hash, Hash::Md5(_) | Hash::Bcrypt(_))
}

pub(super) fn verify(hash: &Hash, password: &[u8]) -> bool {
    let same = |a: &[u8], b: &[u8]| fingerprint(a) == fingerprint(b);
    match hash {
        Hash::Plain(known) => same(known, password),
        Hash::Sha1(known) => {
            let given = BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password));
            same(known.as_bytes(), given.as_bytes())
        }
        Hash::Md5(text) => match text.split('$').collect::<Vec<_>>()[..] {
            [_, scheme, salt, known] => same(
                known.as_bytes(),
                &md5_crypt(scheme, salt.as_bytes(), password),
            ),
            _ => false,
        },
        Hash::Bcrypt(text) => bcrypt::verify(password, text).unwrap_or(false),
    }
}

/// The MD5 scheme of FreeBSD's `crypt`, which Apache uses under the name `apr1`.
fn md5_crypt(scheme: &str, salt: &[u8], password: &[u8]) -> Vec<u8> {
    const ALPHABET: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    const ORDER: [usize; 16] = [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11];
    let md5 = |parts: &[&[u8]]| <[u8; 16]>::from(Md5::digest(parts.concat()));
    let (salt, length) = (&salt[..salt.len().min(8)], password.len());
    let mixed = Vec::from_iter(
        md5(&[password, salt, password])
            .into_iter()
            .cycle()
            .take(length),
    );
    let bits = (0..usize::BITS - length.leading_zeros()).map(|bit| match length >> bit & 1 {
        1 => 0,
        _ => password[0],
    });
    let mut sum = md5(&[
        password,
        b"$",
        scheme.as_bytes(),
        b"$",
        salt,
        &mixed,
        &Vec::from_iter(bits),
    ]);
    for round in 0..1000 {
        let (first, last) = if round % 2 == 1 {
            (password, &sum[..])
        } else {
            (&sum[..], password)
        };
        let salt = if round % 3 == 0 { &[][..] } else { salt };
        let again = if round % 7 == 0 { &[][..] } else { password };
        sum = md5(&[first, salt, again, last]);
    }
    let number = u128::from_le_bytes(ORDER.map(|at| sum[at]));
    (0..22)
        .map(|digit| ALPHABET[(number >> (6 * digit)) as usize & 63])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Made with `openssl passwd` and `htpasswd`.
    #[test]
    fn the_hashes_of_stock_tools_match_only_their_password() {
        for hash in [
            Hash::Md5("$apr1$b7krwkbx$t87YrP./dyHzhnTBj/9ew1".into()),
            Hash::Md5("$1$J.Sngzje$M7K0ZLJUg30RumZcjIjOb1".into()),
            Hash::Sha1("AhMY7N7MN1drsTJqpoY6c5ttzYw=".into()),
            Hash::Bcrypt("$2y$04$UeGuflVjJh/aO9COpzwsju0EVUHEsKF5XRNP.WB.X.XwbOvhUowDm".into()),
        ] {
            assert!(verify(&hash, "a longer pässword, 27 bytes".as_bytes()));
            assert!(!verify(&hash, b"another") && !verify(&hash, b""));
        }
    }
}
