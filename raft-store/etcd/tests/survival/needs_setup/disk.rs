//! A disk that fills up: of one member, by a file beside the store's.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::*;

/// More than is written until the test ends, however long that takes on a busy machine.
const DISK_BYTES: usize = 256 << 20;
/// So that the space that the log has reserved is soon used up.
const VALUE_BYTES: usize = 60 << 10;

/// A file system of its own in a directory, as long as this lives.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// `None` where nothing can be mounted.
    fn mount(at: &Path) -> Option<Self> {
        fs::create_dir_all(at).unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={DISK_BYTES}"), "none"])
            .arg(at)
            .output();
        match mounted {
            Ok(out) if out.status.success() => Some(Self(at.to_owned())),
            why => {
                test_support::missing(&format!("root, to mount a tmpfs: {why:?}"));
                None
            }
        }
    }

    /// Takes all the space that is left, and returns the file that has it.
    fn fill(&self) -> PathBuf {
        let path = self.0.join("in-the-way");
        let mut file = File::create(&path).unwrap();
        let piece = vec![1; 4 << 10];
        loop {
            match file.write_all(&piece) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return path,
                Err(error) => panic!("{}: {error}", path.display()),
            }
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a member that is being killed may have files open.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_disk_is_full_does_not_stop_the_others_and_catches_up_when_there_is_space() {
    let dir = tempfile::tempdir().unwrap();
    let full = 2;
    let Some(disk) = SmallDisk::mount(&dir.path().join(format!("Store/m{full}"))) else {
        return;
    };
    let mut test = Test::start(Group::start(Kind::Store, dir.path(), 34, MEMBERS)).await;
    let clients = Clients::start(2, VALUE_BYTES, &test.group.addresses(), &test.record, 0);
    test.more_writes().await;
    let in_the_way = disk.fill();
    let logged = async |test: &Test, text: &str| {
        until(text, async || {
            test.group.log(full).contains(text).then_some(())
        })
        .await;
    };
    logged(&test, "No space left on device").await;
    test.more_writes().await;
    logged(&test, "its reserve is used up").await;
    test.more_writes().await;
    fs::remove_file(in_the_way).unwrap();
    logged(&test, "has free space again").await;
    assert!(!test.group.has_ended(full));
    test.leader().await;
    test.more_writes().await;
    clients.stop().await;
    test.check().await;
    test.members_are_equal().await;
    // Stop the members before their disk is unmounted.
    drop(test);
}
