//! Seeded comparisons of the files with a model.

mod repair;

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

type Model = BTreeMap<FileId, Vec<u8>>;

const SEEDS: u64 = 20;

/// Random changes of a few files, in which no removed ID returns.
struct Changes {
    random: StdRng,
    ids: [u128; 3],
    model: Model,
}

impl Changes {
    fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            ids: [0, 1, 2],
            model: Model::new(),
        }
    }

    fn next(&mut self) -> FileOp {
        let slot = self.random.random_range(0..self.ids.len());
        let (id, at) = (FileId(self.ids[slot]), self.random.random_range(0..20_000));
        match self.random.random_range(0..10) {
            0 => {
                self.ids[slot] += 3;
                self.model.remove(&id);
                FileOp::Remove(id)
            }
            1 | 2 => {
                self.model.entry(id).or_default().resize(at, 0);
                FileOp::Resize(id, at as u64)
            }
            _ => {
                let data = vec![self.random.random(); self.random.random_range(1..9_000)];
                let file = self.model.entry(id).or_default();
                file.resize(file.len().max(at + data.len()), 0);
                file[at..at + data.len()].copy_from_slice(&data);
                FileOp::Write(id, at as u64, data.into())
            }
        }
    }

    fn apply(&mut self, files: &Files, count: usize) -> Vec<FileOp> {
        let ops: Vec<_> = (0..count).map(|_| self.next()).collect();
        files.lock().apply(&ops).unwrap();
        ops
    }
}

fn empty() -> (tempfile::TempDir, Arc<Files>) {
    let root = tempfile::tempdir().unwrap();
    Files::create(root.path()).unwrap();
    let files = reopen(root.path());
    (root, files)
}

fn reopen(root: &Path) -> Arc<Files> {
    Arc::new(Files::open(root, 1, 1, false).unwrap())
}

/// The files in `root`, as checked readers see them.
fn on_disk(root: &Path) -> Model {
    let files = Arc::new(Files {
        root: root.to_owned(),
        ..Files::default()
    });
    files.lock().load(1, None).unwrap();
    let ids: Vec<_> = files.sizes().map(|(id, _)| id).collect();
    assert_eq!(root.join(FILES).read_dir().unwrap().count(), 2 * ids.len());
    let read = |id| (id, read_from(&files, id, 0).unwrap());
    ids.into_iter().map(read).collect()
}

fn read_from(files: &Arc<Files>, id: FileId, offset: u64) -> io::Result<Vec<u8>> {
    let (mut reader, mut content) = (FileReader::open(files, id)?, Vec::new());
    reader.seek(SeekFrom::Start(offset))?;
    reader.read_to_end(&mut content).map(|_| content)
}

fn packed(view: &Arc<View>) -> Vec<u8> {
    let mut bytes = Vec::new();
    pack(view, false, &mut bytes).unwrap();
    bytes
}

#[test]
fn a_view_is_transferred_as_it_was_whatever_changes_later() {
    for seed in 0..SEEDS {
        let ((root, files), (other_root, other)) = (empty(), empty());
        let mut changes = Changes::new(seed);
        changes.apply(&files, 20);
        let (view, then) = (files.lock().view(&files, None), changes.model.clone());
        changes.apply(&files, 3);
        let open: Vec<_> = then.keys().map(|id| view.open(*id).unwrap()).collect();
        changes.apply(&files, 20);
        for (chunks, content) in open.into_iter().zip(then.values()) {
            let chunks: Vec<_> = chunks.map(Result::unwrap).collect();
            assert!(chunks.concat() == *content, "seed {seed}");
        }

        let stream = [packed(&view), b"keys".to_vec()].concat();
        let (mut unpacker, mut rest) = (other.receive().unwrap(), Vec::new());
        for piece in stream.chunks(changes.random.random_range(1..5_000)) {
            rest.extend_from_slice(unpacker.write(piece).unwrap());
        }
        unpacker.finish().unwrap();
        assert_eq!(rest, b"keys");
        other.lock().claim_received().unwrap();
        // A crash before the snapshot is marked keeps the old files, and one after it installs the new ones.
        let is_marked = seed % 4 != 0;
        Files::open(other_root.path(), 1, 1, is_marked).unwrap();
        let expected = if is_marked { then } else { Model::new() };
        assert!(on_disk(other_root.path()) == expected, "seed {seed}");

        drop(view);
        assert!(on_disk(root.path()) == changes.model, "seed {seed}");
        assert_eq!(root.path().join(TEMPORARY).read_dir().unwrap().count(), 0);
    }
}

