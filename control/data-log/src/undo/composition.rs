//! Joins the changes after a point into one, which has each byte of the point's content at most once: saved, or moved.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;

use super::format::{Move, PAGE_BYTES};
use super::scratch::{Coverage, Scratch, relative};

const MOVE_BYTES: usize = 6;
/// Room for a move of each byte of a page.
const SLOT_BYTES: u64 = PAGE_BYTES * MOVE_BYTES as u64;

/// Receives an offset, and the point's bytes there.
type Found<'a> = &'a mut dyn FnMut(u64, &[u8]) -> io::Result<()>;

pub(super) struct Composition {
    /// The bytes that have been found, or have moved.
    pub(super) changed: Coverage,
    /// For each page, where the bytes are that have moved and have not been found.
    slots: Scratch,
    /// The number of moves in each slot that has any.
    counts: BTreeMap<u64, usize>,
}

impl Composition {
    /// Ignores the bytes from `size` on. `dir` is for unnamed files.
    pub(super) fn new(dir: &Path, size: u64) -> Self {
        Self {
            changed: Coverage::new(dir, size),
            slots: Scratch::new(dir, size.div_ceil(PAGE_BYTES).saturating_mul(SLOT_BYTES)),
            counts: BTreeMap::new(),
        }
    }

    /// Adds the next saved bytes.
    pub(super) fn save(&mut self, offset: u64, data: &[u8], found: Found) -> io::Result<()> {
        self.find_moved(offset, data, found)?;
        self.changed
            .insert(offset..offset + data.len() as u64, &mut |part| {
                found(part.start, &data[relative(&part, offset)])
            })
    }

    /// Finds the moved bytes in a part of the content that follows the changes so far.
    pub(super) fn find_moved(&mut self, offset: u64, data: &[u8], found: Found) -> io::Result<()> {
        let end = offset + data.len() as u64;
        let pages = self
            .counts
            .range(offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES));
        for page in Vec::from_iter(pages.map(|(page, _)| *page)) {
            let start = page * PAGE_BYTES;
            let within = offset.saturating_sub(start) as u16..(end - start).min(PAGE_BYTES) as u16;
            let mut moves = self.load(page)?;
            let taken = take(&mut moves, within);
            for one in &taken {
                let at = (start + u64::from(one.new) - offset) as usize;
                found(one.old_range(page).start, &data[at..][..one.length.into()])?;
            }
            if !taken.is_empty() {
                self.store(page, moves)?;
            }
        }
        Ok(())
    }

    /// Adds the next moves.
    pub(super) fn follow(&mut self, page: u64, next: &[Move]) -> io::Result<()> {
        let (mut staying, mut moved) = (self.load(page)?, Vec::new());
        for step in next {
            let mut taken = take(&mut staying, step.old..step.old + step.length);
            self.changed.insert(step.old_range(page), &mut |part| {
                let (old, length) = (
                    (part.start % PAGE_BYTES) as u16,
                    (part.end - part.start) as u16,
                );
                taken.push(Move {
                    old,
                    new: old,
                    length,
                });
                Ok(())
            })?;
            moved.extend(taken.into_iter().map(|one| Move {
                new: one.new - step.old + step.new,
                ..one
            }));
        }
        staying.append(&mut moved);
        self.store(page, staying)
    }

    /// After the last change, takes the moves of one page.
    pub(super) fn pop_moves(&mut self) -> io::Result<Option<(u64, Vec<Move>)>> {
        let Some((&page, _)) = self.counts.first_key_value() else {
            return Ok(None);
        };
        let moves = self.load(page)?;
        self.counts.remove(&page);
        Ok(Some((page, moves)))
    }

    fn load(&self, page: u64) -> io::Result<Vec<Move>> {
        let mut slot = vec![[[0; 2]; 3]; self.counts.get(&page).copied().unwrap_or(0)];
        self.slots.read(
            page * SLOT_BYTES,
            slot.as_flattened_mut().as_flattened_mut(),
        )?;
        let numbers = slot.into_iter().map(|one| one.map(u16::from_ne_bytes));
        Ok(numbers
            .map(|[old, new, length]| Move { old, new, length })
            .collect())
    }

    fn store(&mut self, page: u64, mut moves: Vec<Move>) -> io::Result<()> {
        moves.sort_by_key(|one| one.old);
        moves.dedup_by(|next, last| {
            let continues =
                (last.old + last.length, last.new + last.length) == (next.old, next.new);
            if continues {
                last.length += next.length;
            }
            continues
        });
        match moves.len() {
            0 => self.counts.remove(&page),
            count => self.counts.insert(page, count),
        };
        let encode = |one: Move| [one.old, one.new, one.length].map(u16::to_ne_bytes);
        let slot = Vec::from_iter(moves.into_iter().map(encode));
        self.slots
            .write(page * SLOT_BYTES, slot.as_flattened().as_flattened())
    }
}

/// Removes and returns the parts of moves whose new place is in `range`.
fn take(moves: &mut Vec<Move>, range: Range<u16>) -> Vec<Move> {
    let part = |one: &Move, within: Range<u16>| {
        let (new, end) = (
            within.start.max(one.new),
            within.end.min(one.new + one.length),
        );
        (new < end).then(|| Move {
            old: one.old + (new - one.new),
            new,
            length: end - new,
        })
    };
    let touched = Vec::from_iter(moves.extract_if(.., |one| part(one, range.clone()).is_some()));
    let mut taken = Vec::new();
    for one in &touched {
        moves.extend(part(one, 0..range.start));
        moves.extend(part(one, range.end..u16::MAX));
        taken.extend(part(one, range.clone()));
    }
    taken
}
