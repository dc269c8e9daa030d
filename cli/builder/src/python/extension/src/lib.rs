//! The extension modules `euston_guest._extension` and, only in process mode, `euston_guest._node`.

#![no_std]

extern crate alloc;

mod errno;
mod global;
mod kdf;
mod node_module;
mod python;
mod sqlite;
mod thread_state;
mod threads;
mod unix;
mod zone;

use crate::python::{Method, Module, Object};
use crate::threads::{events, greenlet};

static mut METHODS: [Method; 31] = [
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
    Method::new(c"pipe", unix::pipes::pipe),
    Method::new(c"token_descriptor", unix::pipes::token_descriptor),
    Method::new(c"thread_overrides", threads::overrides),
    Method::new(c"use_threads", threads::use_threads),
    Method::new(c"start_threads", threads::start_threads),
    Method::new(c"stack_refusal", threads::stack_refusal),
    Method::new(c"wait_for_token", events::wait_for_token),
    Method::new(c"post_token", events::post_token),
    Method::new(c"drop_token", events::drop_token),
    Method::new(c"take_tokens", events::take_tokens),
    Method::new(c"is_stopping", events::is_stopping),
    Method::new(c"set_stop_signal", events::set_stop_signal),
    Method::new(c"send_signal", events::send_signal),
    Method::new(c"set_alarm", events::set_alarm),
    Method::new(c"watch", threads::waits::watch),
    Method::new(c"new_stack", greenlet::new_stack),
    Method::new(c"running_stack", greenlet::running_stack),
    Method::new(c"switch_stack", greenlet::switch_stack),
    Method::new(c"swap_context", greenlet::swap_context),
    Method::END,
];
static mut MODULE: Module = Module::new(c"_extension", (&raw const METHODS).cast());

#[unsafe(no_mangle)]
extern "C" fn PyInit__extension() -> Object {
    // SAFETY: Only CPython uses the definition.
    unsafe { python::PyModuleDef_Init(&raw mut MODULE) }
}
