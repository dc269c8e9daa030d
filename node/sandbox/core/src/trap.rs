//! How a guest's failure reads: traps in plain words, with the functions they happened in.

use crate::exit::Exit;
use crate::limits::Limits;
use wasmtime::component::ResourceTableError;
use wasmtime::{Trap, WasmBacktrace};
use wasmtime_wasi::I32Exit;

/// How many of the innermost functions a message names.
const FUNCTIONS_MAX: usize = 4;

/// How a guest ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// It called exit.
    Exit(i32),
    OutOfMemory(String),
    Trap(String),
    /// The sandbox could not be made because a pool is exhausted.
    NoRoom(String),
}

impl Failure {
    /// Classifies the error that guest code ended with.
    pub(crate) fn of(error: &wasmtime::Error, limits: &Limits) -> Self {
        if let Some(I32Exit(code)) = error.downcast_ref() {
            return Self::Exit(*code);
        }
        if let Some(oom) = limits.denied() {
            return Self::OutOfMemory(oom.to_string());
        }
        if let Some(why) = limits.ended() {
            return Self::Trap(format!("the sandbox terminated the guest: {why}"));
        }
        if error.is::<wasmtime::PoolConcurrencyLimitError>() {
            return Self::NoRoom(crate::error::wasmtime_chain(error));
        }
        let place = place(error);
        match error.downcast_ref::<Trap>() {
            Some(Trap::UnreachableCodeReached) if limits.refused() => Self::OutOfMemory(format!(
                "out of memory: the guest reached the largest memory its code declares, and \
                 aborted{place}"
            )),
            Some(trap) => Self::Trap(format!("wasm trap: {}{place}", explain(trap))),
            // A host function refused the call: its message says why.
            None => Self::Trap(format!(
                "the sandbox terminated the guest: {}{place}",
                host_error(error, limits)
            )),
        }
    }

    /// The exit status of a command with this failure.
    pub(crate) fn into_exit(self) -> Exit {
        match self {
            Self::Exit(code) => Exit::code(code),
            Self::OutOfMemory(message) => Exit::out_of_memory(message),
            Self::Trap(what) | Self::NoRoom(what) => Exit::trapped(what),
        }
    }
}

fn explain(trap: &Trap) -> String {
    let plain = match trap {
        Trap::UnreachableCodeReached => {
            "unreachable instruction executed (usually a panic or abort)"
        }
        Trap::StackOverflow => "call stack exhausted (infinite recursion?)",
        Trap::MemoryOutOfBounds => "memory access out of bounds",
        Trap::IndirectCallToNull => "call through an empty table entry (a null function pointer?)",
        Trap::BadSignature => "call through a function pointer of another type",
        Trap::IntegerDivisionByZero => "integer division by zero",
        other => {
            let text = other.to_string();
            return text.strip_prefix("wasm trap: ").unwrap_or(&text).to_owned();
        }
    };
    plain.to_owned()
}

/// The innermost message; the outer ones are the backtrace.
fn host_error(error: &wasmtime::Error, limits: &Limits) -> String {
    let cause = error.root_cause().to_string();
    match error.downcast_ref() {
        Some(ResourceTableError::Full) => {
            "it exceeded the sandbox's limit on open files, streams and other resources".to_owned()
        }
        // The type of this error is private to wasmtime.
        _ if cause.contains("fuel allocated for hostcalls") => format!(
            "it passed more than {} MiB to the host in one call; the limit is half of its memory limit, within 16 to 128 MiB",
            limits.call_bytes_max() >> 20
        ),
        _ => cause,
    }
}

/// ` in f, called from g, h`, or nothing if no function is known.
fn place(error: &wasmtime::Error) -> String {
    let Some(trace) = error.downcast_ref::<WasmBacktrace>() else {
        return String::new();
    };
    // Its text has demangled names: lines of `  0: module!function`.
    let text = trace.to_string();
    let names: Vec<String> = text
        .lines()
        .filter_map(|place| {
            place
                .split_once('!')
                .map(|(_, function)| without_hashes(function.trim()))
        })
        .collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let blame: Vec<&str> = names.iter().copied().filter(|n| !is_machinery(n)).collect();
    let shown = if blame.is_empty() { names } else { blame };
    match shown.split_first() {
        None => String::new(),
        Some((first, [])) => format!(", in {first}"),
        Some((first, rest)) => {
            let rest: Vec<&str> = rest.iter().copied().take(FUNCTIONS_MAX - 1).collect();
            format!(", in {first}, called from {}", rest.join(", "))
        }
    }
}

/// A Rust symbol without the hashes of its mangling: `std[1a2b…]::f` in the v0 scheme, `f::h1a2b…` in the legacy one.
fn without_hashes(function: &str) -> String {
    let is_hash = |text: &str| {
        (12..=16).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let function = match function.rsplit_once("::h") {
        Some((name, hash)) if is_hash(hash) => name,
        _ => function,
    };
    let mut parts = function.split('[');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(']') {
            Some((hash, rest)) if is_hash(hash) => name.push_str(rest),
            _ => name.extend(["[", part]),
        }
    }
    name
}

/// Functions of a language's runtime that lead from a panic to the trap, and those that call `main`.
fn is_machinery(function: &str) -> bool {
    const PREFIXES: &[&str] = &[
        "std::",
        "core::",
        "alloc::",
        "panic_abort::",
        "__",
        "runtime.",
        "wasm function",
    ];
    const NAMES: &[&str] = &[
        "abort",
        "abort_message",
        "rust_panic",
        "rust_begin_unwind",
        "rust_oom",
        "_start",
        "_start.command_export",
    ];
    let path = function.trim_start_matches(['<', '&']);
    // The implementation of a trait for a primitive type, such as `<usize as core::slice::SliceIndex>`, belongs to the trait.
    let path = match path.split_once(" as ") {
        Some((ty, of)) if !ty.contains("::") => of,
        _ => path,
    };
    NAMES.contains(&path) || PREFIXES.iter().any(|prefix| path.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_programs_own_frames_are_named() {
        for (frame, expect) in [
            ("std[a543996e6e7dbf1e]::panicking::panic_with_hook", None),
            ("__rustc[b7974e8690430dd9]::rust_begin_unwind", None),
            (
                "<usize as core[c5930c85a12de822]::slice::index::SliceIndex<[T]>>::index",
                None,
            ),
            ("runtime.gopanic", None),
            ("__assert_fail", None),
            ("<wasm function 7>", None),
            (
                "rust_shop::bake::h0123456789abcdef",
                Some("rust_shop::bake"),
            ),
            ("abort_order", Some("abort_order")),
            (
                "shop[123456789abcdef]::sum::<[f32]>",
                Some("shop::sum::<[f32]>"),
            ),
            (
                "<shop::Oven as core::ops::Drop>::drop",
                Some("<shop::Oven as core::ops::Drop>::drop"),
            ),
        ] {
            let name = Some(without_hashes(frame)).filter(|name| !is_machinery(name));
            assert_eq!(name.as_deref(), expect, "{frame}");
        }
    }
}
