//! Infers from a program's text whether, how and where it listens.

use euston_project::Protocol;

use crate::tree::{self, is_comment};

type Sources<'a> = [(&'a str, &'a str)];

const HTTP_CALLS: &[&str] = &[
    "axum::serve",
    "axum_server::",
    "Server::bind",
    "warp::serve",
    "HttpServer::new",
    "rocket::build",
    "rocket::custom",
    ".serve_connection",
];
const HTTP_FRAMEWORKS: &[&str] = &["axum", "hyper", "poem", "salvo"];
const GRPC_CALLS: &[&str] = &[".add_service(", ".add_routes("];
const TCP_CALLS: &[&str] = &["TcpListener::", ".listen("];
const ANY_ADDRESS: &[&str] = &["\"0.0.0.0", "\"[::]", "0, 0, 0, 0", "[0; 4]", "UNSPECIFIED"];
const LOOPBACK: &[&str] = &[
    "\"127.0.0.1",
    "\"[::1]",
    "\"localhost",
    "127, 0, 0, 1",
    "LOCALHOST",
];
/// Variables and fields, in lower case.
const PORT_NAMES: &[&str] = &[
    "port",
    "default_port",
    "http_port",
    "listen_port",
    "server_port",
    "app_port",
];

pub(super) fn protocol(sources: &Sources<'_>, dependencies: &[String]) -> Option<Protocol> {
    let has = |calls| tree::find(sources, calls).is_some();
    let uses = |name: &&str| dependencies.iter().any(|own| own == name);
    // An HTTP port also carries gRPC.
    if has(HTTP_CALLS) {
        Some(Protocol::Http)
    } else if has(GRPC_CALLS) && uses(&"tonic") {
        Some(Protocol::Grpc)
    } else if HTTP_FRAMEWORKS.iter().any(uses) {
        has(TCP_CALLS).then_some(Protocol::Http)
    } else {
        has(TCP_CALLS).then_some(Protocol::Tcp)
    }
}

pub(super) fn port(sources: &Sources<'_>) -> Option<u16> {
    let lines = || {
        sources
            .iter()
            .flat_map(|(_, text)| text.lines())
            .filter(|line| !is_comment(line))
    };
    let after = |hosts: &[&str]| {
        lines().find_map(|line| {
            let rest = hosts.iter().find_map(|host| line.split_once(host))?.1;
            number(words(rest.trim_start_matches([':', '"', ']', ')', ',', ' '])).next()?)
        })
    };
    let of_variable = |(_, text): &(&str, &str)| {
        words(
            text.split_once("\"PORT\"")?
                .1
                .split([';', '}', ']'])
                .next()?,
        )
        .find_map(number)
    };
    let of_name = |line: &str| {
        let mut rest = words(line).skip_while(|word| !PORT_NAMES.contains(&&*word.to_lowercase()));
        rest.find_map(number)
    };
    let found = after(ANY_ADDRESS).or_else(|| sources.iter().find_map(of_variable));
    // Beside a listener on all addresses, a loopback address is that of another server.
    let found = found.or_else(|| loopback_only(sources).and_then(|_| after(LOOPBACK)));
    found.or_else(|| lines().find_map(of_name))
}

/// The place of a loopback address, if the code has no address for all interfaces.
pub(super) fn loopback_only(sources: &Sources<'_>) -> Option<String> {
    tree::find(sources, LOOPBACK).filter(|_| tree::find(sources, ANY_ADDRESS).is_none())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
}

/// Smaller numbers are more likely indices, or parts of an address.
fn number(word: &str) -> Option<u16> {
    let number = word.trim_end_matches("u16").replace('_', "").parse().ok();
    number.filter(|port| matches!(port, 80 | 256..))
}
