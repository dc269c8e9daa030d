//! Commands as they come from the log.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is what is looked for")]

use bytes::Bytes;

use super::{Command, DecodeError, FORMAT, FORMAT_FIRST, HEADER_BYTES};
use crate::mvcc::{State, rebuilt};
use crate::txn::Txn;

/// Adds a valid header, which a fuzzer would never find, to these bytes.
pub(crate) fn sealed(format: u8, body: &[u8]) -> Vec<u8> {
    let checksum = crc32fast::hash(body).to_le_bytes();
    [&[format], &checksum[..], body].concat()
}

/// Decodes a copy of the bytes.
pub(crate) fn decode(entry: &[u8]) -> Result<Command, DecodeError> {
    Command::decode(&Bytes::copy_from_slice(entry))
}

/// Decodes the bytes both as they are and behind a valid header. A decoded command must survive
/// encoding, and leave a state that survives a snapshot.
///
/// # Panics
/// If it does not.
pub(crate) fn command(data: &[u8]) {
    let _ = decode(data);
    let Some((which, body)) = data.split_first() else {
        return;
    };
    let format = FORMAT_FIRST + which % FORMAT;
    let Ok(command) = decode(&sealed(format, body)) else {
        return;
    };
    let again = command.encode();
    assert_eq!(decode(&again).as_ref(), Ok(&command));
    // Unknown fields are dropped, and empty ones take space only when encoded; nothing may grow
    // much.
    assert!(
        again.len() <= HEADER_BYTES + 16 * (body.len() + 1),
        "{command:?}"
    );

    let mut state = State::new();
    state.apply_command(&Command::LeaseGrant {
        id: 1,
        ttl_seconds: 60,
    });
    for key in ["a", "b"] {
        state.apply(&Txn::put(key, "1")).unwrap();
    }
    state.apply_command(&command);
    assert_eq!(rebuilt(&state).hash(0).unwrap(), state.hash(0).unwrap());
}
