//! Chooses the points that stay when exact history becomes coarse. No I/O.

use crate::records::history::{PROTECTED_MAX, Point, SECOND};

/// A burst begins with a point after which this many times the recent peak is saved.
const BURST_FACTOR: f64 = 4.0;
const BURST_BYTES_MIN: u64 = 1024;
/// With [`BURST_FACTOR`], a repetition within an hour belongs to the same burst.
const PEAK_HALF_LIFE: u64 = 1800 * SECOND;
/// Closer points are in one run of writes.
const ADJACENT: u64 = 2 * SECOND;
/// The number of points that stay for a large write alone.
const LARGE_MAX: u64 = 8;

#[derive(Default)]
pub(super) struct Selection {
    spacing: u64,
    large_bytes: u64,
    large_count: u64,
    /// The most bytes after one point, decaying with time.
    pub(super) peak: f64,
    /// The same without the previous point, whose second may have had only the start of a burst.
    earlier_peak: f64,
    previous: Option<(Point, u64)>,
    ordinary: Vec<Point>,
    protected: Vec<Point>,
}

impl Selection {
    /// For segments of `bytes` that follow a `peak`. One point stays for each `spacing`.
    pub(super) fn new(spacing: u64, bytes: u64, peak: u64) -> Self {
        Self {
            spacing,
            large_bytes: bytes / LARGE_MAX,
            peak: peak as f64,
            ..Self::default()
        }
    }

    /// Adds the next point, with the bytes that were saved after it.
    pub(super) fn push(&mut self, point: Point, bytes: u64) {
        let (before, bytes_before) = self
            .previous
            .map_or((point.from, 0), |(one, bytes)| (one.until, bytes));
        let pause = point.until.saturating_sub(before);
        self.peak *= (-(pause as f64) / PEAK_HALF_LIFE as f64).exp2();
        let adjacent = self
            .previous
            .map(|(one, _)| one)
            .filter(|one| pause < ADJACENT && self.protected.last() != Some(one));
        let usual = if adjacent.is_some() {
            self.earlier_peak
        } else {
            self.peak
        };
        if point.is_marked {
            self.protected.push(point);
        } else if bytes >= BURST_BYTES_MIN && bytes as f64 > BURST_FACTOR * usual {
            self.protected.extend(adjacent.into_iter().chain([point]));
        }
        self.protected
            .drain(..self.protected.len().saturating_sub(PROTECTED_MAX));

        let is_large =
            bytes > self.large_bytes.max(2 * bytes_before) && self.large_count < LARGE_MAX;
        self.large_count += u64::from(is_large);
        let is_far = |last: &Point| point.until.saturating_sub(last.until) >= self.spacing;
        if is_large || self.ordinary.last().is_none_or(is_far) {
            self.ordinary.push(point);
        }

        self.earlier_peak = self.peak;
        // A migration or an import says nothing about the usual load.
        if !point.is_marked {
            self.peak = self.peak.max(bytes as f64);
        }
        self.previous = Some((point, bytes));
    }

    pub(super) fn is_protected(&self, point: &Point) -> bool {
        self.protected.contains(point)
    }

    pub(super) fn keeps(&self, point: &Point) -> bool {
        self.ordinary.contains(point) || self.is_protected(point)
    }
}
