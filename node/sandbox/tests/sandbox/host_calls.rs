//! A fuzz target for host calls with arbitrary pointers and sizes (docs/internals/fuzzing.md).
//!
//! One guest reads orders from standard input: a WASI 0.1 call and its arguments. For any input,
//! the host must perform or reject the call, the guest must exit or trap, and nothing outside its
//! directory may change.

use crate::common::{LONG, Recorder, ended, image, spec, start};
use euston_sandbox::{Entry, Image, Input, Mount};
use fuzz_support::{Choices, Seed, replay};
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

/// Every call of WASI 0.1 with its parameters, `i` for 32 bits and `I` for 64, by its definition
/// (<https://github.com/WebAssembly/WASI/blob/wasi-0.1/preview1/witx/wasi_snapshot_preview1.witx>).
const CALLS: &[(&str, &str)] = &[
    ("args_get", "ii"),
    ("args_sizes_get", "ii"),
    ("environ_get", "ii"),
    ("environ_sizes_get", "ii"),
    ("clock_res_get", "ii"),
    ("clock_time_get", "iIi"),
    ("fd_advise", "iIIi"),
    ("fd_allocate", "iII"),
    ("fd_close", "i"),
    ("fd_datasync", "i"),
    ("fd_fdstat_get", "ii"),
    ("fd_fdstat_set_flags", "ii"),
    ("fd_fdstat_set_rights", "iII"),
    ("fd_filestat_get", "ii"),
    ("fd_filestat_set_size", "iI"),
    ("fd_filestat_set_times", "iIIi"),
    ("fd_pread", "iiiIi"),
    ("fd_prestat_get", "ii"),
    ("fd_prestat_dir_name", "iii"),
    ("fd_pwrite", "iiiIi"),
    ("fd_read", "iiii"),
    ("fd_readdir", "iiiIi"),
    ("fd_renumber", "ii"),
    ("fd_seek", "iIii"),
    ("fd_sync", "i"),
    ("fd_tell", "ii"),
    ("fd_write", "iiii"),
    ("path_create_directory", "iii"),
    ("path_filestat_get", "iiiii"),
    ("path_filestat_set_times", "iiiiIIi"),
    ("path_link", "iiiiiii"),
    ("path_open", "iiiiiIIii"),
    ("path_readlink", "iiiiii"),
    ("path_remove_directory", "iii"),
    ("path_rename", "iiiiii"),
    ("path_symlink", "iiiii"),
    ("path_unlink_file", "iii"),
    ("poll_oneoff", "iiii"),
    ("sched_yield", ""),
    ("random_get", "ii"),
    ("sock_accept", "iii"),
    ("sock_recv", "iiiiii"),
    ("sock_send", "iiiii"),
    ("sock_shutdown", "ii"),
];

/// The most arguments of an order, and its size in bytes. The call's index comes first.
const PARAMETERS_MAX: usize = 9;
const ORDER_BYTES: usize = 8 * (1 + PARAMETERS_MAX);
/// As many orders as fit into the guest's buffer for them.
const ORDERS_MAX: usize = 50;

/// Boundary values. The first ones are addresses in the guest's memory.
const EDGES: [u64; 12] = [
    0x1000,
    0xfff8,
    0xffff,
    0x1_0000,
    0x7fff_ffff,
    0x8000_0000,
    0xffff_fff8,
    0xffff_ffff,
    1 << 32,
    i64::MAX as u64,
    1 << 63,
    u64::MAX,
];

/// The initial contents of the guest's memory: paths and buffers.
const DATA: &[(usize, &str)] = &[
    (0, "."),
    (8, ".."),
    (16, "/"),
    (24, "../secret"),
    (40, "a"),
    (48, "link"),
    // I/O vectors: one valid, one out of bounds.
    (64, "\\00\\10\\00\\00\\40\\00\\00\\00"),
    (72, "\\00\\10\\00\\00\\f0\\ff\\ff\\ff"),
];

fn guest() -> String {
    let mut imports = String::new();
    let mut calls = String::new();
    for (number, (name, parameters)) in CALLS.iter().enumerate() {
        let (mut types, mut numbers) = (String::new(), String::new());
        for (index, parameter) in parameters.chars().enumerate() {
            let at = 8 * (index + 1);
            let load = format!("(i64.load offset={at} (local.get $at))");
            match parameter {
                'I' => {
                    types += " i64";
                    numbers += &load;
                }
                _ => {
                    types += " i32";
                    numbers += &format!("(i32.wrap_i64 {load})");
                }
            }
        }
        writeln!(
            imports,
            "(import \"wasi_snapshot_preview1\" \"{name}\" (func ${name} (param{types}) (result i32)))"
        )
        .expect("a string takes all");
        writeln!(
            calls,
            "(if (i32.eq (i32.load (local.get $at)) (i32.const {number})) (then (drop (call ${name} {numbers}))))"
        )
        .expect("a string takes all");
    }
    let data: String = DATA
        .iter()
        .map(|(at, bytes)| format!("(data (i32.const {at}) \"{bytes}\")\n"))
        .collect();
    format!(
        r#"(module
            {imports}
            (memory (export "memory") 1)
            {data}
            (func $obey (param $at i32) {calls})
            (func (export "_start") (local $at i32) (local $end i32)
                (i32.store (i32.const 96) (i32.const 0x4000))
                (i32.store (i32.const 100) (i32.const 0x1000))
                (drop (call $fd_read (i32.const 0) (i32.const 96) (i32.const 1) (i32.const 104)))
                (local.set $at (i32.const 0x4000))
                (local.set $end (i32.add (i32.const 0x4000) (i32.load (i32.const 104))))
                (loop $next
                    (if (i32.lt_u (local.get $at) (local.get $end))
                        (then
                            (call $obey (local.get $at))
                            (local.set $at (i32.add (local.get $at) (i32.const {ORDER_BYTES})))
                            (br $next))))))"#
    )
}

