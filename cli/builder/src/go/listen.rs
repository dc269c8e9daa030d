//! Guesses the protocol and the port of a Go program.

use euston_project::Protocol;

use super::source::{Files, code, has_any, literals};
use crate::tree::find;

const HTTP: &[&str] = &[
    "ListenAndServe(",
    "http.Serve(",
    "http.Server{",
    "gin.Default(",
    "gin.New(",
    "echo.New(",
    "fiber.New(",
    "chi.NewRouter(",
];
const GRPC: &[&str] = &["grpc.NewServer("];
const PLAIN_START: &[&str] = &["ListenAndServe(", ".Serve(", ".Run(", ".Start(", ".Listen("];
const TLS_START: &[&str] = &["ServeTLS(", "RunTLS(", "StartTLS(", "ListenTLS("];
const TLS_OPTION: &[&str] = &["grpc.Creds(", "tls.Listen(", "tls.NewListener("];
const TCP: &[&str] = &["net.Listen(", "net.ListenTCP(", "tls.Listen("];
const OTHER_SERVERS: &[&str] = &[".Accept()", "dns.Server{"];
/// In lower case. These mark the ports of other servers, and secondary ones.
const OTHER_PORTS: &[&str] = &[
    "db", "database", "postgres", "sql", "redis", "mongo", "smtp", "dial", "client", "metrics",
    "pprof", "debug", "5432", "3306", "6379", "6060",
];

/// Also returns a warning if the code leaves the choice open.
pub(super) fn protocol(files: &Files<'_>) -> (Option<Protocol>, Option<String>) {
    let has = |parts| find(files, parts).is_some();
    let at = |parts, text| find(files, parts).map(|place| format!("{place}: {text}"));
    let if_tls = "if it uses TLS on its port, set `protocol = \"tcp\"`";
    let tls = at(TLS_START, if_tls).or_else(|| at(TLS_OPTION, if_tls));
    let several = "it may have several servers; check `port` and `protocol`";
    // An HTTP server beside another one usually only monitors it. A TCP port passes both protocols.
    let in_main = |(_, text): &(&str, &str)| {
        text.contains("\nfunc main()") && code(text).any(|line| has_any(line, HTTP))
    };
    let other = at(
        OTHER_SERVERS,
        "it may have several servers, so `protocol` is \"tcp\"; check `port`, and set \"http\" if that one serves HTTP",
    );
    match (has(HTTP), has(GRPC)) {
        (true, _) if other.is_some() && !files.iter().any(in_main) => (Some(Protocol::Tcp), other),
        _ if has(TLS_START) && !has(PLAIN_START) => (Some(Protocol::Tcp), None),
        // A port for HTTP also passes gRPC.
        (true, true) => (Some(Protocol::Http), at(GRPC, several)),
        (true, false) => (Some(Protocol::Http), at(OTHER_SERVERS, several).or(tls)),
        (false, true) => (Some(Protocol::Grpc), tls),
        (false, false) => (has(TCP).then_some(Protocol::Tcp), None),
    }
}

/// Also returns a warning if the address is a loopback one.
pub(super) fn port(files: &Files<'_>) -> (Option<u16>, Option<String>) {
    let lines = files.iter().flat_map(|(_, text)| code(text));
    let lines = lines.filter(|line| !has_any(&line.to_lowercase(), OTHER_PORTS));
    let found = lines.filter_map(|line| Some((candidate(line)?, line)));
    let Some(((_, port), line)) = found.min_by_key(|((rank, _), _)| *rank) else {
        // Gin's default, unless PORT is set.
        return (
            find(files, &["gin.Default("])
                .and(find(files, &[".Run()"]))
                .map(|_| 8080),
            None,
        );
    };
    let place = has_any(line, &["\"localhost:", "\"127.0.0.1:"]).then(|| find(files, &[line]));
    let warning = place.flatten().map(|place| {
        format!("{place}: as in a container, clients cannot reach a loopback address; listen on \":{port}\"")
    });
    (Some(port), warning)
}

/// A rank, lower for stronger evidence, and a port.
fn candidate(line: &str) -> Option<(u8, u16)> {
    let number = |text: &str| text.parse().ok().filter(|port| *port >= 80);
    let starts = has_any(line, PLAIN_START) || has_any(line, TLS_START);
    let address = literals(line).find_map(|text| {
        let (host, port) = text.rsplit_once(':')?;
        let rank = match host {
            "" | "0.0.0.0" | "[::]" => u8::from(!starts),
            "localhost" | "127.0.0.1" if starts => 1,
            "localhost" | "127.0.0.1" if has_any(line, &["Addr", "addr"]) => 3,
            _ => return None,
        };
        Some((rank, number(port)?))
    });
    address.or_else(|| {
        let mut words = line.split(|c: char| !c.is_ascii_alphanumeric() && c != '.');
        words.find(|word| matches!(*word, "port" | "PORT") || word.ends_with("Port"))?;
        Some((2, words.find_map(number)?))
    })
}
