//! Random mutations of seeds, for fuzzing in an ordinary test. Unlike a fuzzer, this is not guided
//! by coverage, so it finds only inputs close to the seeds.

/// Boundary values, which decoders often mishandle.
const EDGES: [u8; 8] = [0, 1, 7, 8, 0x7f, 0x80, 0xfe, 0xff];
/// Longer ones take more time and find nothing else.
const BYTES_MAX: usize = 4096;

/// A deterministic generator of mutations.
pub(crate) struct Mutants {
    /// The state of xorshift64*, never 0.
    random: u64,
}

impl Mutants {
    pub(crate) fn new() -> Self {
        Self {
            random: 0x9e37_79b9_7f4a_7c15,
        }
    }

    /// A number below `bound`, which is not 0.
    fn below(&mut self, bound: usize) -> usize {
        self.random ^= self.random >> 12;
        self.random ^= self.random << 25;
        self.random ^= self.random >> 27;
        let random = self.random.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33;
        random as usize % bound
    }

    /// One of the inputs, of which there is at least one, with some changes.
    pub(crate) fn next(&mut self, inputs: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = inputs[self.below(inputs.len())].clone();
        for _ in 0..=self.below(4) {
            let at = self.below(bytes.len() + 1);
            let rest = bytes.len() - at;
            match self.below(5) {
                0 if rest > 0 => bytes[at] ^= 1 << self.below(8),
                1 if rest > 0 => bytes[at] = EDGES[self.below(EDGES.len())],
                2 => bytes.insert(at, EDGES[self.below(EDGES.len())]),
                3 => {
                    let end = at + self.below(rest + 1).min(16);
                    bytes.drain(at..end);
                }
                _ => {
                    let other = &inputs[self.below(inputs.len())];
                    let from = self.below(other.len() + 1);
                    let to = from + self.below(other.len() - from + 1);
                    bytes.splice(at..at, other[from..to].iter().copied());
                }
            }
            bytes.truncate(BYTES_MAX);
        }
        bytes
    }
}
