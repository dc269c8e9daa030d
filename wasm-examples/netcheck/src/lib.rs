//! - `netcheck sockets POD_IP` checks addresses, states and error codes of `wasi:sockets`, and prints each deviation.
//! - `netcheck tls HOST` requests `https://HOST/` through `wasi:http` and both drafts of `wasi:tls`.

/// Prints a deviation unless the debug form of `$actual` contains `$expected`.
macro_rules! check {
    ($actual:expr, $expected:expr) => {
        let (actual, expected) = (format!("{:?}", $actual), $expected);
        if !actual.contains(expected) {
            println!("{}:{}: expected {expected}, got {actual}", file!(), line!());
        }
    };
}

/// Defines `at`, which parses an address into the socket address types in scope.
macro_rules! define_at {
    () => {
        pub fn at(text: &str) -> IpSocketAddress {
            match text.parse().expect("an address") {
                std::net::SocketAddr::V4(at) => IpSocketAddress::Ipv4(Ipv4SocketAddress {
                    port: at.port(),
                    address: at.ip().octets().into(),
                }),
                std::net::SocketAddr::V6(at) => IpSocketAddress::Ipv6(Ipv6SocketAddress {
                    port: at.port(),
                    address: at.ip().segments().into(),
                    flow_info: 0,
                    scope_id: 0,
                }),
            }
        }
    };
}

mod addresses;
mod p2;
mod p3;
mod tls;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

struct Netcheck;

wasip3::cli::command::export!(Netcheck);

impl wasip3::exports::cli::run::Guest for Netcheck {
    async fn run() -> Result<(), ()> {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        match &arguments[..] {
            [mode, pod] if mode == "sockets" => {
                println!("std: {:?}", addresses::check(pod));
                println!("0.2: {:?}", p2::check());
                println!("0.3: {:?}", p3::check().await);
            }
            [mode, host] if mode == "tls" => {
                println!(
                    "https: {:?}",
                    web::get(&format!("https://{host}/"), 60_000).map(|response| response.status)
                );
                println!("0.2: {:?}", tls::status_line_p2(host));
                println!("0.3: {:?}", tls::status_line_p3(host).await);
            }
            _ => {
                eprintln!("usage: netcheck sockets POD_IP | tls HOST");
                return Err(());
            }
        }
        Ok(())
    }
}
