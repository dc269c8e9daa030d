//! Host names as `wasi:sockets/ip-name-lookup` accepts them.

use super::net::NameError;
use std::net::{IpAddr, Ipv6Addr};
use url::Host;

/// The longest domain name, with a trailing dot.
const NAME_BYTES_MAX: usize = 254;
const LABEL_BYTES_MAX: usize = 63;

/// Returns a domain name in ASCII (IDNA), or an IP address that is not IPv4-mapped.
pub(crate) fn normalize_name(name: &str) -> Result<String, NameError> {
    // A character of the ASCII form stands for at most four bytes.
    if name.len() > 4 * NAME_BYTES_MAX || name.contains('%') {
        return Err(NameError::Invalid);
    }
    match name
        .parse::<Ipv6Addr>()
        .map(Host::Ipv6)
        .or_else(|_| Host::parse(name))
    {
        Ok(Host::Ipv4(ip)) => Ok(ip.to_string()),
        Ok(Host::Ipv6(ip)) => Ok(IpAddr::V6(ip).to_canonical().to_string()),
        Ok(Host::Domain(name)) if is_domain(&name) => Ok(name),
        _ => Err(NameError::Invalid),
    }
}

fn is_domain(name: &str) -> bool {
    let mut labels = name.strip_suffix('.').unwrap_or(name).split('.');
    name.len() <= NAME_BYTES_MAX && labels.all(|label| (1..=LABEL_BYTES_MAX).contains(&label.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_validated_and_converted_to_ascii() {
        for (name, expected) in [
            ("DB.shop.svc.", "db.shop.svc."),
            ("_a.b-c", "_a.b-c"),
            ("bücher.example", "xn--bcher-kva.example"),
            ("[::1]", "::1"),
            ("::ffff:127.0.0.1", "127.0.0.1"),
        ] {
            assert_eq!(normalize_name(name).as_deref(), Ok(expected));
        }
        for name in [
            "",
            " ",
            "a b",
            "a..b",
            "a:80",
            "[::]:80",
            "http://a/",
            "%61",
            "a\0",
            &"a".repeat(64),
        ] {
            assert_eq!(normalize_name(name), Err(NameError::Invalid), "{name:?}");
        }
    }
}
