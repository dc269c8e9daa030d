//! Chooses the points that stay when exact history becomes coarse. No I/O.

use crate::records::history::{Coarse, Load, PROTECTED_MAX, Point, SECOND};

/// A burst begins with a point after which this many times the recent peak is saved.
const BURST_FACTOR: f64 = 4.0;
const BURST_BYTES_MIN: f64 = 1024.0;
/// With [`BURST_FACTOR`], a repetition within an hour belongs to the same burst.
const PEAK_HALF_LIFE: u64 = 1800 * SECOND;
const LAST_HALF_LIFE: u64 = 5 * SECOND;
/// Closer points are in one run of writes.
const ADJACENT: u64 = 2 * SECOND;
const NOTABLE_MAX: usize = 8;
/// The offset of the lowest byte of SQLite's schema cookie; see <https://www.sqlite.org/fileformat2.html>.
const SCHEMA_COOKIE: u64 = 43;
/// About what an entry takes beside its bytes.
const ENTRY_OVERHEAD: u64 = 4;

/// What was overwritten after a point.
#[derive(Clone, Copy, Default)]
pub(super) struct Changes {
    bytes: u64,
    has_schema: bool,
}

impl Changes {
    pub(super) fn add(&mut self, offset: u64, length: u64) {
        self.bytes += length + ENTRY_OVERHEAD;
        // The first bytes never change, so at offset 0 is a page that was saved whole.
        self.has_schema |= offset > 0 && (offset..offset + length).contains(&SCHEMA_COOKIE);
    }

    pub(super) fn add_moves(&mut self, count: usize) {
        self.bytes += count as u64 * ENTRY_OVERHEAD;
    }
}

#[derive(Default)]
pub(super) struct Selection {
    spacing: u64,
    large_bytes: u64,
    load: Load,
    /// The peak without the previous point, whose second may have had only the start of a burst.
    earlier_peak: f64,
    previous: Option<(Point, Changes)>,
    spaced: Vec<Point>,
    notable: Vec<Point>,
    protected: Vec<Point>,
}

impl Selection {
    /// For segments of up to `bytes` that follow a `load`. One point stays for each `spacing`.
    pub(super) fn new(spacing: u64, bytes: u64, load: Load) -> Self {
        Self {
            spacing,
            large_bytes: bytes / 4,
            load,
            ..Self::default()
        }
    }

    /// Adds the next point.
    pub(super) fn push(&mut self, point: Point, changes: Changes) {
        let pause = point
            .until
            .saturating_sub(self.previous.map_or(point.from, |(one, _)| one.until));
        let decay = |half_life: u64| (-(pause as f64) / half_life as f64).exp2();
        let (bytes, peak) = (changes.bytes as f64, self.load.peak * decay(PEAK_HALF_LIFE));
        let exceeds = |usual: f64| bytes > BURST_BYTES_MIN.max(BURST_FACTOR * usual);
        let adjacent = self
            .previous
            .replace((point, changes))
            .filter(|_| pause < ADJACENT);

        let lead = adjacent
            .map(|(one, _)| one)
            .filter(|one| self.protected.last() != Some(one));
        if point.is_marked {
            self.protected.push(point);
        } else if exceeds(lead.map_or(peak, |_| self.earlier_peak)) {
            self.protected.extend(lead.into_iter().chain([point]));
        }
        self.protected
            .drain(..self.protected.len().saturating_sub(PROTECTED_MAX));

        let is_large =
            changes.bytes > self.large_bytes && exceeds(self.load.last * decay(LAST_HALF_LIFE));
        let alters_schema =
            changes.has_schema && adjacent.is_none_or(|(_, before)| !before.has_schema);
        if (is_large || alters_schema) && self.notable.len() < NOTABLE_MAX {
            self.notable.push(point);
        }
        if self
            .spaced
            .last()
            .is_none_or(|last| point.until.saturating_sub(last.until) >= self.spacing)
        {
            self.spaced.push(point);
        }

        self.earlier_peak = peak;
        self.load = match point.is_marked {
            // A mistake that follows its own restore begins another burst.
            true => Load {
                peak: peak.min(bytes / BURST_FACTOR / 2.0),
                last: 0.0,
            },
            false => Load {
                peak: peak.max(bytes),
                last: bytes,
            },
        };
    }

    /// `None` if the point is dropped.
    pub(super) fn verdict(&self, point: &Point) -> Option<Coarse> {
        let (is_protected, is_notable) =
            (self.protected.contains(point), self.notable.contains(point));
        (is_protected || is_notable || self.spaced.contains(point)).then_some(Coarse {
            is_protected,
            is_notable,
            skips_mark: false,
            load: self.load,
        })
    }
}
