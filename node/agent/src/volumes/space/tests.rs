//! Claims with a size, on the real file system.

use super::*;
use std::fs::{self, File};

const KIB: u64 = 1 << 10;

#[tokio::test]
async fn a_claim_counts_old_unlinked_and_unfinished_writes_and_follows_its_size() {
    let root = tempfile::tempdir().unwrap();
    let (dir, link) = (root.path().join("volumes/pvc"), root.path().join("link"));
    fs::create_dir_all(&dir).unwrap();
    std::os::unix::fs::symlink(&dir, &link).unwrap();
    let content: Vec<u8> = (0..64 * KIB).map(|_| rand::random()).collect();
    fs::write(dir.join("old"), content).unwrap();
    let open = Arc::new(File::open(dir.join("old")).unwrap());
    let disks = Disks::new(root.path(), &"".parse().unwrap(), 0);
    disks.set_claim(&dir, "team", Some(100 * KIB));
    let inode = open.metadata().unwrap().ino();
    let space = disks.of_volume("team", &link, Some(inode)).unwrap();
    let fits = async |kib| space.reserve(Growth::new(kib * KIB, 0)).await.is_ok();

    assert!(!fits(40).await);
    assert_eq!(disks.usage(&dir).unwrap().full, Some(Full::Size));
    assert!(
        space
            .reserve(Growth::new(40 * KIB, 0).overhead())
            .await
            .is_ok()
    );
    let unfinished = space.reserve(Growth::new(20 * KIB, 0)).await.unwrap();
    assert!(!fits(20).await);
    drop(unfinished);
    assert!(fits(20).await);

    // As a single file is mounted.
    fs::hard_link(dir.join("old"), root.path().join("single")).unwrap();
    let single = disks.of_pods("team").opened(&open).unwrap();
    assert!(single.boundary().is_some() && single.boundary() == space.boundary());
    fs::remove_file(root.path().join("single")).unwrap();

    space.opened(&open);
    fs::remove_file(dir.join("old")).unwrap();
    assert!(!fits(40).await);
    drop(open);
    assert!(fits(100).await && !fits(101).await);
    assert!(space.reserve(Growth::new(0, 26)).await.is_err());
    disks.set_claim(&dir, "team", Some(200 * KIB));
    assert!(fits(200).await);
    assert_eq!(disks.usage(&dir).unwrap().full, None);
}
