//! `euston:ciphers/aes-gcm`, as `wit/ciphers.wit` defines it. A call runs on the guest's thread, and counts as its CPU time.

use crate::state::Guest;
use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Linker, Lower, WasmList};

/// A call cannot be interrupted. This much takes about a millisecond with AES instructions.
const BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
enum CipherError {
    #[component(name = "unsupported")]
    Unsupported,
    #[component(name = "not-authentic")]
    NotAuthentic,
}

/// The key, the nonce, the text and the associated data.
type Arguments<'a> = [&'a [u8]; 4];
type Operation = fn(Arguments<'_>) -> Result<Vec<u8>, CipherError>;
type List = WasmList<u8>;

fn prepare(
    [key, nonce, text, associated]: Arguments<'_>,
) -> Result<(LessSafeKey, Nonce, Vec<u8>), CipherError> {
    if text.len() + associated.len() > BYTES_MAX {
        return Err(CipherError::Unsupported);
    }
    let algorithm = match key.len() {
        16 => &AES_128_GCM,
        _ => &AES_256_GCM,
    };
    let unsupported = |_| CipherError::Unsupported;
    let key = UnboundKey::new(algorithm, key).map_err(unsupported)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(unsupported)?;
    let mut buffer = Vec::with_capacity(text.len() + algorithm.tag_len());
    buffer.extend_from_slice(text);
    Ok((LessSafeKey::new(key), nonce, buffer))
}

fn seal(arguments: Arguments<'_>) -> Result<Vec<u8>, CipherError> {
    let (key, nonce, mut buffer) = prepare(arguments)?;
    key.seal_in_place_append_tag(nonce, Aad::from(arguments[3]), &mut buffer)
        .map_err(|_| CipherError::Unsupported)?;
    Ok(buffer)
}

fn open(arguments: Arguments<'_>) -> Result<Vec<u8>, CipherError> {
    let (key, nonce, mut buffer) = prepare(arguments)?;
    let opened = key.open_in_place(nonce, Aad::from(arguments[3]), &mut buffer);
    let length = opened.map_err(|_| CipherError::NotAuthentic)?.len();
    buffer.truncate(length);
    Ok(buffer)
}

pub(super) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut instance = linker.instance("euston:ciphers/aes-gcm@0.1.0")?;
    for (name, operation) in [("seal", seal as Operation), ("open", open)] {
        let call = move |store: StoreContextMut<'_, Guest>, lists: (List, List, List, List)| {
            let lists = [&lists.0, &lists.1, &lists.2, &lists.3];
            Ok((operation(lists.map(|list| list.as_le_slice(&store))),))
        };
        instance.func_wrap(name, call)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test cases 2 and 14 of the specification of GCM: a key, a nonce and a block of zeros.
    #[test]
    fn the_specifications_cases_are_sealed_and_opened() {
        for (key_bytes, halves) in [
            (
                16,
                [
                    0x0388dace60b6a392f328c2b971b2fe78_u128,
                    0xab6e47d42cec13bdf53a67b21257bddf,
                ],
            ),
            (
                32,
                [
                    0xcea7403d4d606b6e074ec5d3baf39d18,
                    0xd0d1c8a799996bf0265b98b5d48ab919,
                ],
            ),
        ] {
            let (key, nonce) = (&vec![0; key_bytes], &[0; 12]);
            let sealed = halves.map(u128::to_be_bytes).concat();
            assert_eq!(seal([key, nonce, &[0; 16], &[]]), Ok(sealed.clone()));
            assert_eq!(open([key, nonce, &sealed, &[]]), Ok(vec![0; 16]));
            for (text, associated) in [(&sealed[..], &[0][..]), (&sealed[1..], &[]), (&[], &[])] {
                let opened = open([key, nonce, text, associated]);
                assert_eq!(opened, Err(CipherError::NotAuthentic));
            }
        }
    }

    #[test]
    fn other_sizes_are_unsupported() {
        for sizes in [
            [24, 12, 0, 0],
            [0, 12, 0, 0],
            [16, 8, 0, 0],
            [32, 12, BYTES_MAX, 1],
        ] {
            let lists = sizes.map(|bytes| vec![0; bytes]);
            for operation in [seal as Operation, open] {
                let result = operation(lists.each_ref().map(Vec::as_slice));
                assert_eq!(result, Err(CipherError::Unsupported), "{sizes:?}");
            }
        }
    }
}
