use std::io::Cursor;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::records::history::SECOND;

fn read(bytes: &[u8]) -> io::Result<Vec<Interval>> {
    let segment = Segment {
        bytes: bytes.len() as u64,
        ..Segment::default()
    };
    index(Cursor::new(bytes), &segment, 0)
}

/// A segment with a random write in each second, and the content before each and after the last.
fn random_log(random: &mut StdRng, seconds: u64) -> (Vec<u8>, Vec<Vec<u8>>) {
    let (mut log, mut contents, mut file) = (Vec::new(), Vec::new(), vec![0; 300]);
    for second in 0..seconds {
        contents.push(file.clone());
        let start = random.random_range(0..200);
        let end = start + random.random_range(0..100);
        let point = Point {
            from: second * SECOND,
            until: (second + 1) * SECOND,
            size: 300,
            is_marked: second == 7,
        };
        log.extend(header(
            Some(point),
            std::slice::from_ref(&(start as u64..end as u64)),
        ));
        log.extend(&file[start..end]);
        random.fill(&mut file[start..end]);
    }
    contents.push(file);
    (log, contents)
}

#[test]
fn thinning_keeps_the_first_the_marked_and_the_recent_points_and_each_is_exact() {
    for seed in 0..5 {
        let (log, contents) = random_log(&mut StdRng::seed_from_u64(seed), 2000);
        let thinned = |bytes_max| thin(read(&log).unwrap(), 2000 * SECOND, bytes_max);
        assert_eq!(
            (thinned(u64::MAX).unwrap().len(), thinned(300)),
            (2000, None)
        );
        let kept = thinned(log.len() as u64 / 4).unwrap();
        let seconds = Vec::from_iter(kept.iter().map(|one| one.point.from / SECOND));
        assert!(
            [0, 7, 1990, 1991, 1999]
                .iter()
                .all(|second| seconds.contains(second)),
            "seed {seed}: {seconds:?}"
        );
        for second in seconds {
            let (mut overlay, mut file) = (Overlay::default(), contents[2000].clone());
            kept.iter()
                .for_each(|one| overlay.push(second * SECOND, one));
            for piece in overlay.pieces {
                let saved = &log[piece.position as usize..][..piece.bytes() as usize];
                file[piece.range.start as usize..][..saved.len()].copy_from_slice(saved);
            }
            assert!(
                file == contents[second as usize],
                "seed {seed}, second {second}"
            );
        }
    }
}

#[test]
fn the_index_of_an_altered_segment_stays_within_it() {
    let mut random = StdRng::seed_from_u64(0);
    for round in 0..3000 {
        let (mut log, _) = random_log(&mut random, 2);
        let at = random.random_range(0..log.len());
        log[at] = random.random();
        log.truncate(log.len() - round % 2);
        for piece in read(&log).into_iter().flatten().flat_map(|one| one.pieces) {
            assert!(
                piece.position + piece.bytes() <= log.len() as u64,
                "round {round}"
            );
        }
    }
}
