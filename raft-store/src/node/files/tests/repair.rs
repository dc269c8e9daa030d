//! Damage, and its repair from a peer.

use super::*;

const ID: FileId = FileId(1);

struct Peer<F>(F);

impl<F: Fn(FileId, &[u64]) -> io::Result<Copies> + Send + Sync> BlockSource for Peer<F> {
    fn fetch(&self, file: FileId, blocks: Vec<u64>) -> io::Result<Copies> {
        self.0(file, &blocks)
    }
}

fn connect(
    files: &Files,
    peer: impl Fn(FileId, &[u64]) -> io::Result<Copies> + Send + Sync + 'static,
) {
    files.source.get_or_init(|| Box::new(Peer(peer)));
}

fn write(files: &Files, offset: u64, bytes: &[u8]) {
    files
        .lock()
        .apply(&[FileOp::Write(ID, offset, bytes.to_vec().into())])
        .unwrap();
}

fn filled() -> (tempfile::TempDir, Arc<Files>) {
    let (root, files) = empty();
    write(&files, 0, &[7; 10_000]);
    files.sync(1, &false.into()).unwrap();
    (root, files)
}

fn overwrite(path: &Path, at: u64) {
    File::options()
        .write(true)
        .open(path)
        .unwrap()
        .write_all_at(b"rot", at)
        .unwrap();
}

fn truncate(path: &Path, size: u64) {
    File::options()
        .write(true)
        .open(path)
        .unwrap()
        .set_len(size)
        .unwrap();
}

#[test]
fn each_kind_of_damage_is_repaired_also_after_a_restart_and_a_write_to_part_of_its_block() {
    let check = |kind: &str, blocks: u64, damage: fn(&Path)| {
        for replay_until in [0, 1] {
            let ((root, _), (_peer_root, peer)) = (filled(), filled());
            damage(&path(root.path(), ID));
            let files = reopen(root.path());
            assert_eq!(
                files.damaged_after(&Replayed::default()).unwrap(),
                [ID],
                "{kind}"
            );
            files.replay_until(replay_until);
            for member in [&files, &peer] {
                write(member, 5_000, b"new");
            }
            let expected = read_from(&peer, ID, 0).unwrap();
            connect(&files, move |id, blocks| peer.copies(id, blocks));
            assert!(read_from(&files, ID, 0).unwrap() == expected, "{kind}");
            assert!(on_disk(root.path())[&ID] == expected, "{kind}");
            assert_eq!(
                (files.repair_bytes().0, files.damaged()),
                (blocks * BLOCK_BYTES, vec![]),
                "{kind}"
            );
        }
    };
    check("data", 1, |data| overwrite(data, 4_200));
    check("checksum", 1, |data| overwrite(&checksums::path(data), 4));
    check("longer", 1, |data| overwrite(data, 10_000));
    check("truncated", 2, |data| truncate(data, 4_500));
    check("missing", 3, |data| {
        fs::remove_file(data).unwrap();
        fs::remove_file(checksums::path(data)).unwrap();
    });
}

#[test]
fn a_repair_is_correct_at_whatever_position_the_peer_reads() {
    let mut repaired = 0;
    for seed in 0..SEEDS * 3 {
        let ((root, files), (_peer_root, peer)) = (empty(), empty());
        let mut changes = Changes::new(seed);
        peer.lock().apply(&changes.apply(&files, 20)).unwrap();
        let Some((id, _)) = files.sizes().find(|(_, size)| *size > 0) else {
            continue;
        };
        truncate(&path(root.path(), id), 0);
        let meanwhile: Vec<_> = (0..6).map(|_| changes.next()).collect();
        let (position, member) = (changes.random.random_range(0..=6), Arc::downgrade(&files));
        connect(&files, move |id, blocks| {
            member.upgrade().unwrap().lock().apply(&meanwhile)?;
            peer.lock().apply(&meanwhile[..position])?;
            peer.copies(id, blocks)
        });
        assert_eq!(files.check(id, 0).unwrap(), None, "seed {seed}");
        assert!(on_disk(root.path()) == changes.model, "seed {seed}");
        repaired += files.repair_bytes().0;
    }
    assert!(repaired > SEEDS * BLOCK_BYTES);
}

#[test]
fn replaying_a_write_does_not_hide_known_damage() {
    let (root, files) = filled();
    overwrite(&path(root.path(), ID), 9_000);
    assert!(files.check(ID, 0).unwrap().is_some());
    let files = reopen(root.path());
    files.replay_until(1);
    write(&files, 10_000, b"appended");
    connect(&files, |_, _| Ok(Copies::default()));
    assert!(read_from(&files, ID, 0).is_err());
}

#[test]
fn a_view_notices_damage_in_what_was_overwritten_or_removed_since() {
    for op in [
        FileOp::Write(ID, 0, vec![1; 4096].into()),
        FileOp::Remove(ID),
    ] {
        let (root, files) = filled();
        overwrite(&path(root.path(), ID), 9);
        let view = files.lock().view(&files, None);
        files.lock().apply(&[op]).unwrap();
        assert_eq!(pack(&view, false, &mut Vec::new()).unwrap(), [ID]);
    }
}

#[test]
fn damage_is_transferred_as_damage_and_does_not_replace_an_intact_block() {
    let (root, files) = filled();
    overwrite(&path(root.path(), ID), 9_000);
    let view = files.lock().view(&files, None);
    let stream = packed(&view);
    for ((root, receiver), expected) in [(empty(), None), (filled(), Some(vec![7; 10_000]))] {
        receiver.receive().unwrap().write(&stream).unwrap();
        receiver.lock().claim_received().unwrap();
        receiver.lock().install(1).unwrap();
        assert_eq!(reopen(root.path()).damaged().len(), 1);
        assert!(read_from(&receiver, ID, 0).ok() == expected);
    }
}

#[test]
fn a_damaged_or_outdated_list_of_sizes_is_not_used() {
    let (root, _) = filled();
    let is_used = |group, index| sizes::read(root.path(), group, index).is_some();
    assert!(is_used(1, 1) && !is_used(2, 1) && !is_used(1, 2));
    let list = root.path().join("SIZES");
    let intact = fs::read(&list).unwrap();
    for at in 0..intact.len() {
        let mut changed = intact.clone();
        changed[at] ^= 2;
        for bytes in [&changed[..], &intact[..at]] {
            fs::write(&list, bytes).unwrap();
            assert!(!is_used(1, 1), "byte {at}");
        }
    }
}
