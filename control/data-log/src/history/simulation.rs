//! Runs the recording, the planner and the rewrites on simulated time, with keys and files in memory.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::io::{self, Cursor, Read, Seek};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use euston_data::log::{Append, Extent};
use euston_data::{Error, Name};
use raft_store::{FileId, FileOp, KeyRange, KeyValue, Op};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::plan::{self, Planner, Step};
use super::survey::{self, Item};
use crate::catalog::{Limits, Retention};
use crate::decide::Transaction;
use crate::decide::history::{self, Images, Recorded, Recorder, Saved};
use crate::records::clock::CLOCK;
use crate::records::history::{Point, SECOND, Segment};
use crate::records::{self, Database};
use crate::undo::{self, Difference, Files, Overlay, Rewrite};

const PAGE: usize = 4096;
const HOUR: u64 = 3600 * SECOND;
const DAY: u64 = 24 * HOUR;
const START: u64 = 20_000 * DAY;

struct Memory {
    name: Name,
    keys: RefCell<BTreeMap<Bytes, Bytes>>,
    files: RefCell<HashMap<FileId, Vec<u8>>>,
    dir: PathBuf,
}

impl Files for Memory {
    fn open(&self, segment: &Segment) -> io::Result<impl Read + Seek> {
        Ok(Cursor::new(
            self.files.borrow()[&records::file_id(&segment.file).unwrap()].clone(),
        ))
    }

    fn append(&self, part: Append) -> io::Result<()> {
        self.update(|tx| {
            tx.put(records::upload(&self.name, &part.upload), &());
            tx.change_file(FileOp::Write(
                records::file_id(&part.upload)?,
                part.offset,
                part.data,
            ));
            Ok(())
        });
        Ok(())
    }

    fn scratch_dir(&self) -> &Path {
        &self.dir
    }
}

impl Memory {
    fn update<T>(&self, decide: impl FnOnce(&mut Transaction) -> Result<T, Error>) -> T {
        let read = |range, _| {
            let KeyRange::Key(key) = range else {
                panic!("{range:?}")
            };
            let value = self.keys.borrow().get(&key).cloned();
            Ok(Vec::from_iter(value.map(|value| KeyValue {
                value,
                ..KeyValue::default()
            })))
        };
        let mut tx = Transaction::new(&read, 0, 0);
        let value = decide(&mut tx).unwrap();
        let (txn, file_ops) = tx.finish().unwrap_or_default();
        let (mut keys, mut files) = (self.keys.borrow_mut(), self.files.borrow_mut());
        for op in txn.success {
            match op {
                Op::Put { key, value, .. } => keys.insert(key, value),
                Op::Delete {
                    range: KeyRange::Key(key),
                    ..
                } => keys.remove(&key),
                other => panic!("{other:?}"),
            };
        }
        for op in file_ops {
            match op {
                FileOp::Write(id, at, data) => {
                    let file = files.entry(id).or_default();
                    assert_eq!(file.len() as u64, at);
                    file.extend_from_slice(&data);
                }
                FileOp::Remove(id) => drop(files.remove(&id).unwrap()),
                other => panic!("{other:?}"),
            }
        }
        value
    }
}

/// A database with one row of random bytes in each page.
struct Simulation {
    memory: Memory,
    retention: Retention,
    random: StdRng,
    now: u64,
    saved: Saved,
    content: Vec<u8>,
    /// The time, the offset and the former bytes of each change.
    changes: Vec<(u64, usize, Box<[u8]>)>,
}

impl Simulation {
    fn new(rows: usize, budget_pages: Option<usize>) -> Self {
        let (mut random, mut content) = (StdRng::seed_from_u64(rows as u64), vec![0; rows * PAGE]);
        random.fill(&mut content[..]);
        content[..18].copy_from_slice(b"SQLite format 3\0\x10\0");
        let memory = Memory {
            name: Name::new("a", "b").unwrap(),
            keys: RefCell::default(),
            files: RefCell::default(),
            dir: std::env::temp_dir(),
        };
        let limits = Limits {
            database_bytes: u64::MAX,
            namespace_bytes: u64::MAX,
        };
        let retention = Retention::new(
            Duration::from_micros(7 * DAY),
            budget_pages.map(|pages| (pages * PAGE) as u64),
            limits,
        );
        memory.update(|tx| {
            tx.put(CLOCK.into(), &());
            tx.put(
                records::database(&memory.name),
                &Database {
                    size: content.len() as u64,
                    file: records::random_id(),
                    ..Database::default()
                },
            );
            Ok(())
        });
        let new = Self {
            memory,
            retention,
            random,
            now: START,
            saved: Saved::default(),
            content,
            changes: Vec::new(),
        };
        new.switch(false);
        new
    }

