//! Damaged blocks and damaged members.

use std::fs;
use std::path::PathBuf;

use euston_data::Error;
use euston_data::log::{Call, ObjectName, PutObject, ReadObject};
use euston_data_log::{EventChanges, FileId, FileOp, MemberState, Subject};
use futures::{StreamExt, stream};

use crate::cluster::{Owner, Server, Site, data_files, flip, flip_newest, name, retried, until};

const BLOCK: u64 = 4096;
const SIZE: usize = 100_000;

/// Servers that all have a database of [`SIZE`] bytes, which replaying their logs does not write.
async fn start(site: &Site, count: usize) -> (Vec<Server>, Owner) {
    let servers = site.start(count).await;
    let mut owner = Owner::take(&servers[0], "a", &name("app")).await;
    let content: Vec<_> = (0..SIZE).map(|at| (at % 251) as u8).collect();
    owner.append(&servers[0], &content).await.unwrap();
    for (number, server) in servers.iter().enumerate() {
        server.export(&owner.name).await;
        // A running member replaces a damaged snapshot.
        flip_newest(&site.dir(number), "snapshots");
        assert_eq!(server.verify().await, []);
    }
    (servers, owner)
}

fn file(site: &Site, number: usize, size: usize) -> PathBuf {
    let mut files = data_files(&site.dir(number)).into_iter();
    files
        .find(|path| path.metadata().unwrap().len() == size as u64)
        .unwrap()
}

fn metric(server: &Server, name: &str) -> u64 {
    let (text, prefix) = (server.data.metrics(), format!("euston_data_log_{name} "));
    text.lines()
        .find_map(|line| line.strip_prefix(&prefix))
        .unwrap()
        .parse()
        .unwrap()
}

async fn backup(server: &Server) -> (Vec<u8>, Vec<Subject>) {
    let mut backup = retried(async || server.data.backup().await)
        .await
        .unwrap()
        .unwrap();
    let bytes = backup
        .by_ref()
        .map(Result::unwrap)
        .collect::<Vec<_>>()
        .concat();
    (
        bytes,
        Vec::from_iter(server.data.damaged_in(&backup).unwrap()),
    )
}

