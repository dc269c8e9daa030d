//! The event dispatcher's records and files.

use bytes::Bytes;
use euston_data::Error;
use euston_data_log::{EventChanges, FileId, FileOp};

use crate::cluster::{Site, retried};

const FILE: FileId = FileId(7);

fn write(offset: u64, text: &'static str) -> EventChanges {
    EventChanges {
        records: vec![("queue".into(), Some(Bytes::from(text)))],
        files: vec![FileOp::Write(FILE, offset, Bytes::from(text))],
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_writer_has_every_commit_and_fences_the_former_one() {
    let site = Site::new(35);
    let mut servers = site.start(3).await;
    assert_eq!(
        retried(async || servers[0].data.has_events().await).await,
        Ok(false)
    );
    let mut former = retried(async || servers[1].data.open_events().await)
        .await
        .unwrap();
    former.commit(write(0, "one")).await.unwrap();
    for server in &servers {
        server.joined().await;
    }
    servers.remove(0).stop().await;
    former.commit(write(3, "two")).await.unwrap();

    let log = retried(async || servers[1].data.open_events().await)
        .await
        .unwrap();
    assert_eq!(former.commit(write(0, "bad")).await, Err(Error::Fenced));
    assert_eq!(
        log.records().unwrap(),
        [("queue".to_owned(), Bytes::from("two"))]
    );
    let parts = vec![(FILE, 3, 3), (FILE, 0, 3)];
    assert_eq!(log.files().read(parts).await.unwrap(), "twoone");
    assert!(log.files().read(vec![(FILE, 4, 3)]).await.is_err());
}
