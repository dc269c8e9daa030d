use std::io::{self, Cursor};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::format::Move;
use super::*;
use crate::records::history::{Point, Segment};

/// The points, the saved bytes with their offsets, and the moves with their pages.
type Decoded = (Vec<Point>, Vec<(u64, u8)>, Vec<(u64, Vec<Move>)>);

fn decode(data: &[u8], bytes: usize) -> io::Result<Decoded> {
    let (mut all, segment) = (
        Decoded::default(),
        Segment {
            bytes: bytes as u64,
            ..Segment::default()
        },
    );
    read(Cursor::new(data), &segment, &mut |entry| {
        match entry {
            Entry::Point(point) => all.0.push(point),
            Entry::Saved(offset, data) => all.1.extend((offset..).zip(data.iter().copied())),
            Entry::Moved(page, moves) => all.2.push((page, moves.to_vec())),
        }
        Ok(())
    })?;
    Ok(all)
}

/// Has batches of both formats.
fn random_segment(random: &mut StdRng, ranges: usize, length_max: usize) -> (Vec<u8>, Decoded) {
    let (mut segment, mut all) = (Vec::new(), Decoded::default());
    for format in [Format::Plain, Format::Compact] {
        let (mut writer, point) = (
            Writer::new(format),
            Point {
                from: random.random(),
                ..Point::default()
            },
        );
        writer.point(point);
        all.0.push(point);
        for _ in 0..ranges {
            let (offset, mut data) = (
                random.random_range(0..1 << 39),
                vec![7; random.random_range(0..length_max)],
            );
            if random.random() {
                random.fill(&mut data[..]);
            }
            writer.save(offset, &data);
            all.1.extend((offset..).zip(data));
        }
        let (page, length) = (random.random_range(0..1 << 27), random.random_range(1..=96));
        let moves = [(0, 4000), (4000, 2)].map(|(old, new)| Move { old, new, length });
        writer.moves(page, &moves);
        all.2.push((page, moves.into()));
        segment.extend(writer.finish());
    }
    (segment, all)
}

#[test]
fn a_segment_is_read_as_it_was_written_or_not_at_all() {
    let mut random = StdRng::seed_from_u64(0);
    for (ranges, length_max) in [(0, 1), (3, 10), (20_000, 5), (3, 600_000)] {
        let (segment, expected) = random_segment(&mut random, ranges, length_max);
        assert!(
            decode(&segment, segment.len()).unwrap() == expected,
            "{ranges}"
        );
        assert!(decode(&segment, segment.len() - 1).is_err());
        assert!(decode(&segment, segment.len() + 1).is_err());
    }
}

#[test]
fn an_altered_segment_stays_within_the_largest_file() {
    let mut random = StdRng::seed_from_u64(0);
    for _ in 0..3000 {
        let (mut segment, _) = random_segment(&mut random, 2, 300);
        let at = random.random_range(0..segment.len());
        segment[at] = random.random();
        crate::fuzz::history_segment(&segment);
    }
}
