use std::any::Any;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tar::EntryType;
use tempfile::{TempDir, tempdir};

use super::*;

fn exported(dir: &Path, pause: &dyn Fn() -> Box<dyn Any>) -> Vec<u8> {
    let (scratch, mut archive) = (tempdir().unwrap(), Vec::new());
    let scratch = scratch.path();
    let summary = export(dir, Some(Writers { scratch, pause }), &mut archive).unwrap();
    assert_eq!(check(&mut &archive[..]).unwrap(), summary);
    archive
}

fn extracted(archive: &[u8]) -> TempDir {
    let dir = tempdir().unwrap();
    extract(&mut &archive[..], dir.path()).unwrap();
    dir
}

fn sample() -> TempDir {
    let dir = tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let long = "n".repeat(200);
    fs::create_dir_all(at(&format!("{long}/empty"))).unwrap();
    for name in ["a", "a-wal", "a-wal-wal", "b-journal", "-wal", "plain"] {
        fs::write(at(name), name).unwrap();
    }
    fs::write(at(&format!("{long}/{long}")), vec![7; 9 << 20]).unwrap();
    fs::write(dir.path().join(std::ffi::OsStr::from_bytes(b"\xff\n")), "").unwrap();
    fs::set_permissions(at("plain"), fs::Permissions::from_mode(0o750)).unwrap();
    fs::hard_link(at("plain"), at(&format!("{long}/linked"))).unwrap();
    symlink(format!("../{long}/./x/"), at("up")).unwrap();
    symlink("/etc", at("absolute")).unwrap();
    dir
}

#[track_caller]
fn assert_same(one: &Path, other: &Path) {
    let mut diff = Command::new("diff");
    let diff = diff.args(["-r", "--no-dereference"]).args([one, other]);
    let diff = diff.output().unwrap();
    assert!(diff.status.success(), "{diff:?}");
    let facts = |dir: &Path| {
        let file = fs::metadata(dir.join("plain")).unwrap();
        (file.mode(), file.mtime(), file.nlink())
    };
    assert_eq!(facts(one), facts(other));
}

#[test]
fn a_volume_round_trips_also_through_the_systems_tar() {
    let (original, work) = (sample(), tempdir().unwrap());
    let archive = exported(original.path(), &|| Box::new(()));
    assert_same(original.path(), extracted(&archive).path());
    let mut idle = Vec::new();
    export(original.path(), None, &mut idle).unwrap();
    assert_same(original.path(), extracted(&idle).path());

    let tar = |args: &[&str], dir: &Path| {
        let output = Command::new("tar").args(args).current_dir(dir).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{args:?}");
        output.stdout
    };
    let (file, unpacked) = (work.path().join("v.tar"), tempdir().unwrap());
    fs::write(&file, archive).unwrap();
    tar(&["-xpf", file.to_str().unwrap()], unpacked.path());
    assert_same(original.path(), unpacked.path());
    for format in ["--format=gnu", "--format=pax"] {
        let theirs = tar(&[format, "-cf", "-", "."], original.path());
        assert_same(original.path(), extracted(&theirs).path());
    }
}

#[test]
fn the_modes_that_guests_see_survive_and_leave_the_node_its_access() {
    use euston_platform::modes;
    let original = tempdir().unwrap();
    fs::create_dir(original.path().join("dir")).unwrap();
    fs::write(original.path().join("dir/file"), "kept").unwrap();
    let entries = [("dir", 0, 0o700), ("dir/file", 0o200, 0o600)];
    for (name, mode, _) in entries {
        modes::set(&fs::File::open(original.path().join(name)).unwrap(), mode).unwrap();
    }
    let copy = extracted(&exported(original.path(), &|| Box::new(())));
    for (name, mode, expected) in entries {
        let file = fs::File::open(copy.path().join(name)).unwrap();
        let real = file.metadata().unwrap().mode() & 0o777;
        assert_eq!((modes::visible(&file, real), real), (mode, expected));
    }
}

/// An archive of entries with a kind, a path and a link target.
fn crafted(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut archive = Vec::new();
    for (kind, path, target) in entries {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_link_name_literal(target).unwrap();
        header.set_entry_type(*kind);
        header.set_mode(0o777);
        header.set_size(0);
        header.set_cksum();
        archive.extend(header.as_bytes());
    }
    archive.extend([0; 1024]);
    archive
}

#[test]
fn no_archive_writes_outside_its_volume() {
    use EntryType::{Char, Directory, Fifo, Link, Regular, Symlink};
    let parent = tempdir().unwrap();
    let (secret, outside) = (
        parent.path().join("secret"),
        parent.path().to_str().unwrap(),
    );
    fs::write(&secret, "kept").unwrap();
    let modes = || [parent.path(), &secret].map(|path| fs::metadata(path).unwrap().mode());
    let (before, absolute) = (modes(), format!("{outside}/x"));
    let refused: &[&[(EntryType, &str, &str)]] = &[
        &[(Regular, "../x", "")],
        &[(Regular, "a/../../x", "")],
        &[(Regular, &absolute, "")],
        &[(Regular, ".", "")],
        &[(Symlink, "out", ".."), (Regular, "out/x", "")],
        &[(Symlink, "out", outside), (Regular, "out/secret", "")],
        &[(Symlink, "out", ".."), (Directory, "out", "")],
        &[(Symlink, "out", ".."), (Link, "copy", "out/secret")],
        &[(Link, "copy", "../secret")],
        &[(Char, "null", "")],
        &[(Fifo, "pipe", "")],
    ];
    let replaced: &[_] = &[(Symlink, "file", "../secret"), (Regular, "file", "")];
    for entries in refused.iter().chain([&replaced]) {
        let dir = tempfile::tempdir_in(parent.path()).unwrap();
        let result = extract(&mut &crafted(entries)[..], dir.path());
        assert_eq!(result.is_ok(), *entries == replaced, "{entries:?}");
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 2);
        assert_eq!(fs::read(&secret).unwrap(), b"kept");
        assert_eq!(fs::metadata(&secret).unwrap().nlink(), 1);
        assert_eq!(modes(), before);
    }
}

