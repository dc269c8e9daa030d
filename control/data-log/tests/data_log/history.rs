//! The bounds of history, and deleted databases.

use std::time::{Duration, SystemTime};

use euston_data::log::{Call, ListObjects, ObjectName, PutObject, ReadObject, Release};
use euston_data::{Error, Name};
use futures::future::ok;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::cluster::{Owner, Server, Site, WEEK, data_files, file_count, flip, name};

const PAGE: usize = 4096;

/// Pages that cannot be compressed.
fn noise(seed: u64, pages: usize) -> Vec<u8> {
    let mut data = vec![0; pages * PAGE];
    StdRng::seed_from_u64(seed).fill(&mut data[..]);
    data
}

async fn start(site: &Site, pages: usize) -> (Server, Owner) {
    let server = site.start(1).await.remove(0);
    let mut owner = Owner::take(&server, "a", &name("app")).await;
    server.keeps_history().await;
    let mut content = b"SQLite format 3\0\x10\0".to_vec();
    content.extend(&noise(0, pages)[content.len()..]);
    owner.append(&server, &content).await.unwrap();
    (server, owner)
}

async fn maintain(server: &Server, after: Duration) {
    for _ in 0..3 {
        server
            .data
            .maintain_history(SystemTime::now() + after)
            .await
            .unwrap();
    }
}

