//! Makes a history smaller by dropping points. A page that changed in several merged intervals is then stored once.

use super::{Interval, Piece, Ranges};

/// The distance between kept points is at least their age divided by one of these. The first keeps all.
const DENSITIES: [u64; 7] = [u64::MAX, 4096, 1024, 256, 64, 16, 4];
/// An estimate of a point's header.
const POINT_BYTES: u64 = 32;

/// The densest form of consecutive intervals that takes at most `bytes_max`. The first point and the marked ones stay.
pub(crate) fn thin(
    mut intervals: Vec<Interval>,
    now: u64,
    bytes_max: u64,
) -> Option<Vec<Interval>> {
    drop_what_restores_kept(&mut intervals);
    let bytes =
        |interval: &Interval| POINT_BYTES + interval.pieces.iter().map(Piece::bytes).sum::<u64>();
    let mut forms = DENSITIES
        .iter()
        .map(|density| merge(&intervals, now, *density));
    forms.find(|form| form.iter().map(bytes).sum::<u64>() <= bytes_max)
}

/// A restore replaces the whole file, but changes only what had changed since the restored point.
fn drop_what_restores_kept(intervals: &mut [Interval]) {
    for at in 0..intervals.len() {
        let Some(restored) = intervals[at].restored.take() else {
            continue;
        };
        let Some(target) = intervals[..=at]
            .iter()
            .position(|one| one.point.from == restored)
        else {
            continue;
        };
        let (mut changed, mut same) = (Ranges::default(), Ranges::default());
        for piece in intervals[target..at].iter().flat_map(|one| &one.pieces) {
            changed.insert(piece.range.clone());
        }
        for gap in changed.gaps(&(0..intervals[target].point.size)) {
            same.insert(gap);
        }
        let pieces = &mut intervals[at].pieces;
        *pieces = pieces
            .iter()
            .flat_map(|piece| piece.uncovered(&mut same))
            .collect();
    }
}

fn merge(intervals: &[Interval], now: u64, density: u64) -> Vec<Interval> {
    let (mut kept, mut covered) = (Vec::<Interval>::new(), Ranges::default());
    for &Interval {
        point, ref pieces, ..
    } in intervals
    {
        let distance = now.saturating_sub(point.until) / density;
        let is_far = |last: &Interval| point.until.saturating_sub(last.point.until) >= distance;
        if point.is_marked || kept.last().is_none_or(is_far) {
            kept.push(Interval {
                point,
                pieces: Vec::new(),
                restored: None,
            });
            covered = Ranges::default();
        }
        if let Some(last) = kept.last_mut() {
            last.pieces.extend(
                pieces
                    .iter()
                    .flat_map(|piece| piece.uncovered(&mut covered)),
            );
        }
    }
    kept
}