async fn is_damaged(server: &Server, remedy: &str) {
    until("the damage is reported", async || {
        match server.data.health() {
            Some(health)
                if health.state == MemberState::Damaged && health.reason.contains(remedy) =>
            {
                Ok(())
            }
            other => Err(other),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_read_repairs_a_block_and_transfers_only_that() {
    let site = Site::new(60);
    let (servers, owner) = start(&site, 3).await;
    let damage_all =
        || (0..3).for_each(|number| flip(&file(&site, number, SIZE), number as u64 * BLOCK));
    damage_all();
    assert!(Owner::take(&servers[0], "a", &owner.name).await.content == owner.content);
    assert!(servers[1].export(&owner.name).await == owner.content);
    until("a complete backup", async || {
        backup(&servers[2]).await.1.pop().map_or(Ok(()), Err)
    })
    .await;
    for (number, server) in servers.iter().enumerate() {
        assert!(fs::read(file(&site, number, SIZE)).unwrap() == owner.content);
        assert_eq!(metric(server, "repaired_bytes_total"), BLOCK);
        // An election can make it repeat a request.
        let received = metric(server, "repair_received_bytes_total");
        assert!((BLOCK..3 * BLOCK).contains(&received), "{received}");
    }

    let (server, blobs) = (&servers[0], name("blobs"));
    let call = async |call| server.call("a", &blobs, call).await.unwrap();
    let object = ObjectName {
        container: "c".into(),
        object: "o".into(),
    };
    call(Call::CreateContainer("c".into())).await;
    let upload = server
        .upload(&blobs, &Default::default(), b"blob")
        .await
        .unwrap();
    call(Call::PutObject(PutObject {
        name: object.clone(),
        upload,
        ..PutObject::default()
    }))
    .await;
    let content = call(Call::StatObject(object)).await.info.unwrap().content;
    fs::remove_file(file(&site, 0, 4)).unwrap();
    assert_eq!(
        call(Call::ReadObject(ReadObject {
            content,
            offset: 0,
            length: 4
        }))
        .await
        .data,
        "blob"
    );

    let mut events = retried(async || server.data.open_events().await)
        .await
        .unwrap();
    let append = |at| EventChanges {
        records: Vec::new(),
        files: vec![FileOp::Write(FileId(7), at, "event".into())],
    };
    events.commit(append(0)).await.unwrap();
    flip(&file(&site, 0, 5), 1);
    events.commit(append(5)).await.unwrap();
    let read = retried(async || events.files().read(vec![(FileId(7), 0, 10)]).await);
    assert_eq!(read.await.unwrap(), "eventevent");

    damage_all();
    assert!(site.join(3, server).await.export(&owner.name).await == owner.content);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_repairs_unread_damage_and_continues_after_a_restart() {
    let site = Site::new(61);
    let (mut servers, mut owner) = start(&site, 2).await;
    owner
        .write(&servers[1], (1 << 20, b"end"), false)
        .await
        .unwrap();
    let path = file(&site, 1, owner.content.len());
    let id = path.file_name().unwrap().to_str().unwrap();
    for (chunk, scrubbed, repaired) in [(1, 3, 0), (0, (1 << 20) + 3, BLOCK)] {
        servers.pop().unwrap().stop().await;
        flip(&path, chunk);
        fs::write(
            site.dir(1).join("data-log/SCRUB"),
            format!("{id} {chunk} 0"),
        )
        .unwrap();
        servers.push(site.restart(1).await);
        until("the end of the pass", async || {
            let is_done = servers[1].data.health().is_some_and(|health| {
                health.scrub.completed_at.is_some() && health.damage.is_empty()
            });
            is_done.then_some(()).ok_or(())
        })
        .await;
        let found =
            ["scrubbed_bytes_total", "repaired_bytes_total"].map(|name| metric(&servers[1], name));
        assert_eq!(found, [scrubbed, repaired]);
    }
    assert!(fs::read(path).unwrap() == owner.content);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_waits_for_the_server_with_the_last_intact_copy() {
    let site = Site::new(62);
    let (mut servers, owner) = start(&site, 3).await;
    servers.pop().unwrap().stop().await;
    (0..2).for_each(|number| flip(&file(&site, number, SIZE), 9));
    let damage = retried(async || servers[0].data.verify().await)
        .await
        .unwrap();
    assert!(damage.len() == 1 && !damage[0].is_lost, "{damage:?}");
    assert!(
        servers[0]
            .try_export(&owner.name)
            .await
            .unwrap_err()
            .is_transient()
    );
    let _returned = site.restart(2).await;
    until("the repair", async || {
        servers[0]
            .data
            .health()
            .unwrap()
            .damage
            .pop()
            .map_or(Ok(()), Err)
    })
    .await;
    assert!(fs::read(file(&site, 0, SIZE)).unwrap() == owner.content);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_an_intact_copy_only_that_database_is_affected() {
    let (site, elsewhere) = (Site::new(63), Site::new(64));
    let (mut servers, Owner { name: lost, .. }) = start(&site, 1).await;
    let mut other = Owner::take(&servers[0], "a", &name("other")).await;
    other.append(&servers[0], b"intact").await.unwrap();
    servers.remove(0).stop().await;
    flip(&file(&site, 0, SIZE), 9);
    let subjects = [Subject::Database(lost.clone())];
    assert_eq!(
        euston_data_log::check(&site.dir(0)).unwrap().unwrap().1,
        subjects
    );

    let first = site.restart(0).await;
    let joined = site.join(1, &first).await;
    let (bytes, damaged) = backup(&joined).await;
    assert_eq!(damaged, subjects);
    euston_data_log::restore(&bytes[..], &elsewhere.dir(0)).unwrap();
    let restored = elsewhere.start(1).await.remove(0);
    for server in [&first, &joined, &restored] {
        assert_eq!(server.export(&other.name).await, b"intact");
        assert_eq!(server.data.health().unwrap().damage[0].subject, subjects[0]);
        let error = retried(async || server.try_export(&lost).await)
            .await
            .unwrap_err();
        assert!(
            matches!(&error, Error::Invalid(why) if why.contains("team/app is damaged")),
            "{error}"
        );
    }
    assert_eq!(metric(&restored, "lost_files"), 1);

    let mut file = b"SQLite format 3\0\x02\0".to_vec();
    file.resize(512, 0);
    let content = || stream::iter([Ok(file.clone().into())]).boxed();
    retried(async || first.data.import(&lost, true, 512, content()).await)
        .await
        .unwrap();
    assert_eq!(joined.export(&lost).await, file);
    let mut begun = restored.data.backup().await.unwrap().unwrap();
    restored
        .data
        .delete_if(&lost, async { Ok(true) })
        .await
        .unwrap();
    for server in [&first, &joined, &restored] {
        assert_eq!(server.data.health().unwrap().damage, []);
    }

    for deleted in restored.data.deleted(None).await.unwrap() {
        restored.data.purge(&deleted).await.unwrap();
    }
    until("the file is removed", async || {
        (metric(&restored, "lost_files") == 0)
            .then_some(())
            .ok_or(())
    })
    .await;
    begun.by_ref().for_each(|chunk| drop(chunk.unwrap()));
    assert_eq!(
        Vec::from_iter(restored.data.damaged_in(&begun).unwrap()),
        subjects
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_member_fetches_a_new_copy() {
    let site = Site::new(65);
    let (mut servers, mut owner) = start(&site, 3).await;
    let dir = site.dir(2).join("data-log");
    let identity = || fs::read(dir.join("store/MEMBER"));
    for part in ["snapshots", "log", "SERVER", "store/MEMBER", "store/files"] {
        let before = identity().unwrap();
        if part == "store/files" {
            fs::remove_dir_all(dir.join(part)).unwrap();
        } else {
            servers.pop().unwrap().stop().await;
            match part {
                "snapshots" | "log" => flip_newest(&site.dir(2), part),
                _ => fs::remove_file(dir.join(part)).unwrap(),
            }
            owner.append(&servers[0], part.as_bytes()).await.unwrap();
            servers.push(site.restart(2).await);
        }
        until(part, async || {
            let is_replaced = identity().is_ok_and(|now| now != before)
                && !dir.with_extension("damaged").exists();
            is_replaced.then_some(()).ok_or(servers[2].data.health())
        })
        .await;
        servers[2].joined().await;
        assert!(
            servers[2].export(&owner.name).await == owner.content,
            "{part}"
        );
    }
    assert!(!dir.with_extension("old").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_damaged_members_keep_their_copies_and_give_an_outdated_one_no_quorum() {
    let site = Site::new(66);
    let (mut servers, mut owner) = start(&site, 3).await;
    servers.pop().unwrap().stop().await;
    owner.append(&servers[0], b"only on two").await.unwrap();
    for (number, server) in servers.into_iter().enumerate() {
        server.stop().await;
        flip_newest(&site.dir(number), "snapshots");
    }
    let servers = [
        site.restart(0).await,
        site.restart(1).await,
        site.restart(2).await,
    ];
    for server in &servers[..2] {
        is_damaged(server, "force-new").await;
    }
    assert!(servers[2].try_export(&owner.name).await.is_err());
    flip_newest(&site.dir(0), "snapshots");
    for server in &servers {
        assert!(server.export(&owner.name).await == owner.content);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_server_rewrites_a_damaged_log_and_never_gives_up_its_copy() {
    let site = Site::new(67);
    let (mut servers, mut owner) = start(&site, 1).await;
    owner.append(&servers[0], b"in the log").await.unwrap();
    flip_newest(&site.dir(0), "log");
    servers[0].verify().await;
    servers.remove(0).stop().await;

    let (dir, away) = (site.dir(0).join("data-log"), site.dir(0).join("unmounted"));
    fs::rename(&dir, &away).unwrap();
    let server = site.restart(0).await;
    is_damaged(&server, "is missing").await;
    server.stop().await;
    fs::rename(away, dir).unwrap();
    flip_newest(&site.dir(0), "snapshots");
    let server = site.restart(0).await;
    is_damaged(&server, "so restore a backup").await;
    flip_newest(&site.dir(0), "snapshots");
    assert!(server.export(&owner.name).await == owner.content);
}

#[test]
fn a_copy_that_is_set_aside_does_not_replace_an_earlier_one() {
    let dir = tempfile::tempdir().unwrap();
    let moved = ["first", "second"].map(|content| {
        fs::create_dir_all(dir.path().join("data-log").join(content)).unwrap();
        euston_data_log::set_aside(dir.path())
            .unwrap()
            .join(content)
    });
    assert!(moved.iter().all(|path| path.exists()), "{moved:?}");
}