async fn content_at(server: &Server, of: &Name, time: SystemTime) -> Option<Vec<u8>> {
    let copy = name(&format!("copy-{}", server.data.list().await.unwrap().len()));
    server.data.restore(of, time, Some(&copy)).await.unwrap()?;
    Some(server.export(&copy).await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_takes_the_changed_pages_and_is_thinned_before_it_is_shortened() {
    let site = Site::with_history(81, 100 * PAGE as u64);
    let ((server, mut owner), app) = (start(&site, 80).await, name("app"));
    let pages = async || server.history(&app).await.bytes as usize / PAGE;
    let mut marks = Vec::new();
    for round in 0..120 {
        if round % 50 == 0 {
            marks.push((server.mark(&app).await, owner.content.clone()));
        }
        server.data.grant(&app, "a").await.unwrap();
        owner
            .write(&server, (PAGE, &noise(round + 1, 1)), false)
            .await
            .unwrap();
    }
    assert!((120..200).contains(&pages().await));
    maintain(&server, WEEK / 2).await;
    assert!(pages().await < 100 && !server.history(&app).await.is_shortened);

    // The files that restores replace exceed the budget, but differ in one page.
    let token = owner.ownership.token.clone();
    server
        .call("a", &app, Call::Release(Release { token }))
        .await
        .unwrap();
    for at in 0..3 {
        let before = server.export(&app).await;
        let restored = server.data.restore(&app, marks[at].0, Some(&app)).await;
        marks.push((restored.unwrap().unwrap().undo.unwrap(), before));
    }
    maintain(&server, Duration::ZERO).await;
    assert!(pages().await < 100);
    for (time, content) in &marks {
        assert!(content_at(&server, &app, *time).await.as_ref() == Some(content));
    }

    let mut owner = Owner::take(&server, "a", &app).await;
    for round in 0..3 {
        marks.push((server.mark(&app).await, owner.content.clone()));
        owner
            .write(&server, (PAGE, &noise(round + 200, 79)), false)
            .await
            .unwrap();
    }
    maintain(&server, Duration::ZERO).await;
    let (time, content) = marks.pop().unwrap();
    assert_eq!(pages().await, 79);
    assert!(server.history(&app).await.is_shortened);
    assert!(content_at(&server, &app, marks[0].0).await.is_none());
    assert!(content_at(&server, &app, time).await == Some(content));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_and_deleted_databases_are_in_backups_and_expire_without_a_trace() {
    let (site, elsewhere) = (
        Site::with_history(82, 1 << 30),
        Site::with_history(83, 1 << 30),
    );
    let ((server, mut owner), app) = (start(&site, 600).await, name("app"));
    let (time, before) = (server.mark(&app).await, owner.content.clone());
    owner
        .write(&server, (PAGE, &vec![2; 299 * PAGE]), true)
        .await
        .unwrap();
    assert!(Owner::take(&server, "a", &app).await.content == owner.content);
    server.data.delete_if(&app, ok(true)).await.unwrap();
    maintain(&server, WEEK / 2).await;

    let backup = server.data.backup().await.unwrap().unwrap();
    let backup = Vec::from_iter(backup.map(Result::unwrap)).concat();
    euston_data_log::restore(&backup[..], &elsewhere.dir(0)).unwrap();
    let restored = elsewhere.start(1).await.remove(0);
    restored.keeps_history().await;
    let (deleted, renamed) = (restored.data.deleted(None).await.unwrap(), name("renamed"));
    restored
        .data
        .undelete(&deleted[0], &renamed, false)
        .await
        .unwrap();
    assert!(restored.export(&renamed).await == owner.content);
    assert!(content_at(&restored, &renamed, time).await == Some(before));

    for server in [&server, &restored] {
        maintain(server, WEEK).await;
    }
    let files = data_files(&elsewhere.dir(0)).into_iter();
    let bytes: u64 = files.map(|path| path.metadata().unwrap().len()).sum();
    assert_eq!(
        (file_count(&site.dir(0)), bytes as usize),
        (0, (300 + 600) * PAGE)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_page_ends_the_history_instead_of_refusing_its_write() {
    let site = Site::with_history(84, 1 << 30);
    let (server, mut owner) = start(&site, 3).await;
    let time = server.mark(&owner.name).await;
    flip(&data_files(&site.dir(0))[0], PAGE as u64);
    owner
        .write(&server, (PAGE, &[2; PAGE]), false)
        .await
        .unwrap();
    assert!(server.export(&owner.name).await == owner.content);
    assert!(content_at(&server, &owner.name, time).await.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_blob_store_changes_places_with_its_successor() {
    let (site, blobs) = (Site::with_history(85, 1 << 30), name("blobs"));
    let server = site.start(1).await.remove(0);
    let call = async |call| server.call("a", &blobs, call).await.unwrap();
    let object = |number: usize| ObjectName {
        container: "c".into(),
        object: number.to_string(),
    };
    let fill = async |count, data: &'static str| {
        call(Call::CreateContainer("c".into())).await;
        for name in (0..count).map(object) {
            call(Call::PutObject(PutObject {
                name,
                data: data.into(),
                ..PutObject::default()
            }))
            .await;
        }
    };
    let found = async || {
        let content = call(Call::StatObject(object(0)))
            .await
            .info
            .unwrap()
            .content;
        let list = Call::ListObjects(ListObjects {
            container: "c".into(),
            after: String::new(),
        });
        (
            call(list).await.names.len(),
            call(Call::ReadObject(ReadObject {
                content,
                offset: 0,
                length: 9,
            }))
            .await
            .data,
        )
    };
    let last = async || server.data.deleted(Some("team")).await.unwrap().remove(0);
    fill(200, "old").await;
    server.keeps_history().await;
    server.data.delete_if(&blobs, ok(true)).await.unwrap();
    fill(2, "new").await;
    let refused = server.data.undelete(&last().await, &blobs, false).await;
    assert!(matches!(refused, Err(Error::Invalid(_))), "{refused:?}");
    for expected in [(200, "old".into()), (2, "new".into())] {
        server
            .data
            .undelete(&last().await, &blobs, true)
            .await
            .unwrap();
        assert_eq!(found().await, expected);
    }
    server.data.purge(&last().await).await.unwrap();
    assert_eq!(
        (
            file_count(&site.dir(0)),
            server.data.deleted(None).await.unwrap().len()
        ),
        (2, 0)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_marked_change_above_the_budget_can_be_undone_for_an_hour() {
    let site = Site::with_history(89, 10 * PAGE as u64);
    let ((server, mut owner), app) = (start(&site, 80).await, name("app"));
    let (time, before) = (server.mark(&app).await, owner.content.clone());
    owner
        .write(&server, (PAGE, &vec![2; 79 * PAGE]), false)
        .await
        .unwrap();
    maintain(&server, Duration::from_secs(3000)).await;
    assert!(content_at(&server, &app, time).await == Some(before));
    maintain(&server, Duration::from_secs(3700)).await;
    assert!(content_at(&server, &app, time).await.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_histories_of_a_namespace_share_four_times_its_quota() {
    let site = Site::with_history(180, 1 << 40);
    let (server, first) = start(&site, 10).await;
    server.catalog.limits.lock().unwrap().namespace_bytes = 20 * PAGE as u64;
    let mut owners = [first, Owner::take(&server, "a", &name("second")).await];
    for round in 1..9 {
        for owner in &mut owners {
            server.data.grant(&owner.name, "a").await.unwrap();
            owner
                .write(&server, (PAGE, &noise(round, 9)), false)
                .await
                .unwrap();
        }
    }
    maintain(&server, Duration::ZERO).await;
    let all = server.data.histories(None).await.unwrap();
    assert!(
        all.iter()
            .all(|one| !one.is_shortened && one.bytes >= 18 * PAGE as u64),
        "{all:?}"
    );
    assert!(
        all.iter().map(|one| one.bytes).sum::<u64>() <= 80 * PAGE as u64,
        "{all:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_point_that_did_not_fit_is_reported() {
    let site = Site::with_history(181, 40 * PAGE as u64);
    let ((server, mut owner), mut marks) = (start(&site, 11).await, Vec::new());
    for round in 1..7 {
        marks.push(server.mark(&owner.name).await);
        owner
            .write(&server, (PAGE, &noise(round, 10)), false)
            .await
            .unwrap();
    }
    maintain(&server, Duration::ZERO).await;
    let mut lost = Vec::new();
    for mark in marks {
        let found = server
            .data
            .restore(&owner.name, mark, None)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(found.skips_mark, found.time != mark);
        lost.push(found.skips_mark);
    }
    assert!(!lost[0] && !lost[5] && lost.contains(&true), "{lost:?}");
}
