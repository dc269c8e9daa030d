//! Merges the non-ASCII characters that a pattern does not distinguish.
//!
//! The `regex` crate compiles to an automaton over UTF-8 bytes, in which `\p{L}` takes tens of kilobytes for every
//! repetition. Go compiles it to one instruction, and real schemas contain `[\p{L}\p{N}]{1,256}`. So each group of
//! characters that belong to the same sets is replaced by one symbol, in the pattern and in the text.

use std::collections::HashMap;

use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

use super::SET_STEPS_MAX;

/// The first character after ASCII, and the first symbol.
const FIRST: u32 = 0x80;

/// The symbol of every non-ASCII character.
#[derive(Debug)]
pub(super) struct Alphabet {
    /// Where each interval of characters starts, in ascending order from [`FIRST`].
    starts: Vec<u32>,
    /// The symbol of each interval.
    symbols: Vec<char>,
}

impl Alphabet {
    /// The alphabet for `sets`, and the sets written in it. `None` if they are too many.
    pub(super) fn reduce(sets: &[ClassUnicode]) -> Option<(Self, Vec<ClassUnicode>)> {
        let mut starts = vec![FIRST];
        starts.extend(sets.iter().flat_map(non_ascii).flatten());
        starts.sort_unstable();
        starts.dedup();
        let intervals = |set| {
            non_ascii(set).flat_map(|bounds| {
                let [from, to] = bounds.map(|bound| starts.partition_point(|s| *s < bound));
                from..to
            })
        };

        // Each set splits every group into the intervals that it contains and the others.
        let mut groups = vec![0; starts.len()];
        let mut steps = 0;
        for set in sets {
            let mut split = HashMap::new();
            for interval in intervals(set) {
                steps += 1;
                groups[interval] = *split.entry(groups[interval]).or_insert(steps);
            }
            if steps > SET_STEPS_MAX {
                return None;
            }
        }
        let mut numbers = HashMap::new();
        let symbol = |group: usize| {
            let next = FIRST + u32::try_from(numbers.len()).ok()?;
            char::from_u32(*numbers.entry(group).or_insert(next))
        };
        let symbols: Vec<char> = groups.into_iter().map(symbol).collect::<Option<_>>()?;

        let reduced = sets.iter().map(|set| {
            let ascii = set.iter().filter(|range| range.start().is_ascii());
            let ascii = ascii.map(|range| (range.start(), range.end().min('\x7f')));
            let others = intervals(set).map(|interval| (symbols[interval], symbols[interval]));
            let ranges = ascii.chain(others);
            ClassUnicode::new(ranges.map(|(from, to)| ClassUnicodeRange::new(from, to)))
        });
        let reduced = reduced.collect();
        Some((Alphabet { starts, symbols }, reduced))
    }

    /// What stands for `c` in a translated text.
    pub(super) fn symbol(&self, c: char) -> char {
        let after = self.starts.partition_point(|start| *start <= c.into());
        after.checked_sub(1).map_or(c, |at| self.symbols[at])
    }
}

/// The non-ASCII ranges of a set, each with an exclusive end.
fn non_ascii(set: &ClassUnicode) -> impl Iterator<Item = [u32; 2]> {
    let ranges = set.iter().filter(|range| !range.end().is_ascii());
    ranges.map(|range| {
        let start = u32::from(range.start()).max(FIRST);
        [start, u32::from(range.end()) + 1]
    })
}
