//! zlib from zlib-rs, Brotli from Dropbox's port, and Zstandard from its reference implementation.

#![no_std]

extern crate alloc;
extern crate runtime;

mod brotli;
mod zlib;
mod zstd;

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::cell::RefCell;
use core::ffi::{CStr, c_char};

use api::{Failure, Guest, GuestCodec, Parameter, Progress, ZlibOptions};
use exports::euston::components::compression as api;

wit_bindgen::generate!({ path: "../../adapter/components/components.wit", world: "compression-component" });

type Result<T> = core::result::Result<T, Failure>;

/// The arguments and the progress of one call of `run`.
struct Step<'a> {
    input: &'a [u8],
    /// The bytes of the same write that follow `input`.
    later: u32,
    flush: u32,
    output: &'a mut [u8],
    read: usize,
    written: usize,
}

impl Step<'_> {
    /// A flush applies only to the end of its write. In each format, 0 means none.
    fn flush_now(&self) -> u32 {
        if self.later == 0 { self.flush } else { 0 }
    }

    fn write_bytes(&self) -> u64 {
        self.input.len() as u64 + u64::from(self.later)
    }
}

trait Convert {
    /// Stops when the input is used up, the output is full, or the stream has ended. Returns whether it has ended.
    /// Where the format allows it, the next call may start another stream.
    fn run(&mut self, step: &mut Step) -> Result<bool>;

    /// Only zlib's compressor has these settings.
    fn set_level(&mut self, _level: i32, _strategy: i32) -> Result<()> {
        Ok(())
    }
}

fn failure(errno: i32, message: &str) -> Failure {
    let message = message.into();
    Failure { errno, message }
}

/// # Safety
///
/// `message` must be null or a C string.
unsafe fn c_failure(errno: i32, message: *const c_char) -> Failure {
    // SAFETY: see above.
    let text = (!message.is_null()).then(|| unsafe { CStr::from_ptr(message) }.to_str().ok());
    failure(errno, text.flatten().unwrap_or("zlib error"))
}

struct Component;
export!(Component);

impl Guest for Component {
    type Codec = Codec;

    fn crc32(data: Vec<u8>, start: u32) -> u32 {
        // SAFETY: the pointer and the length are those of `data`.
        unsafe { libz_rs_sys::crc32_z(start, data.as_ptr(), data.len()) }
    }
}

struct Codec(RefCell<Box<dyn Convert>>);

fn share(codec: Result<impl Convert + 'static>) -> Result<api::Codec> {
    Ok(api::Codec::new(Codec(RefCell::new(Box::new(codec?)))))
}

impl GuestCodec for Codec {
    fn zlib(compresses: bool, options: ZlibOptions, dictionary: Vec<u8>) -> Result<api::Codec> {
        match compresses {
            true => share(zlib::Encoder::new(options, &dictionary)),
            false => share(zlib::Decoder::new(options.window_bits, dictionary)),
        }
    }

    fn brotli(
        compresses: bool,
        parameters: Vec<Parameter>,
        dictionary: Vec<u8>,
    ) -> Result<api::Codec> {
        match compresses {
            true => share(brotli::Encoder::new(&parameters, &dictionary)),
            false => share(brotli::Decoder::new(&parameters, dictionary)),
        }
    }

    fn zstd(
        compresses: bool,
        parameters: Vec<Parameter>,
        dictionary: Vec<u8>,
        pledged_bytes: Option<u64>,
    ) -> Result<api::Codec> {
        match compresses {
            true => share(zstd::Encoder::new(&parameters, &dictionary, pledged_bytes)),
            false => share(zstd::Decoder::new(&parameters, &dictionary)),
        }
    }

    fn run(&self, input: Vec<u8>, later: u32, flush: u32, room: u32) -> Result<Progress> {
        let mut output = vec![0; room as usize];
        let mut step = Step {
            input: &input,
            later,
            flush,
            output: &mut output,
            read: 0,
            written: 0,
        };
        let has_ended = self.0.borrow_mut().run(&mut step)?;
        let (read, written) = (step.read as u32, step.written);
        output.truncate(written);
        Ok(Progress {
            output,
            read,
            has_ended,
        })
    }

    fn set_level(&self, level: i32, strategy: i32) -> Result<()> {
        self.0.borrow_mut().set_level(level, strategy)
    }
}
