//! The extension modules `euston_guest._extension` and, only in process mode, `euston_guest._node`.

#![no_std]

extern crate alloc;

mod errno;
mod global;
mod kdf;
mod node_module;
mod python;
mod sqlite;
mod unix;
mod zone;

use crate::python::{Method, Module, Object};

static mut METHODS: [Method; 12] = [
    Method::new(c"pbkdf2", kdf::derive_pbkdf2),
    Method::new(c"scrypt", kdf::derive_scrypt),
    Method::new(c"set_zone", zone::set),
    Method::new(c"zone_lookup", zone::lookup_index),
    Method::new(c"overrides", unix::overrides),
    Method::new(c"use_node", unix::use_node),
    Method::new(c"umask", unix::umask),
    Method::new(c"duplicate", unix::duplicate),
    Method::new(c"renumber", unix::renumber),
    Method::new(c"control", unix::control),
    Method::new(c"adapt_sqlite", sqlite::adapt),
    Method::END,
];
static mut MODULE: Module = Module::new(c"_extension", (&raw const METHODS).cast());

#[unsafe(no_mangle)]
extern "C" fn PyInit__extension() -> Object {
    // SAFETY: Only CPython uses the definition.
    unsafe { python::PyModuleDef_Init(&raw mut MODULE) }
}
