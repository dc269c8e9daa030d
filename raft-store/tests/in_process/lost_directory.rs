//! A member's directory disappears while it runs.

use std::fs;

use raft_store::{Config, Txn};

use crate::common::{open, put};

#[tokio::test]
async fn no_write_is_acknowledged_and_the_earlier_ones_can_be_saved() {
    for fault in ["deleted", "moved", "replaced"] {
        let root = tempfile::tempdir().unwrap();
        let [dir, away, file, new] =
            ["store", "away", "saved", "new"].map(|name| root.path().join(name));
        let store = open(&dir).await;
        let revision = put(&store, "before").await;
        match fault {
            "deleted" => fs::remove_dir_all(&dir).unwrap(),
            _ => fs::rename(&dir, away).unwrap(),
        }
        if fault == "replaced" {
            open(&dir).await.shutdown().await;
        }
        let error = store.txn(Txn::put("after", "")).await.unwrap_err();
        assert!(
            error.to_string().contains("or unmounted"),
            "{fault}: {error}"
        );

        fs::write(
            &file,
            Vec::from_iter(store.backup().map(Result::unwrap)).concat(),
        )
        .unwrap();
        fs::create_dir_all(new.join("lost+found")).unwrap();
        let restored = raft_store::restore(&file, &Config::new("new", new), 0).unwrap();
        assert_eq!(restored.revision, revision);
    }
}
