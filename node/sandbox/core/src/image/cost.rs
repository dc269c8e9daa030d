//! Estimates the cost of compiling a binary. Even small code can exhaust memory.
//!
//! At each merge point of a function's control flow, the compiler keeps a value per variable and
//! incoming edge. With nested loops, or thousands of branches to one target, their number is
//! quadratic in the function's length: 100 KB of code can take all of a node's memory. Ordinary
//! code stays far below that.

use std::collections::BTreeMap;
use wasmparser::{
    BinaryReaderError, DataKind, DataSectionReader, FunctionBody, Operator, Parser, Payload,
};

/// The limit on values at one function's merge points; each takes about 20 bytes. Interpreters have
/// the largest functions: JavaScript's has 230,000, Python's 120,000.
const VALUES_MAX: u64 = 10_000_000;
/// Counting stops at this total over all functions: the result is known by then, and counting takes
/// time too.
const COUNTED_MAX: u64 = 20 * VALUES_MAX;
/// Limits for binaries that always compile quickly: their size, the size of their longest function,
/// and the values of all functions.
pub(crate) const LITTLE_BYTES: usize = 512 << 10;
const LITTLE_FUNCTION_BYTES: usize = 48 << 10;
const LITTLE_VALUES: u64 = 500_000;
/// The same for the memory images of all its modules, in which the compiler fills the gaps between data segments.
const LITTLE_IMAGE_BYTES: u64 = 16 << 20;
/// Thresholds from which compiling may take minutes or gigabytes: the size of a binary, and the
/// values of one function. The cost grows much faster than the values: 2 million take seconds, 10
/// million take hours.
const MUCH_BYTES: usize = 8 << 20;
const MUCH_VALUES: u64 = 1_000_000;
/// The same size for a binary that is nearly all data, which the compiler only copies.
const MUCH_SNAPSHOT_BYTES: usize = 64 << 20;
/// The cost of a variable in a loop, relative to one in a branch.
const LOOP_WEIGHT: u64 = 75;
/// Variables that a function may have, parameters included; code with more is refused by the compiler.
const VARIABLES_MAX: usize = 51_000;

/// The estimated cost of compiling a binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CompileCost {
    /// Negligible.
    Little,
    /// Seconds, mostly.
    Some,
    /// Minutes or gigabytes.
    Much,
    /// More memory than there is.
    TooMuch,
}

impl CompileCost {
    /// Estimates the cost of a module or component. Invalid code is left for the compiler to
    /// report.
    pub(crate) fn of(wasm: &[u8]) -> Self {
        Self::estimate(wasm, MUCH_BYTES)
    }

    /// The same for one that has little code.
    pub(crate) fn of_snapshot(wasm: &[u8]) -> Self {
        Self::estimate(wasm, MUCH_SNAPSHOT_BYTES)
    }

    fn estimate(wasm: &[u8], much_bytes: usize) -> Self {
        let mut count = Count::default();
        let (mut all, mut most, mut longest) = (0, 0, 0);
        let mut image_bytes = 0_u64;
        for part in Parser::new(0).parse_all(wasm).map_while(Result::ok) {
            if let Payload::DataSection(segments) = &part {
                image_bytes = image_bytes.saturating_add(image_bytes_max(segments.clone()));
            }
            let Payload::CodeSectionEntry(body) = part else {
                continue;
            };
            let values = count.values(&body).unwrap_or(0);
            if values > VALUES_MAX {
                return Self::TooMuch;
            }
            all += values;
            most = most.max(values);
            longest = longest.max(body.range().len());
            if all > COUNTED_MAX {
                break;
            }
        }
        let little = wasm.len() <= LITTLE_BYTES
            && longest <= LITTLE_FUNCTION_BYTES
            && all <= LITTLE_VALUES
            && image_bytes <= LITTLE_IMAGE_BYTES;
        match little {
            true => Self::Little,
            false if wasm.len() >= much_bytes || most > MUCH_VALUES => Self::Much,
            false => Self::Some,
        }
    }
}

/// The sum, over a module's memories, of the distance from the first to the last data segment.
fn image_bytes_max(segments: DataSectionReader<'_>) -> u64 {
    let mut ranges = BTreeMap::new();
    for segment in segments.into_iter().map_while(Result::ok) {
        let DataKind::Active {
            memory_index,
            offset_expr,
        } = segment.kind
        else {
            continue;
        };
        let offset = match offset_expr.get_operators_reader().read() {
            Ok(Operator::I32Const { value }) => value.cast_unsigned().into(),
            Ok(Operator::I64Const { value }) => value.cast_unsigned(),
            _ => continue,
        };
        let (first, last) = ranges.entry(memory_index).or_insert((offset, offset));
        (*first, *last) = (offset.min(*first), offset.max(*last));
    }
    let distances = ranges.into_values().map(|(first, last)| last - first);
    distances.fold(0, u64::saturating_add)
}

