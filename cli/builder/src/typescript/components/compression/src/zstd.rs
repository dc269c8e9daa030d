//! The format of RFC 8878.

use zstd_sys::ZSTD_EndDirective::{ZSTD_e_continue, ZSTD_e_end, ZSTD_e_flush};
use zstd_sys::{
    self as z, ZSTD_cParameter as Setting, ZSTD_dParameter, ZSTD_inBuffer, ZSTD_outBuffer,
};

use crate::{Convert, Failure, Parameter, Result, Step, c_failure, failure};

const SETTINGS: [Setting; 17] = [
    Setting::ZSTD_c_compressionLevel,
    Setting::ZSTD_c_windowLog,
    Setting::ZSTD_c_hashLog,
    Setting::ZSTD_c_chainLog,
    Setting::ZSTD_c_searchLog,
    Setting::ZSTD_c_minMatch,
    Setting::ZSTD_c_targetLength,
    Setting::ZSTD_c_strategy,
    Setting::ZSTD_c_targetCBlockSize,
    Setting::ZSTD_c_enableLongDistanceMatching,
    Setting::ZSTD_c_ldmHashLog,
    Setting::ZSTD_c_ldmMinMatch,
    Setting::ZSTD_c_ldmBucketSizeLog,
    Setting::ZSTD_c_ldmHashRateLog,
    Setting::ZSTD_c_contentSizeFlag,
    Setting::ZSTD_c_checksumFlag,
    Setting::ZSTD_c_dictIDFlag,
];
/// These only divide the work among threads, and there is one.
const THREAD_SETTINGS: [u32; 3] = [
    Setting::ZSTD_c_nbWorkers as u32,
    Setting::ZSTD_c_jobSize as u32,
    Setting::ZSTD_c_overlapLog as u32,
];

fn check(result: usize) -> Result<usize> {
    // SAFETY: these accept any number, and the name is a static C string.
    unsafe {
        match z::ZSTD_isError(result) {
            0 => Ok(result),
            _ => Err(c_failure(
                z::ZSTD_getErrorCode(result) as i32,
                z::ZSTD_getErrorName(result),
            )),
        }
    }
}

fn refusal() -> Failure {
    failure(-1, "Setting parameter failed")
}

fn allocated<T>(context: *mut T) -> Result<*mut T> {
    let failed = || failure(-1, "Could not initialize zstd instance");
    (!context.is_null()).then_some(context).ok_or_else(failed)
}

/// Calls `convert` on what remains of the step. Returns whether the frame is complete.
fn advance(
    step: &mut Step,
    convert: impl FnOnce(&mut ZSTD_outBuffer, &mut ZSTD_inBuffer) -> usize,
) -> Result<bool> {
    let mut input = ZSTD_inBuffer {
        src: step.input.as_ptr().cast(),
        size: step.input.len(),
        pos: step.read,
    };
    let mut output = ZSTD_outBuffer {
        dst: step.output.as_mut_ptr().cast(),
        size: step.output.len(),
        pos: step.written,
    };
    let remaining = check(convert(&mut output, &mut input))?;
    (step.read, step.written) = (input.pos, output.pos);
    Ok(remaining == 0)
}

pub struct Encoder {
    context: *mut z::ZSTD_CCtx,
    /// Whether the size of the first frame is pledged, or it is too late for that.
    has_size: bool,
    has_ended: bool,
}

