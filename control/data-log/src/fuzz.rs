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
/// If it has bytes beyond the largest file.
pub fn history_segment(data: &[u8]) {
    let segment = Segment {
        bytes: data.len() as u64,
        ..Segment::default()
    };
    drop(undo::read(Cursor::new(data), &segment, &mut |entry| {
        let end = match entry {
            undo::Entry::Point(_) => 0,
            undo::Entry::Saved(offset, data) => offset + data.len() as u64,
            undo::Entry::Moved(page, moves) => moves[moves.len() - 1].old_range(page).end,
        };
        assert!(end <= raft_store::FILE_BYTES_MAX);
        Ok(())
    }));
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
        let batches = [
            (undo::Format::Plain, 3),
            (undo::Format::Compact, 3),
            (undo::Format::Compact, 300),
        ]
        .map(|(format, length)| {
            let mut writer = undo::Writer::new(format);
            writer.point(Default::default());
            writer.save(8, &vec![1; length]);
            writer.finish()
        });
        let segment = batches.concat();
        let corpus = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
        fuzz_support::replay(
            &corpus,
            TARGETS,
            &[("blob_archive", archive), ("history_segment", segment)],
        );
    }
}
