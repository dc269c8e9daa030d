//! A resident server that handles one request at a time. It prints each target when it begins.
//!
//! | Target | Response |
//! | --- | --- |
//! | `/count` | the number of such requests to this sandbox |
//! | `/head` | the client's address, the headers, and the trace headers |
//! | `/echo` | the request's body, as it arrives |
//! | `/hold` | none, until the request is cancelled |
//! | `/length/N` | four bytes under that `Content-Length` |
//! | `/spin`, `/trap`, `/exit`, `/flood` | none: it loops, panics, exits with 3, or ignores backpressure |
//!
//! As a command it prints its arguments; with `ask`, it reads a password.

use euston::process::server::{self, Flow, Request};
use euston::process::{readiness, signals, terminal};
use std::{env, io};
use wasip2::clocks::monotonic_clock;

wit_bindgen::generate!({
    path: ["../../node/sandbox/wit/poll.wit", "../../node/sandbox/wit/process.wit"],
    inline: "package examples:resident; world resident {
        import euston:process/signals@0.1.0; import euston:process/readiness@0.1.0;
        import euston:process/server@0.1.0; import euston:process/terminal@0.1.0;
    }",
    world: "examples:resident/resident",
    with: { "wasi:io/poll@0.2.12": wasip2::io::poll },
    generate_all,
});

fn main() -> io::Result<()> {
    let stopping = signals::stopping();
    let Some(port) = server::listen() else {
        return command(&Vec::from_iter(env::args().skip(1)));
    };
    println!("listening on {port}");
    if let Ok(index) = env::var("EUSTON_WORKER_INDEX") {
        println!("worker {index}");
    }
    let (mut count, tokens) = (0, readiness::subscribe());
    while !stopping.ready() {
        if let Some(request) = server::accept() {
            println!("{}", request.target);
            handle(&request, &mut count);
            server::finish(request.id);
        } else {
            wasip2::io::poll::poll(&[&tokens, &stopping]);
            readiness::wait(0, 64);
        }
    }
    println!("stopping after {count}");
    Ok(())
}

fn command(args: &[String]) -> io::Result<()> {
    let asks = args == ["ask"];
    terminal::set_echo(!asks);
    println!("command {args:?}");
    if asks {
        println!("{} bytes", io::stdin().read_line(&mut String::new())?);
    }
    Ok(())
}

/// Waits as a C library's `poll` does.
fn wait_for_token() {
    readiness::wake_next_timer();
    monotonic_clock::subscribe_duration(1 << 50).block();
    readiness::wait(0, 64);
}

fn handle(request: &Request, count: &mut u32) {
    let (id, mut headers) = (request.id, String::new());
    let text = match &*request.target {
        "/count" => {
            *count += 1;
            count.to_string()
        }
        "/head" => format!(
            "{}\n{}\n{}",
            request.peer,
            request.headers,
            server::trace_headers(id)
        ),
        "/echo" => return echo(id),
        "/hold" => {
            while server::status(id) != Flow::Cancelled {
                wait_for_token();
            }
            return println!("cancelled");
        }
        "/spin" => loop {
            std::hint::spin_loop();
        },
        "/trap" => panic!("on request"),
        "/exit" => exit::with(3),
        "/flood" => {
            server::respond(id, 200, "", &[], false);
            while server::write(id, &[0; 4096], false) != Flow::Cancelled {}
            return;
        }
        other => {
            if let Some(length) = other.strip_prefix("/length/") {
                headers = format!("content-length:{length}\n");
            }
            "four".to_owned()
        }
    };
    server::respond(id, 200, &headers, text.as_bytes(), true);
}

fn echo(id: u32) {
    server::respond(id, 200, "", &[], false);
    while let Some(chunk) = server::read(id) {
        if server::write(id, &chunk.data, chunk.is_last) == Flow::Cancelled || chunk.is_last {
            return;
        }
        if chunk.data.is_empty() {
            wait_for_token();
        }
        while server::status(id) == Flow::Full {
            wait_for_token();
        }
    }
}
