//! Key derivation and password hashes.

use argon2::{Algorithm, Argon2, AssociatedData, ParamsBuilder};
use hmac::Hmac;

use crate::api::{Argon2Options, Hash};
use crate::common::{Bytes, Result, zeros};
use crate::hashes::with_sha;

/// A larger allocation would panic in 32 bits.
const MEMORY_BYTES_MAX: u128 = (1 << 31) - 1;

fn check_memory(bytes: u128) -> Result<()> {
    match bytes <= MEMORY_BYTES_MAX {
        true => Ok(()),
        false => Err("the parameters need 2 GiB of memory or more".into()),
    }
}

pub fn check_scrypt(n: u64, r: u32, p: u32) -> Result<()> {
    check_memory(128 * u128::from(r) * (u128::from(n) + u128::from(p)))
}

pub fn pbkdf2(hash: Hash, password: &[u8], salt: &[u8], rounds: u32, length: u32) -> Result<Bytes> {
    let derive = match hash {
        Hash::Md5 => pbkdf2::pbkdf2::<Hmac<md5::Md5>>,
        _ => with_sha!(hash, D => pbkdf2::pbkdf2::<Hmac<D>>),
    };
    let mut output = zeros(length)?;
    derive(password, salt, rounds, &mut output)?;
    Ok(output)
}

pub fn hkdf(hash: Hash, key: &[u8], salt: &[u8], info: &[u8], length: u32) -> Result<Bytes> {
    let mut output = zeros(length)?;
    with_sha!(hash, D => hkdf::Hkdf::<D>::new(Some(salt), key).expand(info, &mut output))?;
    Ok(output)
}

pub fn scrypt(
    password: &[u8],
    salt: &[u8],
    log_n: u8,
    r: u32,
    p: u32,
    length: u32,
) -> Result<Bytes> {
    check_scrypt(1 << log_n.min(63), r, p)?;
    let (params, mut output) = (scrypt::Params::new(log_n, r, p)?, zeros(length)?);
    if length > 0 {
        scrypt::scrypt(password, salt, &params, &mut output)?;
    }
    Ok(output)
}

pub fn bcrypt(key: &[u8], salt: &[u8], cost: u32) -> Result<Bytes> {
    if !(4..=31).contains(&cost) || !(1..=72).contains(&key.len()) {
        return Err("bcrypt needs a cost from 4 to 31, and a key of 1 to 72 bytes".into());
    }
    Ok(bcrypt::bcrypt(cost, salt.try_into()?, key).to_vec())
}

pub fn argon2(password: &[u8], salt: &[u8], options: &Argon2Options) -> Result<Bytes> {
    check_memory(u128::from(options.memory_kib) << 10)?;
    let algorithms = [Algorithm::Argon2d, Algorithm::Argon2i, Algorithm::Argon2id];
    let algorithm = *algorithms
        .get(options.kind as usize)
        .ok_or("there is no such variant of Argon2")?;
    let params = ParamsBuilder::new()
        .m_cost(options.memory_kib)
        .t_cost(options.passes)
        .p_cost(options.lanes)
        .data(AssociatedData::new(&options.data)?)
        .build()?;
    let mut output = zeros(options.length)?;
    Argon2::new_with_secret(
        &options.secret,
        algorithm,
        options.version.try_into()?,
        params,
    )?
    .hash_password_into(password, salt, &mut output)?;
    Ok(output)
}
