use super::directory_locks::{self, LOCK_BYTES, Unguarded};
use super::locks::{ImageLocks, Locks, RANGES_MAX};
use super::*;
use crate::host::open_files::{FileAccounts, OpenFiles};
use euston_platform::locks::END;
use euston_platform::locks::Kind::{Exclusive, Shared, Unlocked};
use rustix::io::Errno;
use std::fs;
use std::path::Path;

fn sandbox_of(container: &Arc<ImageLocks>) -> Locks {
    Locks::new(container.clone(), OpenFiles::new(FileAccounts::default()))
}

fn pod() -> Locks {
    sandbox_of(&Arc::default())
}

fn open(path: impl AsRef<Path>) -> Open {
    let file = File::options()
        .read(true)
        .write(path.as_ref().is_file())
        .open(path);
    Open {
        file: Arc::new(file.unwrap()),
        access: OpenMode::all(),
        is_read_only: false,
        is_mount: false,
        sharing: Sharing::Pods(None),
    }
}

fn read_only(path: impl AsRef<Path>, sharing: Sharing) -> Open {
    Open {
        access: OpenMode::READ,
        is_read_only: true,
        sharing,
        ..open(path)
    }
}

#[track_caller]
fn fails<T: std::fmt::Debug>(result: io::Result<T>, expected: Errno) {
    assert_eq!(Errno::from_io_error(&result.unwrap_err()), Some(expected));
}

#[test]
fn a_lock_holds_between_pods_until_its_descriptor_or_its_sandbox_ends() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (mut a, mut b, writer, reader) = (
        pod(),
        pod(),
        open(&file),
        read_only(&file, Sharing::Pods(None)),
    );
    a.lock(&writer, Exclusive).unwrap();
    fails(b.lock(&reader, Shared), Errno::AGAIN);
    a.close(&writer.file);
    b.lock(&reader, Shared).unwrap();
    fails(a.lock(&writer, Exclusive), Errno::AGAIN);
    drop(b);
    a.lock(&writer, Exclusive).unwrap();
}

#[test]
fn the_ranges_of_a_process_span_its_descriptors_and_end_with_any_of_them() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (mut a, mut b, [one, two, other]) = (pod(), pod(), [&file; 3].map(open));
    a.lock_range(&one, true, 5..10, Exclusive).unwrap();
    a.lock_range(&two, true, 8..END, Exclusive).unwrap();
    fails(a.lock_range(&two, false, 5..6, Shared), Errno::AGAIN);
    assert_eq!(
        b.find(&other, true, 0..6, Shared).unwrap(),
        (5..END, Exclusive)
    );
    b.lock_range(&other, true, 0..5, Exclusive).unwrap();
    a.close(&open(&file).file);
    b.lock_range(&other, true, 0..END, Exclusive).unwrap();
    fails(
        b.lock_range(&read_only(&file, Sharing::Machine), true, 0..1, Exclusive),
        Errno::BADF,
    );
}

#[test]
fn a_lock_on_an_image_stays_in_its_container() {
    let (file, container) = (tempfile::NamedTempFile::new().unwrap(), Arc::default());
    let [one, two, three] = [(); 3].map(|()| read_only(&file, Sharing::Container));
    let (mut main, mut exec, mut stranger) =
        (sandbox_of(&container), sandbox_of(&container), pod());
    main.lock(&one, Exclusive).unwrap();
    main.lock_range(&one, true, 0..END, Shared).unwrap();
    fails(exec.lock(&two, Shared), Errno::AGAIN);
    stranger.lock(&three, Exclusive).unwrap();
    assert_eq!(
        stranger.find(&three, true, 0..1, Exclusive).unwrap().1,
        Unlocked
    );
    main.lock(&one, Shared).unwrap();
    exec.lock(&two, Shared).unwrap();
}

#[test]
fn the_ranges_of_a_sandbox_are_limited() {
    let mut locks = pod();
    let files = Vec::from_iter((0..32).map(|_| open(tempfile::NamedTempFile::new().unwrap())));
    for n in 0..RANGES_MAX {
        locks
            .lock_range(&files[n % 32], false, n as u64..n as u64 + 1, Shared)
            .unwrap();
    }
    fails(
        locks.lock_range(&files[0], false, 9..10, Shared),
        Errno::NOLCK,
    );
    locks
        .lock_range(&files[0], false, 0..END, Exclusive)
        .unwrap();
}

