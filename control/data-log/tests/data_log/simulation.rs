//! Seeded sequences of commits, takeovers, delayed calls, crashes and damage, compared with a model. The log is compacted
//! every few commits. The seed chooses the steps; the stores' own timing is real.

use std::fs;
use std::os::unix::fs::FileExt;

use euston_data::Error;
use euston_data::log::{CHUNK_BYTES, Call, Confirm, TAKEOVER_WAIT};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::cluster::{Owner, Site, data_files, flip, flip_newest, name};

const STEPS: usize = 120;

/// `EUSTON_DATA_SEEDS` sets the number of seeds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_acknowledged_commit_survives_and_no_former_owner_commits() {
    let seeds = std::env::var("EUSTON_DATA_SEEDS").map_or(2, |count| count.parse().unwrap());
    for seed in 0..seeds {
        Box::pin(run(seed)).await;
    }
}

async fn run(seed: u64) {
    let (site, name, mut random) = (
        Site::new(1),
        name("app.default"),
        StdRng::seed_from_u64(seed),
    );
    let mut servers: Vec<_> = site.start(3).await.into_iter().map(Some).collect();
    let mut owner = Owner::take(servers[0].as_ref().unwrap(), "a", &name).await;
    // Calls that can arrive again at any time, with the epoch of their owner.
    let mut sent: Vec<(u64, Call)> = Vec::new();
    for step in 0..STEPS {
        let running: Vec<_> = servers.iter().flatten().collect();
        let server = running[random.random_range(0..running.len())];
        let at = format!("seed {seed}, step {step}");
        match random.random_range(0..115) {
            0..60 => {
                let is_large = random.random_ratio(1, 20);
                let length = random.random_range(1..30_000) + usize::from(is_large) * CHUNK_BYTES;
                let data = vec![random.random(); length];
                let offset = random.random_range(0..100_000);
                let written = owner.write(server, (offset, &data), random.random_ratio(1, 5));
                let call = written.await.expect(&at);
                sent.push((owner.ownership.epoch, call));
            }
            60..70 => {
                let node = ["a", "b"][usize::from(random.random_ratio(1, 6))];
                let began = std::time::Instant::now();
                let next = Owner::take(server, node, &name).await;
                assert!(next.content == owner.content, "{at}");
                let has_waited = began.elapsed() >= TAKEOVER_WAIT;
                assert!(next.ownership.must_wait || has_waited, "{at}");
                assert!(next.ownership.epoch > owner.ownership.epoch, "{at}");
                let token = owner.ownership.token.clone();
                sent.push((owner.ownership.epoch, Call::Confirm(Confirm { token })));
                owner = next;
            }
            70..85 if !sent.is_empty() => {
                let (epoch, call) = sent[random.random_range(0..sent.len())].clone();
                let result = server.call("a", &name, call).await;
                let is_fenced = result == Err(Error::Fenced);
                assert_eq!(is_fenced, epoch < owner.ownership.epoch, "{at}: {result:?}");
            }
            85..92 => assert!(server.export(&name).await == owner.content, "{at}"),
            // One server at a time, so that an intact copy exists whichever server stops next.
            100.. if running.len() == 3 => {
                for server in running {
                    assert_eq!(server.verify().await, [], "{at}");
                }
                let number = random.random_range(0..3);
                if random.random_ratio(1, 10) {
                    servers[number].take().unwrap().stop().await;
                    flip_newest(&site.dir(number), "snapshots");
                    servers[number]
                        .insert(site.restart(number).await)
                        .joined()
                        .await;
                } else {
                    damage_files(&site, number, &mut random);
                }
            }
            _ => match servers.iter().position(Option::is_none) {
                Some(number) => servers[number] = Some(site.restart(number).await),
                None => {
                    let number = random.random_range(0..3);
                    // The server has the commit before it stops, and then loses the write to the file.
                    let server = servers[number].take().unwrap();
                    let before = snapshots(&site, number);
                    owner.write(&server, (0, b"last"), false).await.expect(&at);
                    server.stop().await;
                    if before.is_some() && snapshots(&site, number) == before {
                        lose_first_bytes(&site, number);
                    }
                }
            },
        }
    }
    for (number, server) in servers.iter_mut().enumerate() {
        if server.is_none() {
            *server = Some(site.restart(number).await);
        }
    }
    for server in servers.iter().flatten() {
        assert!(server.export(&name).await == owner.content, "seed {seed}");
    }
    for server in servers.into_iter().flatten() {
        server.stop().await;
    }
}

fn damage_files(site: &Site, number: usize, random: &mut StdRng) {
    for path in data_files(&site.dir(number)) {
        let size = path.metadata().unwrap().len();
        let at = random.random_range(0..size.max(1));
        match random.random_range(0..5) {
            0 | 1 if size > 0 => flip(&path, at),
            2 if size > 0 => flip(&path.with_extension("crc"), at / 4096 * 4),
            3 => fs::File::options()
                .write(true)
                .open(path)
                .unwrap()
                .set_len(at)
                .unwrap(),
            _ => fs::remove_file(path).unwrap(),
        }
    }
}

/// The names of a member's snapshots, if it has only complete ones.
fn snapshots(site: &Site, number: usize) -> Option<Vec<std::ffi::OsString>> {
    let dir = site.dir(number).join("data-log/store/snapshots");
    let names = dir.read_dir().ok()?.map(|entry| entry.unwrap().file_name());
    let names: Vec<_> = names.collect();
    let is_complete = |name: &std::ffi::OsString| name.to_string_lossy().ends_with(".snapshot");
    names.iter().all(is_complete).then_some(names)
}

/// What a power cut can do to a write that no snapshot covers.
fn lose_first_bytes(site: &Site, number: usize) {
    for entry in site
        .dir(number)
        .join("data-log/store/files")
        .read_dir()
        .unwrap()
    {
        let file = fs::File::options().write(true).open(entry.unwrap().path());
        file.unwrap().write_all_at(b"torn", 0).unwrap();
    }
}
