//! Finds the bytes that a write only moves, as SQLite does with a page's cell pointers when it inserts or removes one. No I/O.

use std::ops::Range;

use super::format::Move;

/// Fewer bytes are saved instead.
const LENGTH_MIN: usize = 16;
const HASH_BITS: u32 = 12;

/// Takes the moved bytes out of the ascending `changes` of a page.
pub(super) fn extract(old: &[u8], new: &[u8], changes: &mut Vec<Range<usize>>) -> Vec<Move> {
    let starts = |range: &Range<usize>| range.start..(range.end + 1).saturating_sub(LENGTH_MIN);
    let mut places = [0_u16; 1 << HASH_BITS];
    for at in changes.iter().flat_map(starts).rev() {
        places[hash(&new[at..])] = at as u16;
    }
    let mut moves = Vec::new();
    for mut rest in std::mem::take(changes) {
        let mut at = rest.start;
        while starts(&rest).contains(&at) {
            let place = usize::from(places[hash(&old[at..])]);
            let after = common(old[at..rest.end].iter(), new[place..].iter());
            if after < LENGTH_MIN {
                at += 1;
                continue;
            }
            let before = common(old[rest.start..at].iter().rev(), new[..place].iter().rev());
            moves.push(Move {
                old: (at - before) as u16,
                new: (place - before) as u16,
                length: (before + after) as u16,
            });
            changes.push(rest.start..at - before);
            at += after;
            rest.start = at;
        }
        changes.push(rest);
    }
    moves
}

/// Whether [`extract`] may gain enough. New rows mostly overwrite zeros, which are compressed anyway.
pub(super) fn is_promising(old: &[u8], changes: &[Range<usize>]) -> bool {
    let mut long = changes.iter().filter(|one| one.len() >= 2 * LENGTH_MIN);
    long.any(|one| old[one.clone()].iter().any(|byte| *byte != 0))
}

fn hash(data: &[u8]) -> usize {
    let word = u64::from_le_bytes(data.first_chunk().copied().unwrap_or_default());
    (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - HASH_BITS)) as usize
}

fn common<'a>(one: impl Iterator<Item = &'a u8>, other: impl Iterator<Item = &'a u8>) -> usize {
    one.zip(other).take_while(|(a, b)| a == b).count()
}
