//! A command that uses `euston:process`.
//!
//! | Mode | Behaviour |
//! | --- | --- |
//! | `serve [GATE]` | a [server] on port 80. With `GATE`, it listens once that file is not empty |
//! | `idle` | prints its memory limit and waits |
//! | `hook` | leaves a mark that the server reports when it stops |
//! | `sources N` | watches every kind of [source](sources), with N connections to itself |
//! | `clock` | watches a clock, which traps |
//!
//! `ON_STOP` is the exit code after the stop signal (default 0), or `ignore`. With `unsubscribe`, `idle` drops its subscription.

mod server;
mod sources;

use euston::process::{readiness, signals};
use std::time::Duration;
use std::{env, fs, thread};

wit_bindgen::generate!({
    path: ["../../node/sandbox/wit/poll.wit", "../../node/sandbox/wit/process.wit"],
    inline: "package examples:daemon; world daemon { import euston:process/signals@0.1.0; import euston:process/readiness@0.1.0; }",
    world: "examples:daemon/daemon",
    with: { "wasi:io/poll@0.2.12": wasip2::io::poll },
    generate_all,
});

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const HOOK_MARK: &str = "/tmp/hook";

fn main() -> Result {
    let args: Vec<String> = env::args().skip(1).collect();
    let on_stop = env::var("ON_STOP").unwrap_or_else(|_| "0".into());
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve"] => server::serve()?,
        ["serve", gate] => {
            while fs::read(gate)?.is_empty() {
                thread::sleep(Duration::from_millis(20));
            }
            server::serve()?;
        }
        ["idle"] => {
            let stopping = Some(signals::stopping()).filter(|_| on_stop != "unsubscribe");
            println!("limit {}", env::var("EUSTON_MEMORY_LIMIT")?);
            if let Some(stopping) = stopping {
                stopping.block();
                assert!(stopping.ready() && signals::stopping().ready());
                println!("stopping");
            }
        }
        ["hook"] => return Ok(fs::write(HOOK_MARK, "")?),
        ["sources", count] => return sources::check(count.parse()?),
        ["clock"] => {
            let clock = wasip2::clocks::monotonic_clock::subscribe_duration(1 << 50);
            readiness::watch(&clock, 0);
        }
        _ => return Err("usage: daemon serve [GATE] | idle | hook | sources N | clock".into()),
    }
    if let Ok(code) = on_stop.parse() {
        exit::with(code);
    }
    loop {
        readiness::wait(-1, 1);
    }
}