#[test]
fn replaying_the_log_repairs_any_part_of_it_that_a_power_cut_left() {
    for seed in 0..SEEDS * 5 {
        let (_root, files) = empty();
        let mut changes = Changes::new(seed);
        let synced = changes.apply(&files, 10);
        let log = changes.apply(&files, 15);

        let (root, after_cut) = empty();
        let mut survivors = log.clone();
        survivors.retain(|_| changes.random.random());
        for op in &mut survivors {
            // A torn write, or one whose blocks were allocated but not written.
            if let FileOp::Write(_, _, data) = op
                && changes.random.random()
            {
                *data = vec![0xee; changes.random.random_range(1..=data.len())].into();
            }
        }
        after_cut.lock().apply(&synced).unwrap();
        after_cut.sync(1, &false.into()).unwrap();
        // The checksums and the data survive independently.
        for op in survivors {
            let data = path(root.path(), op.file());
            let lost = [checksums::path(&data), data][changes.random.random_range(0..2)].clone();
            let before = fs::read(&lost).ok().filter(|_| changes.random.random());
            let mut unchecked = after_cut.lock();
            unchecked.load(0, None).unwrap();
            unchecked.apply(&[op]).unwrap();
            if let Some(before) = before {
                fs::write(lost, before).unwrap();
            }
        }
        let restarted = reopen(root.path());
        restarted.replay_until(1);
        restarted.lock().apply(&log).unwrap();
        let sizes = changes
            .model
            .iter()
            .map(|(id, file)| (*id, file.len() as u64));
        assert!(restarted.sizes().eq(sizes), "seed {seed}");
        assert!(on_disk(root.path()) == changes.model, "seed {seed}");
    }
}

#[test]
fn a_damaged_block_is_not_read() {
    let ((root, files), id) = (empty(), FileId(1));
    let data = path(root.path(), id);
    let write = |offset, length| {
        let ops = [FileOp::Write(id, offset, vec![7; length].into())];
        files.lock().apply(&ops).unwrap();
    };
    let damage = |at| {
        let file = File::options().write(true).open(&data).unwrap();
        file.write_all_at(&[8], at).unwrap();
    };
    write(0, 10_000);
    for at in [9_999, 4_095] {
        damage(at);
        let view = files.lock().view(&files, None);
        let errors = [
            read_from(&files, id, 0).unwrap_err(),
            view.open(id).unwrap().next().unwrap().unwrap_err(),
        ];
        assert_eq!(errors.map(|e| e.kind()), [ErrorKind::InvalidData; 2]);
        write(8_192, 1_808);
    }
    assert_eq!(read_from(&files, id, 4_100).unwrap(), [7; 5_900]);

    // A file without checksums is valid, and gets them as it changes.
    fs::remove_file(checksums::path(&data)).unwrap();
    assert_eq!(read_from(&files, id, 0).unwrap()[4_095], 8);
    write(5_000, 1);
    assert_eq!(read_from(&files, id, 0).unwrap().len(), 10_000);
    damage(6_000);
    assert!(read_from(&files, id, 0).is_err());
}

#[test]
fn a_damaged_or_truncated_stream_is_rejected() {
    let ((_root, files), (_other_root, other)) = (empty(), empty());
    let mut changes = Changes::new(1);
    changes.apply(&files, 8);
    let view = files.lock().view(&files, None);
    let stream = packed(&view);
    let unpack = |bytes: &[u8]| {
        let mut unpacker = other.receive().unwrap();
        unpacker.write(bytes).and_then(|_| unpacker.finish())
    };
    unpack(&stream).unwrap();
    let random = (0..30).map(|_| changes.random.random_range(0..stream.len()));
    for at in (0..40).chain(random).chain([stream.len() - 1]) {
        let mut damaged = stream.clone();
        damaged[at] ^= 0x10;
        assert!(unpack(&damaged).is_err(), "byte {at}");
        assert!(unpack(&stream[..at]).is_err(), "{at} bytes");
    }
}