    fn switch(&self, is_mark: bool) -> Option<u64> {
        let change = super::recording::change(Some(self.retention), self.now);
        self.memory
            .update(|tx| history::switch(tx, &self.memory.name, &change, is_mark))
    }

    /// Commits new values for `length` bytes in each of some rows, after a pause.
    fn update(&mut self, pause: u64, rows: Range<usize>, length: usize) {
        self.write(pause, rows, 100..100 + length);
    }

    fn write(&mut self, pause: u64, rows: Range<usize>, within: Range<usize>) {
        self.edit(pause, rows, within, |random, value| random.fill(value));
    }

    fn edit(
        &mut self,
        pause: u64,
        rows: Range<usize>,
        within: Range<usize>,
        edit: fn(&mut StdRng, &mut [u8]),
    ) {
        self.now += pause;
        let (bytes, name) = (rows.start * PAGE..rows.end * PAGE, &self.memory.name);
        let mut pages = self.content[bytes.clone()].to_vec();
        for (row, page) in rows.zip(pages.chunks_mut(PAGE)) {
            let value = &mut page[within.clone()];
            self.changes
                .push((self.now, row * PAGE + within.start, (*value).into()));
            edit(&mut self.random, value);
        }
        let extents = [Extent {
            offset: bytes.start as u64,
            data: pages.into(),
        }];
        let (change, mut images) = (
            super::recording::change(Some(self.retention), self.now),
            Images::default(),
        );
        loop {
            let mut recorder = Recorder {
                change: &change,
                images: &images,
                saved: &self.saved,
                outcome: Recorded::Nothing,
            };
            self.memory.update(|tx| {
                let mut database: Database = tx.get(records::database(name))?.unwrap();
                recorder.commit(tx, name, &mut database, &extents, self.content.len() as u64)?;
                match recorder.outcome {
                    Recorded::Needs(..) => tx.discard(),
                    _ => tx.put(records::database(name), &database),
                }
                Ok(())
            });
            match recorder.outcome {
                Recorded::Needs(of, writes, format) => {
                    let difference = Difference::read(Cursor::new(&self.content), &writes, format);
                    images = Images {
                        of,
                        difference: Some(difference.unwrap()),
                    };
                }
                Recorded::Saved(point, costs) => break self.saved.add(point, costs),
                Recorded::Nothing => panic!("nothing was recorded"),
            }
        }
        self.content[bytes].copy_from_slice(&extents[0].data);
    }

    /// Updates random rows for a `span` of time.
    fn run(&mut self, span: u64, pause: u64, length: usize) {
        for step in 0..span / pause {
            let row = self.random.random_range(0..self.content.len() / PAGE);
            self.update(pause, row..row + 1, length);
            if step % 30 == 0 {
                self.maintain();
            }
        }
        self.maintain();
    }

    fn item(&self) -> Item {
        self.memory
            .update(|tx| survey::item(tx, &self.memory.name))
            .unwrap()
    }

    fn maintain(&self) {
        let (name, now) = (&self.memory.name, self.now);
        let age = move |time: u64| now.saturating_sub(time);
        for _ in 0..1000 {
            let item = self.item();
            let (head, segments) = (item.head().unwrap(), &item.history.segments);
            let budget = plan::budget(&item, head, self.retention, &age);
            let Some(step) =
                Planner::new(&item, head, budget, self.retention.micros(), &age).next_step()
            else {
                let stored: usize = self.memory.files.borrow().values().map(Vec::len).sum();
                return assert!(stored as u64 <= budget && segments.len() <= 128);
            };
            self.memory.update(|tx| match step {
                Step::Expire(last) => history::trim(tx, name, item.id, &segments[last].file, false),
                Step::Trim => history::trim(tx, name, item.id, &segments[0].file, true),
                Step::Truncate => history::truncate(tx, name),
                Step::Close => history::close(tx, name),
                Step::Rewrite(job, range) => {
                    let next_from = item.history.start_of(range.end, head);
                    let rewrite = Rewrite {
                        segments: segments.clone(),
                        range,
                        next_from,
                        job,
                        format: history::format(tx)?,
                    };
                    history::rewrite(
                        tx,
                        name,
                        item.id,
                        rewrite.old(),
                        &rewrite.run(&self.memory).unwrap(),
                    )
                }
            });
        }
        panic!("the maintenance does not end");
    }