/// Small numbers serve as handles, flags, lengths and addresses of [`DATA`].
fn number(choices: &mut Choices<'_>) -> u64 {
    match choices.byte() {
        small @ 0..=127 => small.into(),
        edge @ 128..=191 => EDGES[usize::from(edge) % EDGES.len()],
        _ => choices.number(),
    }
}

fn orders(data: &[u8]) -> Vec<u8> {
    let mut choices = Choices::new(data);
    let mut orders = Vec::new();
    while !choices.is_empty() && orders.len() < ORDERS_MAX * ORDER_BYTES {
        let call = choices.below(CALLS.len());
        orders.extend((call as u64).to_le_bytes());
        let given = CALLS[call].1.len();
        for index in 0..PARAMETERS_MAX {
            let number = if index < given {
                number(&mut choices)
            } else {
                0
            };
            orders.extend(number.to_le_bytes());
        }
    }
    orders
}

async fn obey(data: &[u8]) {
    static IMAGE: OnceCell<Arc<Image>> = OnceCell::const_new();
    let image = IMAGE.get_or_init(|| async { image(&guest()).await }).await;
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (own, secret) = (dir.path().join("own"), dir.path().join("secret"));
    std::fs::create_dir(&own).expect("made");
    std::fs::write(&secret, "the recipe").expect("written");
    let output = Arc::new(Recorder::default());
    let mut spec = spec(image, Entry::Command, &output);
    spec.input = Input::new(std::io::Cursor::new(orders(data)));
    spec.mounts = [Mount {
        host: own.into(),
        guest: "/data".to_owned(),
        read_only: false,
    }]
    .into();
    let container = start(spec).await;
    // The guest may sleep indefinitely.
    if tokio::time::timeout(Duration::from_millis(500), container.wait())
        .await
        .is_err()
    {
        container.kill();
    }
    let exit = ended(&container).await;
    assert!([0, 134, 137].contains(&exit.code), "{exit}");
    assert!(!exit.message.contains("the host failed"), "{exit}");
    assert_eq!(container.usage().memory_bytes, 0);
    let left = std::fs::read(&secret).expect("it is still there");
    assert_eq!(left, b"the recipe");
    let beside = std::fs::read_dir(dir.path()).expect("a folder").count();
    assert_eq!(beside, 2, "something new lies beside its directory");
}

/// The target. Fuzzers and replays are not async.
fn host_calls(data: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let run = async { tokio::time::timeout(LONG, obey(data)).await };
    let done = runtime.expect("a runtime").block_on(run);
    done.expect("it ends in time");
}

/// An order, as [`orders`] reads it.
fn order(call: &str, numbers: &[u8]) -> Vec<u8> {
    let index = CALLS.iter().position(|(name, _)| *name == call);
    let index = index.expect("a call of WASI 0.1") as u8;
    assert_eq!(CALLS[usize::from(index)].1.len(), numbers.len(), "{call}");
    [&[index], numbers].concat()
}

fn seeds() -> Vec<Seed> {
    let sensible = [
        // A file is made, written, read and renamed.
        order("path_open", &[3, 1, 40, 1, 1, 66, 66, 0, 104]),
        order("fd_write", &[4, 64, 1, 108]),
        order("fd_seek", &[4, 0, 0, 108]),
        order("fd_read", &[4, 64, 1, 108]),
        order("fd_pread", &[4, 72, 1, 0, 108]),
        order("fd_filestat_set_size", &[4, 129]),
        order("path_rename", &[3, 40, 1, 3, 24, 9]),
        order("fd_readdir", &[3, 128, 127, 0, 108]),
    ];
    let escaping = [
        order("path_symlink", &[24, 9, 3, 48, 4]),
        order("path_open", &[3, 1, 48, 4, 1, 66, 66, 0, 104]),
        order("fd_write", &[4, 64, 1, 108]),
        order("path_open", &[3, 1, 24, 9, 9, 66, 66, 0, 104]),
        order("path_link", &[3, 0, 24, 9, 3, 40, 1]),
        order("path_unlink_file", &[3, 24, 9]),
        order("path_create_directory", &[3, 24, 8]),
        order("path_remove_directory", &[3, 8, 2]),
    ];
    // Each call with each boundary value for all arguments, also with a valid handle as the first.
    let edges = (0..EDGES.len() as u8).flat_map(|edge| {
        let call = move |first: u8| {
            CALLS.iter().map(move |(name, parameters)| {
                let mut numbers = vec![128 + edge; parameters.len()];
                if let Some(handle) = numbers.first_mut() {
                    *handle = first;
                }
                order(name, &numbers)
            })
        };
        [call(3).collect::<Vec<_>>(), call(128 + edge).collect()]
    });
    let sensible = [sensible.concat(), escaping.concat()];
    let all = sensible
        .into_iter()
        .chain(edges.map(|calls| calls.concat()));
    all.map(|seed| ("host_calls", seed)).collect()
}

#[test]
fn whatever_a_guest_passes_to_the_host_hurts_nobody_else() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus");
    replay(&corpus, &[("host_calls", host_calls)], &seeds());
}
