//! Progress under conditions that last: latency, slow disks, full disks. Nothing is healed before a request must succeed.

use std::sync::Arc;

use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{Faults, Happening, World};
use crate::command::{Command, FORMAT_READ_MAX};
use crate::error::Error;
use crate::member::DiskSpace;
use crate::node::Reply;
use crate::node::frame::Proposal;
use crate::node::reads::Waiting;
use crate::txn::Txn;

/// Between two requests of the load, in milliseconds.
const LOAD_EVERY: u64 = 200;
/// No request may take longer.
const GIVE_UP: u64 = 30_000;

/// Polls a request for its outcome.
type Poll = Box<dyn FnMut() -> Option<Result<(), Error>>>;

fn poll<T: 'static>(mut response: oneshot::Receiver<Result<T, Error>>) -> Poll {
    Box::new(move || match response.try_recv() {
        Ok(outcome) => Some(outcome.map(drop)),
        Err(TryRecvError::Empty) => None,
        Err(TryRecvError::Closed) => panic!("a request was dropped"),
    })
}

/// A constant round trip, and syncs that take between 80% and 100% of `sync`.
fn conditions(round_trip: u64, sync: u64) -> Faults {
    Faults {
        delay_min: round_trip / 2,
        delay_max: round_trip / 2,
        write_min: sync * 4 / 5,
        write_max: sync,
        ..Faults::default()
    }
}

impl World {
    /// A group without clients that has committed a write.
    fn quiet(seed: u64, faults: Faults) -> Self {
        let mut world = Self::new(seed, faults);
        let agenda = &mut world.agenda;
        agenda.retain(|_, happening| !matches!(happening, Happening::Client(_)));
        world.load(1);
        world
    }

    fn pass(&mut self, millis: u64) {
        let until = self.now + millis;
        while let Some(first) = self.agenda.first_entry().filter(|e| e.key().0 <= until) {
            let ((at, _), happening) = first.remove_entry();
            self.now = at;
            self.happen(happening);
            self.check_leaders();
            assert_eq!(self.failure, None, "at {at} ms");
        }
        self.now = until;
    }

    fn up(&self) -> Vec<u64> {
        let ids = self.nodes.keys().copied();
        ids.filter(|id| self.is_up(*id)).collect()
    }

    /// The latest term that had a leader, and that leader.
    fn leader(&self) -> (u64, u64) {
        let (term, id) = self.leaders.last_key_value().unwrap();
        (*term, *id)
    }

    fn propose(&mut self, id: u64, entry: Vec<u8>) -> Poll {
        let (reply, response) = oneshot::channel();
        self.drive(id, |core| {
            core.propose(Proposal::Command(entry.into()), Reply(reply), None);
            Ok(())
        });
        poll(response)
    }

    fn put(&mut self, id: u64) -> Poll {
        self.propose(id, Command::Txn(Txn::put("key", "value")).encode())
    }

    fn get(&mut self, id: u64) -> Poll {
        let (reply, response) = oneshot::channel();
        self.drive(id, |core| {
            core.read_index(Waiting { reply, _room: None });
            Ok(())
        });
        poll(response)
    }

    fn outcome(&mut self, mut request: Poll) -> Result<(), Error> {
        for _ in 0..GIVE_UP / 5 {
            match request() {
                Some(outcome) => return outcome,
                None => self.pass(5),
            }
        }
        panic!("no response within {GIVE_UP} ms");
    }

    /// Writes and reads on every running member for a while. All must succeed; returns the longest latency.
    fn load(&mut self, millis: u64) -> u64 {
        let began = self.now;
        let mut open: Vec<(u64, Poll)> = Vec::new();
        let mut longest = 0;
        while self.now < began + millis || !open.is_empty() {
            if self.now < began + millis && (self.now - began).is_multiple_of(LOAD_EVERY) {
                for id in self.up() {
                    open.push((self.now, self.put(id)));
                    open.push((self.now, self.get(id)));
                }
            }
            self.pass(10);
            open.retain_mut(|(sent, request)| {
                longest = longest.max(self.now - *sent);
                request().map(Result::unwrap).is_none()
            });
            assert!(longest < GIVE_UP, "no progress: {:?}", self.faults);
        }
        longest
    }

    fn kill(&mut self, id: u64) {
        self.nodes.get_mut(&id).unwrap().running = None;
    }
}