    /// Restores a time, checks the content, and returns how much earlier that is.
    fn setback(&self, time: u64) -> Option<u64> {
        let segments = self.item().history.segments;
        let needed = &segments[segments.iter().rposition(|one| one.first.from <= time)?..];
        let open = |segment| self.memory.open(segment).unwrap();
        let (point, _) = undo::find_point(open(&needed[0]), &needed[0], time).unwrap();
        let (mut overlay, mut restored, mut expected) = (
            Overlay::new(&self.memory.dir, point),
            self.content.clone(),
            self.content.clone(),
        );
        needed
            .iter()
            .for_each(|one| overlay.push(open(one), one).unwrap());
        overlay.apply(0, &mut restored).unwrap();
        let reached = time.min(point.until - 1);
        for (_, offset, old) in self.changes.iter().rev().take_while(|one| one.0 > reached) {
            expected[*offset..][..old.len()].copy_from_slice(old);
        }
        assert!(restored == expected, "{point:?}");
        Some(time - reached)
    }

    /// How far every second has a point. Also checks that this is what is reported.
    fn exact_reach(&self) -> u64 {
        let (item, mut points) = (self.item(), Vec::<Point>::new());
        for segment in &item.history.segments {
            undo::read(self.memory.open(segment).unwrap(), segment, &mut |entry| {
                if let undo::Entry::Point(point) = entry {
                    points.push(point);
                }
                Ok(())
            })
            .unwrap();
        }
        let mut since = item.head().unwrap().changed_at;
        while let Some(point) = points.pop_if(|last| last.until.next_multiple_of(SECOND) >= since) {
            since = point.from;
        }
        assert_eq!(item.history.exact_since(item.head().unwrap()), since);
        self.now - since
    }

    /// The largest setback among times in each day of the last week.
    fn worst_setback(&self) -> u64 {
        (1..=14)
            .map(|half| {
                self.setback(self.now - half * DAY / 2)
                    .expect("the week is covered")
            })
            .max()
            .unwrap()
    }
}

/// Shifts and copies parts, and writes two bytes.
fn shuffle(random: &mut StdRng, value: &mut [u8]) {
    let mut place = || random.random_range(0..value.len() - 600);
    let [shifted, from, to, written] = [(); 4].map(|()| place());
    value[shifted..][..600].rotate_right(2);
    value.copy_within(from..from + 40, to);
    random.fill(&mut value[written..][..2]);
}

#[test]
fn moved_bytes_take_little_space() {
    let mut simulation = Simulation::new(8, None);
    for row in (1..8).cycle().take(100) {
        simulation.edit(SECOND / 10, row..row + 1, 0..PAGE, shuffle);
    }
    let stored: u64 = simulation
        .item()
        .history
        .segments
        .iter()
        .map(|one| one.bytes)
        .sum();
    assert!(stored < 100 * 100, "{stored}");
    for second in 1..10 {
        assert_eq!(simulation.setback(START + second * SECOND), Some(0));
    }
}

#[test]
fn moved_bytes_are_restored_from_rewritten_segments() {
    let mut simulation = Simulation::new(4, Some(24));
    for step in 1..=3000 {
        // Without pauses, pages are saved whole.
        let pause = if step % 1000 < 300 { 1 } else { 20 * SECOND };
        let row = simulation.random.random_range(1..3);
        simulation.edit(pause, row..row + 2, 0..PAGE, shuffle);
        if step % 100 == 0 {
            simulation.maintain();
            let segments = simulation.item().history.segments;
            let from = segments[simulation.random.random_range(0..segments.len())]
                .first
                .from;
            assert_eq!(simulation.setback(from), Some(0));
        }
    }
    assert!(simulation.item().history.segments[0].coarse.is_some());
}

#[test]
fn a_small_update_saves_a_few_bytes_however_often_its_page_changes() {
    for pause in [SECOND, SECOND / 10, SECOND / 64, SECOND / 1000] {
        let mut database = Simulation::new(1, None);
        database.run(3 * SECOND, pause, 4);
        assert!(
            database.item().bytes() < 100 * database.changes.len() as u64,
            "{pause}"
        );
        assert!(database.item().bytes() < 4 * 2 * PAGE as u64, "{pause}");
        assert_eq!(database.setback(START + 2 * SECOND), Some(0));
    }
}

