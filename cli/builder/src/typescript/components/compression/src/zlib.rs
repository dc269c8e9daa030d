//! The formats of RFC 1950, 1951 and 1952. Only the C interface of zlib-rs can change a stream's strategy.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ffi::c_int;

use libz_rs_sys::{self as z, z_stream};

use crate::{Convert, Result, Step, ZlibOptions, c_failure, failure};

const STREAM_BYTES: c_int = size_of::<z_stream>() as c_int;
const GZIP_FIRST_BYTE: u8 = 0x1f;
/// Larger values of `window-bits` select gzip.
const WINDOW_BITS_MAX: i32 = 15;

/// `Z_BUF_ERROR` only means that there was nothing to do.
fn check(stream: &z_stream, status: c_int) -> Result<bool> {
    match status {
        z::Z_OK | z::Z_BUF_ERROR | z::Z_STREAM_END => Ok(status == z::Z_STREAM_END),
        // SAFETY: the library's messages are static C strings.
        _ => Err(unsafe { c_failure(status, stream.msg) }),
    }
}

/// Calls `deflate` or `inflate` on what remains of the step.
fn advance(
    stream: &mut z_stream,
    step: &mut Step,
    convert: unsafe extern "C" fn(*mut z_stream, c_int) -> c_int,
) -> c_int {
    let flush = step.flush_now() as c_int;
    let (input, output) = (&step.input[step.read..], &mut step.output[step.written..]);
    (stream.next_in, stream.avail_in) = (input.as_ptr(), input.len() as u32);
    (stream.next_out, stream.avail_out) = (output.as_mut_ptr(), output.len() as u32);
    // SAFETY: the stream is initialised, and its buffers outlive the call.
    let status = unsafe { convert(stream, flush) };
    step.read += input.len() - stream.avail_in as usize;
    step.written += output.len() - stream.avail_out as usize;
    // Other functions must not use the buffers.
    (stream.avail_in, stream.avail_out) = (0, 0);
    status
}

pub struct Encoder(Box<z_stream>);

impl Encoder {
    pub fn new(options: ZlibOptions, dictionary: &[u8]) -> Result<Self> {
        let mut encoder = Self(Box::default());
        let stream = &mut *encoder.0;
        // SAFETY: the stream has an allocator, and the library checks the options.
        let status = unsafe {
            z::deflateInit2_(
                stream,
                options.level,
                z::Z_DEFLATED,
                options.window_bits,
                options.memory_level,
                options.strategy,
                z::zlibVersion(),
                STREAM_BYTES,
            )
        };
        check(stream, status)?;
        // gzip has no dictionaries.
        if !dictionary.is_empty() && options.window_bits <= WINDOW_BITS_MAX {
            let (bytes, length) = (dictionary.as_ptr(), dictionary.len() as u32);
            // SAFETY: the stream is initialised, and copies the dictionary.
            let status = unsafe { z::deflateSetDictionary(stream, bytes, length) };
            check(stream, status)?;
        }
        Ok(encoder)
    }
}

impl Convert for Encoder {
    fn run(&mut self, step: &mut Step) -> Result<bool> {
        let status = advance(&mut self.0, step, z::deflate);
        check(&self.0, status)
    }

    fn set_level(&mut self, level: i32, strategy: i32) -> Result<()> {
        // SAFETY: the stream is initialised, and its buffers are empty.
        let status = unsafe { z::deflateParams(&mut *self.0, level, strategy) };
        check(&self.0, status).map(drop)
    }
}

impl Drop for Encoder {
    fn drop(&mut self) {
        // SAFETY: this accepts a stream whose initialisation has failed.
        unsafe { z::deflateEnd(&mut *self.0) };
    }
}

pub struct Decoder {
    stream: Box<z_stream>,
    dictionary: Vec<u8>,
    /// Unknown until the first byte.
    is_gzip: Option<bool>,
    has_ended: bool,
}

impl Decoder {
    pub fn new(window_bits: i32, dictionary: Vec<u8>) -> Result<Self> {
        let mut decoder = Self {
            stream: Box::default(),
            dictionary,
            is_gzip: (window_bits <= WINDOW_BITS_MAX).then_some(false),
            has_ended: false,
        };
        let stream = &mut *decoder.stream;
        // SAFETY: the stream has an allocator, and the library checks the option.
        let status =
            unsafe { z::inflateInit2_(stream, window_bits, z::zlibVersion(), STREAM_BYTES) };
        check(stream, status)?;
        // A raw stream does not ask for its dictionary.
        if window_bits < 0 && !decoder.dictionary.is_empty() {
            decoder.set_dictionary()?;
        }
        Ok(decoder)
    }

    fn set_dictionary(&mut self) -> Result<()> {
        let (bytes, length) = (self.dictionary.as_ptr(), self.dictionary.len() as u32);
        if length == 0 {
            return Err(failure(z::Z_NEED_DICT, "Missing dictionary"));
        }
        // SAFETY: the stream is initialised, and copies the dictionary.
        match unsafe { z::inflateSetDictionary(&mut *self.stream, bytes, length) } {
            z::Z_OK => Ok(()),
            _ => Err(failure(z::Z_NEED_DICT, "Bad dictionary")),
        }
    }
}

impl Convert for Decoder {
    fn run(&mut self, step: &mut Step) -> Result<bool> {
        if let Some(&first) = step.input.first() {
            self.is_gzip.get_or_insert(first == GZIP_FIRST_BYTE);
        }
        // A gzip file can have several members, and then zeros as padding.
        if self.has_ended && self.is_gzip == Some(true) && step.input.first() > Some(&0) {
            // SAFETY: the stream is initialised.
            unsafe { z::inflateReset(&mut *self.stream) };
        } else if self.has_ended {
            return Ok(true);
        }
        let mut status = advance(&mut self.stream, step, z::inflate);
        if status == z::Z_NEED_DICT {
            self.set_dictionary()?;
            status = advance(&mut self.stream, step, z::inflate);
        }
        self.has_ended = check(&self.stream, status)?;
        Ok(self.has_ended)
    }
}

impl Drop for Decoder {
    fn drop(&mut self) {
        // SAFETY: this accepts a stream whose initialisation has failed.
        unsafe { z::inflateEnd(&mut *self.stream) };
    }
}
