//! The format of RFC 7932. Parameters and operations have the numbers of the C library.

use alloc::vec;
use alloc::vec::Vec;

use brotli::enc::BrotliAlloc;
use brotli::enc::encode::BrotliEncoderParameter as Setting;
use brotli::enc::encode::{BrotliEncoderOperation as Operation, BrotliEncoderStateStruct};
use brotli::{Allocator, SliceWrapper, SliceWrapperMut};
use brotli_decompressor::{
    BrotliDecoderParameter as DecoderSetting, BrotliDecompressStream, BrotliResult, BrotliState,
};

use crate::{Convert, Failure, Parameter, Result, Step, failure};

const SETTINGS: [Setting; 7] = [
    Setting::BROTLI_PARAM_MODE,
    Setting::BROTLI_PARAM_QUALITY,
    Setting::BROTLI_PARAM_LGWIN,
    Setting::BROTLI_PARAM_LGBLOCK,
    Setting::BROTLI_PARAM_DISABLE_LITERAL_CONTEXT_MODELING,
    Setting::BROTLI_PARAM_SIZE_HINT,
    Setting::BROTLI_PARAM_LARGE_WINDOW,
];
const NPOSTFIX: u32 = 7;
const NDIRECT: u32 = 8;
const DECODER_SETTINGS: [DecoderSetting; 2] = [
    DecoderSetting::BROTLI_DECODER_PARAM_DISABLE_RING_BUFFER_REALLOCATION,
    DecoderSetting::BROTLI_DECODER_PARAM_LARGE_WINDOW,
];
const OPERATIONS: [Operation; 4] = [
    Operation::BROTLI_OPERATION_PROCESS,
    Operation::BROTLI_OPERATION_FLUSH,
    Operation::BROTLI_OPERATION_FINISH,
    Operation::BROTLI_OPERATION_EMIT_METADATA,
];

/// The library's default window takes 8 MiB or more for each stream. A native process touches little of that, but here all of it
/// counts against the memory limit. So the default is the smallest window in this range that covers the input, if its size is known.
const WINDOW_BITS: (u32, u32) = (18, 22);
/// For an input below this size, the library allocates no more than it needs.
const BLOCK_BYTES: u64 = 1 << 16;

/// The library's own allocator needs `std`.
struct Heap;

#[derive(Default)]
struct Cell<T>(Vec<T>);

impl<T> SliceWrapper<T> for Cell<T> {
    fn slice(&self) -> &[T] {
        &self.0
    }
}

impl<T> SliceWrapperMut<T> for Cell<T> {
    fn slice_mut(&mut self) -> &mut [T] {
        &mut self.0
    }
}

impl<T: Clone + Default> Allocator<T> for Heap {
    type AllocatedMemory = Cell<T>;

    fn alloc_cell(&mut self, length: usize) -> Cell<T> {
        Cell(vec![T::default(); length])
    }

    fn free_cell(&mut self, _: Cell<T>) {}
}

impl BrotliAlloc for Heap {}

fn refusal() -> Failure {
    failure(-1, "Initialization failed")
}

pub struct Encoder {
    state: BrotliEncoderStateStruct<Heap>,
    has_window: bool,
}

impl Encoder {
    pub fn new(parameters: &[Parameter], dictionary: &[u8]) -> Result<Self> {
        let mut state = BrotliEncoderStateStruct::new(Heap);
        for &Parameter { key, value } in parameters {
            match (key, SETTINGS.get(key as usize)) {
                (NPOSTFIX, _) => state.params.dist.distance_postfix_bits = value,
                (NDIRECT, _) => state.params.dist.num_direct_distance_codes = value,
                (_, Some(&setting)) if state.set_parameter(setting, value) => {}
                _ => return Err(refusal()),
            }
        }
        if !dictionary.is_empty() {
            state.set_custom_dictionary(dictionary.len(), dictionary);
        }
        let window = Setting::BROTLI_PARAM_LGWIN as u32;
        let has_window = parameters.iter().any(|one| one.key == window);
        Ok(Self { state, has_window })
    }

    /// The library ignores parameters once it has a dictionary or an input.
    fn fit(&mut self, size: Option<u64>) {
        let (min, max) = WINDOW_BITS;
        if let (Some(size), 0) = (size, self.state.params.size_hint) {
            let hint = size.min(1 << 30) as u32;
            self.state
                .set_parameter(Setting::BROTLI_PARAM_SIZE_HINT, hint);
        }
        if !self.has_window && size.is_none_or(|size| size >= BLOCK_BYTES) {
            let bits = (self.state.params.size_hint.max(1).ilog2() + 1).clamp(min, max);
            self.state.set_parameter(Setting::BROTLI_PARAM_LGWIN, bits);
        }
    }
}

impl Convert for Encoder {
    fn run(&mut self, step: &mut Step) -> Result<bool> {
        let failed = || failure(-1, "Compression failed");
        let operation = |number: u32| OPERATIONS.get(number as usize).copied().ok_or_else(failed);
        match operation(step.flush)? {
            Operation::BROTLI_OPERATION_EMIT_METADATA if step.later > 0 => return Err(failed()),
            Operation::BROTLI_OPERATION_FINISH => self.fit(Some(step.write_bytes())),
            _ => self.fit(None),
        }
        let is_valid = self.state.compress_stream(
            operation(step.flush_now())?,
            &mut step.input.len(),
            step.input,
            &mut step.read,
            &mut step.output.len(),
            step.output,
            &mut step.written,
            &mut None,
            &mut |_, _, _, _| {},
        );
        is_valid
            .then(|| self.state.is_finished())
            .ok_or_else(failed)
    }
}

pub struct Decoder(BrotliState<Heap, Heap, Heap>);

impl Decoder {
    pub fn new(parameters: &[Parameter], dictionary: Vec<u8>) -> Result<Self> {
        let mut state = BrotliState::new_strict(Heap, Heap, Heap);
        for &Parameter { key, value } in parameters {
            let setting = DECODER_SETTINGS.get(key as usize).ok_or_else(refusal)?;
            state.set_parameter(*setting, value);
        }
        let is_valid = dictionary.is_empty() || state.attach_dictionary(Cell(dictionary));
        is_valid.then_some(Self(state)).ok_or_else(refusal)
    }
}

impl Convert for Decoder {
    fn run(&mut self, step: &mut Step) -> Result<bool> {
        match BrotliDecompressStream(
            &mut step.input.len(),
            &mut step.read,
            step.input,
            &mut step.output.len(),
            &mut step.written,
            step.output,
            &mut 0,
            &mut self.0,
        ) {
            BrotliResult::ResultFailure => {
                Err(failure(self.0.error_code as i32, "Decompression failed"))
            }
            result => Ok(matches!(result, BrotliResult::ResultSuccess)),
        }
    }
}