#[test]
fn a_history_above_its_budget_becomes_coarse_and_spans_its_period() {
    for (length, budget, setback_max) in [(100, 64, DAY / 4), (1000, 64, DAY), (3900, 64, 5 * DAY)]
    {
        let mut database = Simulation::new(16, Some(budget));
        for days in [7, 2, 2, 3] {
            database.run(days * DAY, 2 * SECOND * (length as u64).min(400), length);
            let (worst, exact) = (database.worst_setback(), database.exact_reach());
            assert!(
                worst <= setback_max && exact > HOUR / 2,
                "{length}: {worst}, {exact}"
            );
        }
        assert!(!database.item().history.is_shortened);
        assert_eq!(database.setback(database.now - 12 * DAY), None);
    }
}

#[test]
fn a_history_without_room_for_one_copy_becomes_shorter_and_says_so() {
    let mut database = Simulation::new(64, Some(32));
    database.run(HOUR, 10 * SECOND, 3900);
    assert!(database.item().history.is_shortened && database.exact_reach() >= 10 * SECOND);
}

#[test]
fn the_state_before_a_burst_or_a_migration_outlives_the_states_within_it() {
    for (budget, retry, is_migration) in [
        (128, SECOND, false),
        (48, SECOND, false),
        (128, 100 * SECOND, false),
        (48, 100 * SECOND, true),
    ] {
        let mut database = Simulation::new(32, Some(budget));
        database.run(HOUR, 10 * SECOND, 3900);
        database.now += SECOND;
        let before = database.switch(is_migration).unwrap_or(database.now);
        for _ in 0..12 {
            database.update(SECOND, 0..32, 3900);
            database.run(retry, 10 * SECOND, 3900);
        }
        database.run(2 * HOUR, 30 * SECOND, 3900);
        assert_eq!(database.setback(before), Some(0), "{budget} {retry}");
        assert_eq!(database.setback(START).is_some(), budget == 128);
    }
}

#[test]
fn a_repeated_mistake_soon_after_another_large_write_can_be_undone() {
    let mut database = Simulation::new(32, Some(160));
    database.run(100 * SECOND, SECOND, 3900);
    database.update(SECOND, 0..32, 3900);
    database.run(5 * SECOND, SECOND, 3900);
    let before = database.now;
    for _ in 0..12 {
        database.update(SECOND, 0..32, 3900);
        database.run(20 * SECOND, SECOND, 3900);
    }
    assert_eq!(database.setback(before), Some(0));
}

#[test]
fn the_state_before_a_change_of_the_schema_outlives_ordinary_ones() {
    let mut database = Simulation::new(16, Some(80));
    database.run(100 * SECOND, SECOND, 3900);
    let before = database.now;
    database.write(SECOND, 0..1, 40..44);
    database.run(600 * SECOND, SECOND, 3900);
    assert_eq!(database.setback(before), Some(0));
}

#[test]
fn a_burst_of_small_commits_keeps_the_second_before_its_first() {
    for phase in [10, 50, 90, 98] {
        let mut database = Simulation::new(16, Some(16));
        database.run(100 * SECOND, SECOND / 2, 300);
        let before = database.now;
        database.now += phase * SECOND / 100;
        database.run(20 * SECOND, SECOND / 100, 300);
        database.run(600 * SECOND, SECOND / 2, 300);
        assert_eq!(database.setback(before), Some(0), "{phase}");
    }
}

#[test]
fn the_gaps_of_a_history_that_an_earlier_release_thinned_are_found() {
    let mut database = Simulation::new(4, Some(16));
    database.memory.keys.borrow_mut().remove(CLOCK.as_bytes());
    database.run(HOUR, 10 * SECOND, 1000);
    let (mut item, reach) = (database.item(), database.exact_reach());
    for segment in &mut item.history.segments {
        (segment.coarse, segment.exact_from) = (None, None);
    }
    database.memory.update(|tx| {
        tx.put(records::history::key(&item.name, item.id), &item.history);
        Ok(())
    });
    database.maintain();
    assert!(reach < HOUR / 2 && database.exact_reach() == reach);
    assert_eq!(database.setback(START), Some(0));
}

mod nightly {
    use super::*;

    #[test]
    fn a_week_of_ten_updates_a_second() {
        let mut database = Simulation::new(16_000, None);
        database.run(7 * DAY, SECOND / 10, 4);
        let (bytes, exact, worst) = (
            database.item().bytes(),
            database.exact_reach(),
            database.worst_setback(),
        );
        println!(
            "{bytes} bytes for {} updates; exact for {} h; largest setback {} s",
            database.changes.len(),
            exact / HOUR,
            worst / SECOND
        );
        assert!(exact >= 7 * DAY, "only the last {exact} µs are exact");
        assert_eq!(worst, 0);
    }
}
