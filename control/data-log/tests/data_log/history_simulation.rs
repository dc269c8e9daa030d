//! Restores to random times, compared with the files that plain SQLite wrote. Meanwhile the log is compacted every few commits,
//! its leader stops, and the history is thinned and trimmed.

use std::cell::Cell;
use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::cluster::{Owner, Server, Site, name, retried};

const STEPS: usize = 150;

/// A content, which came to be between two times.
struct Version {
    sent: SystemTime,
    acknowledged: SystemTime,
    content: Vec<u8>,
}

/// Whether the database may have had this content at `time`.
fn had(versions: &[Version], time: SystemTime, content: &[u8]) -> bool {
    let first = versions
        .iter()
        .rposition(|one| one.acknowledged <= time)
        .unwrap_or(0);
    let mut candidates = versions[first..]
        .iter()
        .take_while(|one| one.sent <= time + Duration::from_micros(1));
    candidates.any(|one| one.content == content)
}

fn statement(random: &mut StdRng) -> String {
    let (key, fill) = (random.random_range(0..40), random.random_range('a'..='z'));
    let text = |length: u32| format!("printf('%.{length}c', '{fill}')");
    match random.random_range(0..20) {
        // Too large for one call.
        0 | 1 => format!("REPLACE INTO t VALUES (0, {})", text(1_100_000)),
        2 => format!("DELETE FROM t WHERE id <= {key}; VACUUM"),
        3 => format!("PRAGMA page_size = {}; VACUUM", 512 << (key % 6)),
        4 => "DROP TABLE t".to_owned(),
        _ => format!(
            "REPLACE INTO t VALUES ({key} + 1, {})",
            text(random.random_range(1..9000))
        ),
    }
}

fn leads(server: &Server) -> bool {
    let members = server.data.health().unwrap_or_default().members;
    members
        .iter()
        .any(|one| one.is_leader && one.server == server.control.status().member_id)
}

/// `EUSTON_DATA_SEEDS` sets the number of seeds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_restore_equals_what_plain_sqlite_had_at_that_time() {
    for seed in 0..std::env::var("EUSTON_DATA_SEEDS").map_or(1, |count| count.parse().unwrap()) {
        Box::pin(run(seed)).await;
    }
}

async fn run(seed: u64) {
    let (site, app, mut random) = (
        Site::with_history(80, [1250 << 10, 300 << 10][seed as usize % 2]),
        name("app"),
        StdRng::seed_from_u64(seed),
    );
    let (mut servers, mut stopped) = (
        Vec::from_iter(site.start(3).await.into_iter().enumerate()),
        None,
    );
    let mut owner = Owner::take(&servers[0].1, "a", &app).await;
    servers[0].1.keeps_history().await;
    let plain = site.dir(0).join("plain.db");
    let (mut versions, mut marks, mut compared) = (Vec::<Version>::new(), Vec::new(), 0);
    for step in 0..STEPS {
        let (at, sent) = (format!("seed {seed}, step {step}"), SystemTime::now());
        let server = &servers[random.random_range(0..servers.len())].1;
        // Drawn for every step, so that timing does not change later steps.
        let (action, share, choice) = (
            random.random_range(0..100),
            random.random::<f64>(),
            random.random_range(0..30),
        );
        match if step < 2 { 0 } else { action } {
            0..50 => {
                let sql = format!(
                    "PRAGMA synchronous = OFF; CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, v); {}",
                    statement(&mut random)
                );
                rusqlite::Connection::open(&plain)
                    .unwrap()
                    .execute_batch(&sql)
                    .unwrap();
                if choice < 15 {
                    retried(async || server.data.grant(&app, "a").await)
                        .await
                        .unwrap();
                }
                owner
                    .set(server, fs::read(&plain).unwrap())
                    .await
                    .expect(&at);
            }
            50..55 => marks.push((server.mark(&app).await, owner.content.clone())),
            55..67 if step > STEPS / 3 => {
                let now = sent + Duration::from_secs(choice);
                retried(async || server.data.maintain_history(now).await)
                    .await
                    .expect(&at);
            }
            67..73 => match stopped.take() {
                Some(number) => servers.push((number, site.restart(number).await)),
                None => {
                    let (number, leader) =
                        servers.remove(servers.iter().position(|(_, one)| leads(one)).unwrap_or(0));
                    leader.stop().await;
                    stopped = Some(number);
                }
            },
            _ => {
                let since = server.history(&app).await.since;
                assert!(
                    step > STEPS / 3 || since <= versions[0].acknowledged,
                    "{at}"
                );
                marks.retain(|(time, _)| *time >= since);
                let mark = marks
                    .get((share * marks.len() as f64) as usize)
                    .filter(|_| choice % 3 == 0)
                    .cloned();
                let any = since + sent.duration_since(since).unwrap().mul_f64(share);
                let second = UNIX_EPOCH
                    + Duration::from_secs(any.duration_since(UNIX_EPOCH).unwrap().as_secs());
                let to = mark.as_ref().map_or(
                    if choice % 3 == 1 {
                        second.max(since)
                    } else {
                        any
                    },
                    |mark| mark.0,
                );
                let attempts = Cell::new(0);
                let target = || {
                    if choice < 4 {
                        app.clone()
                    } else {
                        name(&format!("copy-{step}-{}", attempts.get()))
                    }
                };
                let restore = async || {
                    attempts.set(attempts.get() + 1);
                    server.data.restore(&app, to, Some(&target())).await
                };
                let restored = retried(restore).await.expect(&at).expect(&at);
                let content = server.export(&target()).await;
                assert!(
                    restored.time <= to && had(&versions, restored.time, &content),
                    "{at}"
                );
                assert!(
                    step > STEPS / 3 || to != second || restored.time == to,
                    "{at}"
                );
                assert!(
                    restored.skips_mark
                        || mark.is_none_or(|mark| restored.time == to && mark.1 == content),
                    "{at}"
                );
                compared += 1;
                if target() == app {
                    marks.extend(
                        (attempts.get() == 1)
                            .then(|| (restored.undo.unwrap(), owner.content.clone())),
                    );
                    assert_eq!(
                        owner.append(server, b"late").await.unwrap_err(),
                        euston_data::Error::Fenced,
                        "{at}"
                    );
                    owner = Owner::take(server, "a", &app).await;
                    assert!(
                        owner.ownership.must_wait && owner.content == content,
                        "{at}"
                    );
                    fs::write(&plain, content).unwrap();
                }
            }
        }
        if versions
            .last()
            .is_none_or(|last| last.content != owner.content)
        {
            versions.push(Version {
                sent,
                acknowledged: SystemTime::now(),
                content: owner.content.clone(),
            });
        }
    }
    assert!(compared > STEPS / 10, "seed {seed}");
    for (_, server) in &servers {
        assert!(server.export(&app).await == owner.content, "seed {seed}");
    }
    for (_, server) in servers {
        server.stop().await;
    }
}
