//! The extension module `euston_guest._extension`.

#![no_std]

extern crate alloc;

mod kdf;
mod python;
mod zone;

use crate::python::{Method, Module, Object};

static mut METHODS: [Method; 5] = [
    Method::new(c"pbkdf2", kdf::derive_pbkdf2),
    Method::new(c"scrypt", kdf::derive_scrypt),
    Method::new(c"set_zone", zone::set),
    Method::new(c"zone_lookup", zone::lookup_index),
    Method::END,
];
static mut MODULE: Module = Module::new(c"_extension", (&raw const METHODS).cast());

#[unsafe(no_mangle)]
extern "C" fn PyInit__extension() -> Object {
    // SAFETY: Only CPython uses the definition.
    unsafe { python::PyModuleDef_Init(&raw mut MODULE) }
}