impl Encoder {
    pub fn new(parameters: &[Parameter], dictionary: &[u8], size: Option<u64>) -> Result<Self> {
        // SAFETY: the context is not null, checks each value, and copies the dictionary.
        unsafe {
            let context = allocated(z::ZSTD_createCCtx())?;
            let encoder = Self {
                context,
                has_size: size.is_some(),
                has_ended: false,
            };
            for &Parameter { key, value } in parameters {
                if !THREAD_SETTINGS.contains(&key) {
                    let setting = SETTINGS.into_iter().find(|&one| one as u32 == key);
                    let setting = setting.ok_or_else(refusal)?;
                    check(z::ZSTD_CCtx_setParameter(context, setting, value as i32))
                        .map_err(|_| refusal())?;
                }
            }
            let (bytes, length) = (dictionary.as_ptr().cast(), dictionary.len());
            check(z::ZSTD_CCtx_loadDictionary(context, bytes, length))?;
            if let Some(size) = size {
                check(z::ZSTD_CCtx_setPledgedSrcSize(context, size))?;
            }
            Ok(encoder)
        }
    }
}

impl Convert for Encoder {
    fn run(&mut self, step: &mut Step) -> Result<bool> {
        // The library would start another frame.
        if self.has_ended && step.input.is_empty() {
            return Ok(true);
        }
        // Some decoders need the size in the header, and the library sees only a part of this write.
        if !core::mem::replace(&mut self.has_size, true) && step.flush == ZSTD_e_end as u32 {
            // SAFETY: the context is valid.
            check(unsafe { z::ZSTD_CCtx_setPledgedSrcSize(self.context, step.write_bytes()) })?;
        }
        let directive = match step.flush_now() {
            0 => ZSTD_e_continue,
            1 => ZSTD_e_flush,
            _ => ZSTD_e_end,
        };
        // SAFETY: the context is valid, and the buffers outlive the call.
        let is_flushed = advance(step, |output, input| unsafe {
            z::ZSTD_compressStream2(self.context, output, input, directive)
        })?;
        self.has_ended = is_flushed && directive == ZSTD_e_end;
        Ok(self.has_ended)
    }
}

impl Drop for Encoder {
    fn drop(&mut self) {
        // SAFETY: the context is valid, and is not used again.
        unsafe { z::ZSTD_freeCCtx(self.context) };
    }
}

pub struct Decoder {
    context: *mut z::ZSTD_DCtx,
    has_ended: bool,
}

impl Decoder {
    pub fn new(parameters: &[Parameter], dictionary: &[u8]) -> Result<Self> {
        // SAFETY: the context is not null, checks each value, and copies the dictionary.
        unsafe {
            let context = allocated(z::ZSTD_createDCtx())?;
            let decoder = Self {
                context,
                has_ended: false,
            };
            let setting = ZSTD_dParameter::ZSTD_d_windowLogMax;
            for &Parameter { key, value } in parameters {
                if key != setting as u32
                    || check(z::ZSTD_DCtx_setParameter(context, setting, value as i32)).is_err()
                {
                    return Err(refusal());
                }
            }
            let (bytes, length) = (dictionary.as_ptr().cast(), dictionary.len());
            check(z::ZSTD_DCtx_loadDictionary(context, bytes, length))?;
            Ok(decoder)
        }
    }
}

/// Whether the bytes agree with the magic number of a frame or a skippable frame, as far as they go.
fn starts_frame(bytes: &[u8]) -> bool {
    let agrees = |rest: &[u8], magic: [u8; 3]| rest.iter().zip(magic).all(|(&a, b)| a == b);
    match bytes {
        [0x28, rest @ ..] => agrees(rest, [0xb5, 0x2f, 0xfd]),
        [0x50..=0x5f, rest @ ..] => agrees(rest, [0x2a, 0x4d, 0x18]),
        _ => false,
    }
}

impl Convert for Decoder {
    fn run(&mut self, step: &mut Step) -> Result<bool> {
        if !self.has_ended || starts_frame(step.input) {
            // SAFETY: the context is valid, and the buffers outlive the call.
            self.has_ended = advance(step, |output, input| unsafe {
                z::ZSTD_decompressStream(self.context, output, input)
            })?;
        }
        Ok(self.has_ended)
    }
}

impl Drop for Decoder {
    fn drop(&mut self) {
        // SAFETY: the context is valid, and is not used again.
        unsafe { z::ZSTD_freeDCtx(self.context) };
    }
}