/// A merge point: the end of a block or the start of a loop.
struct MergePoint {
    /// The operator that opened it.
    opened: usize,
    is_loop: bool,
    /// Incoming edges.
    ways: u64,
    /// Variables that are used since it was opened.
    variables: u64,
}

/// State that is reused between functions, of which there may be millions.
#[derive(Default)]
struct Count {
    /// Operators so far.
    now: usize,
    /// For each variable index, the operator that last used it, possibly in another function.
    used: Vec<usize>,
}

impl Count {
    /// Counts the values at a function's merge points, stopping at the limit.
    fn values(&mut self, body: &FunctionBody<'_>) -> Result<u64, BinaryReaderError> {
        let mut places: Vec<MergePoint> = Vec::new();
        let mut values = 0;
        for operator in body.get_operators_reader()? {
            self.now += 1;
            let now = self.now;
            let mut branch = |depth: u32| {
                // A branch past the outermost block returns, and needs no variables.
                let place = places.len().checked_sub(1 + depth as usize);
                if let Some(place) = place.and_then(|index| places.get_mut(index)) {
                    place.ways += 1;
                }
            };
            match operator? {
                Operator::Br { relative_depth }
                | Operator::BrIf { relative_depth }
                | Operator::BrOnNull { relative_depth }
                | Operator::BrOnNonNull { relative_depth } => branch(relative_depth),
                Operator::BrTable { targets } => {
                    branch(targets.default());
                    for target in targets.targets() {
                        branch(target?);
                    }
                }
                opening @ (Operator::Block { .. }
                | Operator::Loop { .. }
                | Operator::If { .. }
                | Operator::TryTable { .. }) => places.push(MergePoint {
                    opened: now,
                    is_loop: matches!(opening, Operator::Loop { .. }),
                    ways: 0,
                    variables: 0,
                }),
                Operator::End => {
                    if let Some(place) = places.pop() {
                        let weight = if place.is_loop { LOOP_WEIGHT } else { 1 };
                        values += place.variables * (place.ways + weight);
                    }
                }
                Operator::LocalGet { local_index }
                | Operator::LocalSet { local_index }
                | Operator::LocalTee { local_index } => {
                    let index = local_index as usize;
                    if index >= self.used.len() {
                        self.used.resize((index + 1).min(VARIABLES_MAX), 0);
                    }
                    if let Some(last) = self.used.get_mut(index) {
                        // Blocks that were open at the last use have already counted the variable.
                        let new = places
                            .iter_mut()
                            .rev()
                            .take_while(|place| place.opened > *last);
                        for place in new {
                            place.variables += 1;
                            values += 1;
                        }
                        *last = now;
                    }
                }
                _ => {}
            }
            if values > VALUES_MAX {
                break;
            }
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a function with this many nested loops, branches out of a block, and variables.
    fn check(loops: usize, branches: usize, variables: usize, expect: CompileCost) {
        let uses: String = (0..variables)
            .map(|index| format!("local.get 0 local.set {index} "))
            .collect();
        let text = format!(
            "(module (func (local {}) {} block {uses} {} end {}))",
            "i32 ".repeat(variables),
            "loop ".repeat(loops),
            "local.get 0 br_if 0 ".repeat(branches),
            "end ".repeat(loops),
        );
        let wasm = wat::parse_str(text).expect("it is WebAssembly");
        let case = format!("{loops} loops, {branches} branches, {variables} variables");
        assert_eq!(CompileCost::of(&wasm), expect, "{case}");
    }

    #[test]
    fn a_snapshot_does_not_queue_with_long_compilations() {
        let costs = [30, 64].map(|mib| CompileCost::of_snapshot(&vec![0; mib << 20]));
        assert_eq!(costs, [CompileCost::Some, CompileCost::Much]);
    }

    #[test]
    fn a_small_binary_with_large_memory_images_is_not_cheap() {
        let module = r#"(core module (memory 256) (data (i32.const 0) "a") (data (i32.const 15000000) "b"))"#;
        let costs = [1, 2].map(|count| {
            let text = format!("(component {})", module.repeat(count));
            CompileCost::of(&wat::parse_str(text).unwrap())
        });
        assert_eq!(costs, [CompileCost::Little, CompileCost::Some]);
    }

    #[test]
    fn small_code_that_takes_long_or_all_memory_is_known() {
        check(0, 0, 10, CompileCost::Little);
        check(1, 1, 20_000, CompileCost::Much);
        check(1_000, 1, 10, CompileCost::Some);
        check(300, 1, 300, CompileCost::Much);
        check(1_000, 1, 1_000, CompileCost::TooMuch);
        check(1, 20_000, 10, CompileCost::Some);
        check(1, 20_000, 1_000, CompileCost::TooMuch);
    }
}
