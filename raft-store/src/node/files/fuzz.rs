//! A fuzz target for the list of files and the stream of files, with valid checksums.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is what is looked for")]

use std::fs;
use std::io::ErrorKind;

use fuzz_support::Choices;

use super::sizes;
use super::stream::{DAMAGE, END, MAGIC, Unpacker, write_block};

/// Reads the bytes as the rows of `SIZES`, as a stream, and as the blocks of a stream.
///
/// # Panics
/// If a list changes in a round trip, or a stream causes an I/O error or a file that is larger than the stream.
pub(crate) fn files(data: &[u8]) {
    let _ = sizes::decode(data, 1, 0);
    let mut list = [sizes::MAGIC, &1_u64.to_le_bytes(), data].concat();
    list.extend(crc32fast::hash(&list).to_le_bytes());
    if let Some(read) = sizes::decode(&list, 1, 0) {
        assert_eq!(sizes::decode(&sizes::encode(1, 0, &read), 1, 0), Some(read));
    }
    unpack(&[MAGIC, data].concat());
    unpack(&stream_of(data));
}

fn stream_of(data: &[u8]) -> Vec<u8> {
    let mut choices = Choices::new(data);
    let (mut stream, mut blocks, mut size) = (MAGIC.to_vec(), 0, 0_u64);
    while !choices.is_empty() {
        let file = u128::from(choices.byte());
        let offset = match choices.below(4) {
            0 => 0,
            1 => size,
            2 => DAMAGE,
            _ => choices.number(),
        };
        let bytes = choices.bytes();
        if offset != DAMAGE {
            size = offset.saturating_add(bytes.len() as u64);
        }
        write_block(&mut stream, file, offset, bytes).unwrap();
        blocks += 1;
    }
    write_block(&mut stream, blocks, END, &[]).unwrap();
    stream
}

fn unpack(stream: &[u8]) {
    let temporary = std::env::temp_dir();
    let place = euston_platform::files::shared_memory().unwrap_or(&temporary);
    let dir = place.join(format!("euston-fuzz-files-{}", std::process::id()));
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir(&dir).unwrap();
    // With its own files as the replaced ones, listed damage can have an intact copy.
    if let Err(error) = Unpacker::new(dir.clone(), Some(dir.clone())).write(stream) {
        assert_eq!(error.kind(), ErrorKind::InvalidData, "{error}");
    }
    for entry in fs::read_dir(&dir).unwrap() {
        assert!(entry.unwrap().metadata().unwrap().len() <= stream.len() as u64);
    }
    fs::remove_dir_all(&dir).unwrap();
}

/// A list with one row, and streams with damage in and beyond a file.
#[cfg(test)]
pub(in crate::node) fn seeds() -> [Vec<u8>; 3] {
    let block =
        |file: u8, kind: u8, bytes: &[u8]| [vec![file, kind], Choices::written(bytes)].concat();
    let stream = |damaged: u64| {
        let row = [&damaged.to_le_bytes()[..], b"sums"].concat();
        [
            block(1, 0, b"one"),
            block(1, 2, &row),
            block(1, 1, b"two"),
            block(2, 0, b""),
        ]
        .concat()
    };
    [(0..32).collect(), stream(0), stream(1 << 20)]
}