/// A directory with the database `db`, whose last writer had this version.
fn database(version: u32) -> (tempfile::TempDir, Open, Open) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    fs::write(
        &path,
        [&b"SQLite format 3\0"[..], &[0; 80], &version.to_be_bytes()].concat(),
    )
    .unwrap();
    let base = open(&dir);
    (dir, base, open(path))
}

#[test]
fn both_kinds_of_sqlite_lock_exclude_each_other_and_end_with_their_sandbox() {
    let ((dir, base, db), mut old, mut new) = (database(3_051_000), pod(), pod());
    let take =
        |locks: &mut Locks| locks.lock_directory(&base, "db.lock", std::slice::from_ref(&db.file));
    assert!(
        !old.lock_directory(&base, "db.lock", &[]).unwrap(),
        "the database is not open"
    );
    assert!(take(&mut old).unwrap());
    fails(take(&mut pod()), Errno::EXIST);
    fails(new.lock_range(&db, false, LOCK_BYTES, Shared), Errno::AGAIN);
    fs::remove_dir(dir.path().join("db.lock")).unwrap();
    old.forget_removed_directories();
    new.lock_range(&db, false, LOCK_BYTES, Shared).unwrap();
    fails(take(&mut old), Errno::EXIST);
    drop(new);
    fs::write(dir.path().join("db-journal"), "hot").unwrap();
    assert!(take(&mut pod()).unwrap() && take(&mut pod()).unwrap());
}

#[test]
fn a_sqlite_that_would_ignore_the_journal_stays_locked_out() {
    let (dir, base, db) = database(3_046_000);
    let take = || pod().lock_directory(&base, "db.lock", std::slice::from_ref(&db.file));
    assert!(take().unwrap() && take().unwrap());
    fs::write(dir.path().join("db-journal"), "hot").unwrap();
    fails(take(), Errno::EXIST);
}

#[test]
fn an_unguarded_directory_is_removed_only_if_nothing_can_hold_it() {
    let ((dir, base, _), predecessor) = (database(0), CancellationToken::new());
    let clear = |sharing| {
        directory_locks::clear(
            &Open {
                sharing,
                ..base.clone()
            },
            "db",
        )
    };
    fs::create_dir(dir.path().join("db.lock")).unwrap();
    fails(clear(Sharing::Machine), Errno::BUSY);
    fails(clear(Sharing::Pods(Some(predecessor.clone()))), Errno::BUSY);
    let mut module = Unguarded::default();
    module.note("db.lock");
    fails(clear(Sharing::Pods(None)), Errno::BUSY);
    drop(module);
    predecessor.cancel();
    clear(Sharing::Pods(Some(predecessor))).unwrap();
    assert!(!dir.path().join("db.lock").exists());
}

#[test]
fn modes_are_kept_and_change_nothing_outside_a_writable_mount() {
    let (dir, outside) = (
        tempfile::tempdir().unwrap(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    let base = open(&dir);
    let mode = |path| metadata::stat(&base, path, false).unwrap().mode;
    metadata::create_directory(&base, "closed", 0).unwrap();
    std::os::unix::fs::symlink("closed/file", dir.path().join("dangling")).unwrap();
    assert!(
        metadata::create_file(&base, "dangling", 0o440, false, true)
            .unwrap()
            .is_some()
    );
    assert!(
        metadata::create_file(&base, "closed/file", 0o666, false, true)
            .unwrap()
            .is_none()
    );
    assert_eq!(
        (mode("closed"), mode("closed/file")),
        (0o040_000, 0o100_440)
    );
    fails(
        metadata::set_mode(&read_only(&dir, Sharing::Machine), "closed", 0o700),
        Errno::ROFS,
    );
    std::os::unix::fs::symlink(&outside, dir.path().join("link")).unwrap();
    assert_eq!(mode("link") >> 12, 0o12);
    for path in ["link", ".."] {
        assert!(metadata::stat(&base, path, true).is_err());
    }
    assert!(metadata::set_mode(&base, "link", 0o700).is_err());
}