#[test]
fn truncated_archives_and_huge_headers_are_refused() {
    let dir = tempdir().unwrap();
    fs::write(dir.path().join("n".repeat(120)), [1; 700]).unwrap();
    let archive = exported(dir.path(), &|| Box::new(()));
    for length in 0..archive.len() - 512 {
        assert!(check(&mut &archive[..length]).is_err(), "cut at {length}");
    }
    assert!(check(&mut &[&archive[..], &archive[..]].concat()[..]).is_err());

    let mut header = tar::Header::new_gnu();
    header.set_entry_type(EntryType::GNULongName);
    header.set_size(1 << 40);
    header.set_cksum();
    let mut endless = io::Read::chain(&header.as_bytes()[..], io::repeat(b'a'));
    let error = check(&mut endless).unwrap_err().to_string();
    assert!(error.contains("too large"), "{error}");
}

#[test]
fn a_huge_sparse_file_fails_the_export() {
    let dir = tempdir().unwrap();
    let file = fs::File::create(dir.path().join("holes")).unwrap();
    file.set_len(1 << 36).unwrap();
    let error = export(dir.path(), None, &mut io::sink()).unwrap_err();
    assert!(error.to_string().contains("sparse"), "{error}");
}

/// Counts the pauses that are in effect.
struct Pause(Arc<AtomicU32>);

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[test]
fn a_database_under_constant_writes_is_copied_consistently() {
    for mode in ["delete", "wal"] {
        let dir = tempdir().unwrap();
        let mut database = rusqlite::Connection::open(dir.path().join("db")).unwrap();
        let schema = format!(
            "PRAGMA journal_mode = {mode}; PRAGMA synchronous = off; PRAGMA cache_size = 5;
             CREATE TABLE t AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 500)
             SELECT 0 AS version, zeroblob(3000) AS filler FROM n"
        );
        database.execute_batch(&schema).unwrap();
        let (pauses, stop) = (
            Arc::new(AtomicU32::new(0)),
            Arc::new(AtomicBool::new(false)),
        );
        let (paused, stopped) = (pauses.clone(), stop.clone());
        // Stops in the middle of transactions, whose pages are partly on disk.
        let wait = move || {
            while paused.load(Ordering::SeqCst) > 0 {
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
            stopped.load(Ordering::SeqCst)
        };
        database.progress_handler(100, Some(wait)).unwrap();
        let writer = std::thread::spawn(move || {
            while database
                .execute("UPDATE t SET version = version + 1", [])
                .is_ok()
            {}
        });
        for _ in 0..10 {
            let copy = extracted(&exported(dir.path(), &|| {
                pauses.fetch_add(1, Ordering::SeqCst);
                Box::new(Pause(pauses.clone()))
            }));
            let copy = rusqlite::Connection::open(copy.path().join("db")).unwrap();
            let query =
                "SELECT count(DISTINCT version) || (SELECT * FROM pragma_integrity_check) FROM t";
            let found: String = copy.query_row(query, [], |row| row.get(0)).unwrap();
            assert_eq!(found, "1ok", "{mode}");
        }
        stop.store(true, Ordering::SeqCst);
        writer.join().unwrap();
    }
}

#[test]
fn seeded_mutations_find_nothing() {
    use EntryType::{Directory, Link, Regular, Symlink};
    let seed = crafted(&[
        (Directory, "a/b", ""),
        (Symlink, "up", "a/../.."),
        (Regular, "a/file", ""),
        (Link, "a/b/link", "a/file"),
    ]);
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../control/fuzz/corpus");
    let name = "volume_archive";
    fuzz_support::replay(
        &corpus,
        &[(name, fuzz::volume_archive)],
        &[(name, seed.clone())],
    );
    let mut random = StdRng::seed_from_u64(29);
    for _ in 0..500 {
        let mut mutant = seed.clone();
        let start = 512 * random.random_range(0..4);
        let mut header = tar::Header::from_byte_slice(&seed[start..start + 512]).clone();
        for _ in 0..random.random_range(1..6) {
            let field = [0, 124, 136, 156, 157][random.random_range(0..5)];
            let byte = b"./up\x00125LKx\xff"[random.random_range(0..12)];
            header.as_mut_bytes()[field + random.random_range(0..4)] = byte;
        }
        header.set_cksum();
        mutant[start..start + 512].copy_from_slice(header.as_bytes());
        fuzz::volume_archive(&mutant);
    }
}
