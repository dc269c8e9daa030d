//! The fuzz targets of this crate; see docs/internals/fuzzing.md.

use std::io::{self, Cursor};

use fuzz_support::Target;

use crate::blob_archive::{self, Entry, Writer};
use crate::records::history::Segment;
use crate::undo;

/// All targets of this crate.
pub const TARGETS: &[Target] = &[
    ("blob_archive", blob_archive),
    ("history_segment", history_segment),
];

/// Reads the input as the archive of a blob store.
///
/// # Panics
/// If its entries change when they are exported again.
pub fn blob_archive(data: &[u8]) {
    let read = |mut input: &[u8]| {
        let (mut entries, mut copy) = (Vec::<Entry>::new(), Vec::new());
        let mut writer = Writer(&mut copy);
        blob_archive::read(&mut input, &mut |entry, content| {
            writer.add(&entry, content).map(|()| entries.push(entry))
        })?;
        writer.finish()?;
        io::Result::Ok((entries, copy))
    };
    if let Ok((entries, copy)) = read(data) {
        assert_eq!(read(&copy).ok().map(|again| again.0), Some(entries));
    }
}

/// Reads the input as a segment of a history.
///
/// # Panics
/// If a piece lies outside it.
pub fn history_segment(data: &[u8]) {
    let bytes = data.len() as u64;
    let intervals = undo::index(
        Cursor::new(data),
        &Segment {
            bytes,
            ..Segment::default()
        },
        0,
    );
    for interval in intervals.unwrap_or_default() {
        assert!(
            interval
                .pieces
                .iter()
                .all(|piece| piece.position + piece.bytes() <= bytes)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_passes() {
        let entry = Entry {
            container: "a/b".into(),
            object: Some("../c".repeat(30)),
            created_at: 1,
            size: 3,
        };
        let mut archive = Vec::new();
        let mut writer = Writer(&mut archive);
        writer.add(&entry, &mut io::repeat(1)).unwrap();
        writer.finish().unwrap();
        let segment = [
            undo::header(Some(Default::default()), &[0..2, 8..9]),
            vec![1; 3],
        ]
        .concat();
        let corpus = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
        fuzz_support::replay(
            &corpus,
            TARGETS,
            &[("blob_archive", archive), ("history_segment", segment)],
        );
    }
}