#[test]
fn requests_and_failover_make_progress_under_sustained_latency_and_slow_disks() {
    // Round trip, sync, the longest request, and the longest one across a failover; all in milliseconds.
    let cases = [
        (2, 2, 50, 400),
        (70, 2, 250, 1_000),
        (130, 2, 400, 1_800),
        (300, 2, 800, 4_000),
        (2, 300, 1_200, 3_000),
        (2, 1_000, 4_000, 8_000),
        (2, 1_500, 6_000, 12_000),
        (300, 1_000, 5_000, 12_000),
    ];
    let mut too_slow = Vec::new();
    for (round_trip, sync, request_max, failover_max) in cases {
        let (mut request, mut failover) = (0, 0);
        for seed in 0..8 {
            let mut world = World::quiet(seed, conditions(round_trip, sync));
            world.load(3_000);
            let before = world.leader();
            request = request.max(world.load(8_000));
            assert_eq!(world.leader(), before, "{:?}, seed {seed}", world.faults);
            // In the middle of a write, or idle.
            let _write = (seed % 2 == 0).then(|| world.put(before.1));
            world.pass(seed * 37);
            world.kill(before.1);
            failover = failover.max(world.load(2_000));
        }
        let line = format!("round trip {round_trip}, sync {sync}: {request}, failover {failover}");
        eprintln!("{line}");
        if request > request_max || failover > failover_max {
            too_slow.push(line);
        }
    }
    assert!(too_slow.is_empty(), "{too_slow:#?}");
}

#[test]
fn a_leader_is_elected_when_latency_rises_at_the_moment_of_a_failure() {
    for (round_trip, sync) in [(300, 2), (2, 300), (2, 1_000), (300, 1_000)] {
        for seed in 0..8 {
            let mut world = World::quiet(seed, conditions(2, 2));
            world.load(1_000);
            world.faults = Arc::new(conditions(round_trip, sync));
            world.kill(world.leader().1);
            let longest = world.load(1_000);
            assert!(longest < 18_000, "{round_trip} {sync} {seed}: {longest} ms");
        }
    }
}

#[test]
fn leadership_leaves_one_slow_disk_but_stays_when_all_become_slow() {
    for seed in 0..8 {
        let mut world = World::quiet(seed, conditions(2, 2));
        world.load(1_000);
        let (_, slow) = world.leader();
        world.nodes.get_mut(&slow).unwrap().slower_by = 1_500;
        world.load(2_000);
        let after = world.leader();
        assert_ne!(after.1, slow, "seed {seed}");
        world.nodes.get_mut(&slow).unwrap().slower_by = 0;
        world.load(1_000);
        world.faults = Arc::new(conditions(2, 1_500));
        world.load(10_000);
        assert_eq!(world.leader(), after, "seed {seed}");
    }
}

#[test]
fn one_full_disk_does_not_stop_the_others() {
    for seed in 1..4 {
        let mut world = World::quiet(seed, conditions(2, 2));
        let (_, full) = world.leader();
        world.set_space(full, DiskSpace::Full);
        world.load(1_000);
        let (_, leader) = world.leader();
        assert_ne!(leader, full);

        world.set_space(full, DiskSpace::Exhausted);
        world.pass(100);
        let write = world.put(leader);
        world.outcome(write).unwrap();
        let write = world.put(full);
        assert!(matches!(world.outcome(write), Err(Error::DiskFull { .. })));
        let read = world.get(full);
        let stale = world.outcome(read).unwrap_err();
        assert!(stale.to_string().contains("out of date"), "{stale}");

        world.set_space(full, DiskSpace::Available);
        world.pass(200);
        world.load(400);
    }
}

#[test]
fn a_group_of_full_disks_accepts_only_deletions_and_still_elects_leaders() {
    for space in [DiskSpace::Full, DiskSpace::Exhausted] {
        let mut world = World::quiet(1, conditions(2, 2));
        for id in world.up() {
            world.set_space(id, space);
        }
        world.pass(100);
        world.kill(world.leader().1);
        for id in world.up() {
            let (read, write) = (world.get(id), world.put(id));
            world.outcome(read).unwrap();
            let error = world.outcome(write).unwrap_err();
            assert!(matches!(error, Error::DiskFull { .. }), "{error}");
            assert!(!error.outcome_unknown());
            let deletion = crate::Txn::delete(crate::KeyRange::key("unused"));
            let deletion = world.propose(id, Command::Txn(deletion).encode());
            assert_eq!(world.outcome(deletion).is_ok(), space == DiskSpace::Full);
        }
        for id in world.up() {
            world.set_space(id, DiskSpace::Available);
        }
        world.pass(100);
        world.load(400);
    }
}

#[test]
fn a_command_in_a_format_that_members_cannot_read_is_not_proposed() {
    let mut world = World::quiet(1, conditions(2, 2));
    for id in world.up() {
        let mut entry = Command::Compact(1).encode();
        entry[0] = FORMAT_READ_MAX + 1;
        let write = world.propose(id, entry);
        let error = world.outcome(write).unwrap_err();
        assert!(error.to_string().contains("finish the upgrade"), "{error}");
    }
    world.load(400);
}
