//! A deterministic simulation of whole groups: the real members' core, without threads, time or
//! I/O. The network delays, loses, duplicates and partitions, and disks tear and fail. The same
//! seed gives the same run.
//!
//! A run ends with all faults healed. Then all members must hold the same state, every response
//! must be correct ([`history`]), and every watcher must have seen every change once and in order.
//!
//! `EUSTON_SIM_SEEDS=FROM..TO` runs other seeds than the default ones.

mod disk;
mod history;
mod world;

use std::env;
use std::panic::{AssertUnwindSafe, catch_unwind};

use world::World;

/// Seeds run by default.
const SEEDS: std::ops::Range<u64> = 0..1000;
/// Seeds that once found a bug, kept.
/// - 97: a new leader did not know a lease whose grant it had yet to apply, and said that it had ended.
/// - 100: a command sent twice was refused the second time, taken for not done, and done again by the next leader.
/// - 4497: a member's question for a read arrived twice, and old answers to it confirmed younger reads of a deposed leader.
const FOUND: &[u64] = &[97, 100, 4497];

/// The faults to inject, and their rates.
#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    /// Probability that a frame is lost.
    loss: f64,
    /// Probability that a frame arrives twice.
    repeat: f64,
    /// Virtual milliseconds that a frame takes at least, and never less than 1.
    delay_min: u64,
    /// Virtual milliseconds that a frame takes at most.
    delay_max: u64,
    /// Probability that a write fails.
    disk: f64,
    /// Virtual milliseconds that a write takes at least, and never less than 1.
    write_min: u64,
    /// Virtual milliseconds that a write takes at most, apart from occasional stalls.
    write_max: u64,
    /// Milliseconds between two disturbances (crash, partition, pause), about; 0 for none.
    disturbance_every: u64,
    /// Whether disturbances also fill and free disks.
    full_disks: bool,
    planted: Option<Planted>,
}

/// A deliberately injected bug. The simulation must detect each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Planted {
    /// Writes are not synced.
    SkippedSyncs,
    /// Members respond before the data is synced.
    EarlyAnswers,
    /// Reads skip the leadership confirmation.
    StaleReads,
    /// Members forget whom they voted for when they crash.
    ForgottenVotes,
    /// Members vote for any candidate, however far behind.
    UncheckedVotes,
    /// A resent command is applied again.
    RepeatedWrites,
    /// A watch leaves out a change.
    LostEvents,
    /// The clocks of members jump.
    JumpingClocks,
    /// A member's state is changed by something that is not in the log.
    StrayWrites,
}

impl Faults {
    fn is(&self, planted: Planted) -> bool {
        self.planted == Some(planted)
    }

    /// A mix of faults that depends on the seed, so that there are both calm and rough runs.
    fn mixture(seed: u64) -> Self {
        let level = |of: &[f64]| of[(seed / 7 % of.len() as u64) as usize];
        Self {
            loss: [0.0, 0.01, 0.1][(seed % 3) as usize],
            repeat: [0.0, 0.05][(seed % 2) as usize],
            delay_max: [2, 10, 60][(seed / 3 % 3) as usize],
            disk: level(&[0.0, 0.001, 0.01]),
            write_max: [1, 8, 40][(seed / 2 % 3) as usize],
            disturbance_every: [0, 3000, 800, 300][(seed / 5 % 4) as usize],
            full_disks: seed % 11 < 3,
            ..Self::default()
        }
    }
}

fn seeds() -> std::ops::Range<u64> {
    let Ok(given) = env::var("EUSTON_SIM_SEEDS") else {
        return SEEDS;
    };
    let parse = || {
        let (from, to) = given.split_once("..")?;
        Some(from.parse().ok()?..to.parse().ok()?)
    };
    parse().unwrap_or_else(|| panic!("EUSTON_SIM_SEEDS is {given:?}, must be FROM..TO"))
}

fn run(seed: u64, faults: Faults) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(|| World::new(seed, faults).run()))
        .unwrap_or_else(|_| Err("a member panicked; see above".to_owned()))
}

#[test]
fn groups_keep_their_word_whatever_happens() {
    for seed in FOUND.iter().copied().chain(seeds()) {
        if let Err(what) = run(seed, Faults::mixture(seed)) {
            panic!("seed {seed}: {what}");
        }
    }
}

/// Seeds within which an injected bug must be detected.
const FOUND_WITHIN: u64 = 200;

#[test]
fn every_planted_mistake_is_found_by_the_check_that_is_there_for_it() {
    let lost = "an acknowledged write is lost";
    let differ = "long after all was healed";
    let shown = "the watch of client";
    check(Planted::SkippedSyncs, &[lost, "had acknowledged"]);
    check(Planted::EarlyAnswers, &[lost, "had acknowledged"]);
    check(Planted::StaleReads, &["is stale"]);
    check(Planted::ForgottenVotes, &["both led", lost]);
    check(Planted::UncheckedVotes, &[lost, differ, shown]);
    check(Planted::RepeatedWrites, &["was written twice"]);
    check(Planted::LostEvents, &[shown]);
    check(Planted::JumpingClocks, &["before its time"]);
    check(Planted::StrayWrites, &[differ]);
}

/// Injects a bug and runs seeds until a check fails with one of the expected messages.
fn check(planted: Planted, expect: &[&str]) {
    let verbose = env::var_os("EUSTON_SIM_VERBOSE").is_some();
    let faults = Faults {
        disturbance_every: 300,
        delay_max: 10,
        loss: 0.01,
        write_max: 8,
        planted: Some(planted),
        ..Faults::default()
    };
    let found = (0..FOUND_WITHIN).find_map(|seed| {
        let what = run(seed, faults.clone()).err()?;
        if verbose {
            eprintln!("{planted:?}, seed {seed}: {what}");
        }
        expect
            .iter()
            .any(|words| what.contains(words))
            .then_some(())
    });
    assert!(
        found.is_some(),
        "{FOUND_WITHIN} seeds did not notice {planted:?}"
    );
}
