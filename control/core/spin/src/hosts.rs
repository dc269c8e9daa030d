//! `allowed_outbound_hosts`: the network destinations that a component may connect to.

use std::net::IpAddr;
use std::ops::Range;

use ipnet::IpNet;
use url::{Host, Url};

use crate::app::Component;
use crate::error::{Context, Result, fail};
use crate::variables::Variables;

/// A component's network permissions. The default permits nothing.
#[derive(Debug, Clone, Default)]
pub struct AllowedHosts(Vec<Rule>);

impl AllowedHosts {
    /// Expands and parses the component's list. An entry that expands to an empty string permits nothing.
    ///
    /// # Errors
    /// If an entry is not `SCHEME://HOST[:PORT]`. The message quotes the template, never a variable's value.
    pub fn new(component: &Component, variables: &Variables) -> Result<Self> {
        let mut rules = Vec::new();
        for template in &component.allowed_outbound_hosts {
            let place = format!(
                "component {:?}: allowed_outbound_hosts entry {template:?}",
                component.id
            );
            let rule = variables.expand(template).at(&place)?;
            if !rule.is_empty() {
                rules.push(Rule::parse(&rule).at(&place)?);
            }
        }
        Ok(Self(rules))
    }

    /// Whether a connection is permitted. `host` is a name or an IP address; sockets have the scheme `tcp` or `udp`.
    /// Names are not resolved, so an address or CIDR rule never matches one.
    pub fn allows(&self, scheme: &str, host: &str, port: u16) -> bool {
        let Ok(host) = Hosts::single(host) else {
            return false;
        };
        self.0.iter().any(|rule| {
            rule.has_scheme(scheme)
                && rule.ports.contains(&port.into())
                && rule.hosts.contains(&host)
        })
    }

    /// Whether the component may send requests to its own application: by a relative URL, or see [`is_self_host`].
    pub fn allows_self(&self) -> bool {
        self.0.iter().any(|rule| {
            matches!(rule.hosts, Hosts::Any | Hosts::Own)
                && (rule.has_scheme("http") || rule.has_scheme("https"))
        })
    }
}

/// Whether a host name stands for the application itself.
pub fn is_self_host(host: &str) -> bool {
    matches!(host, "self" | "self.alt")
}

/// The component ID in `ID.spin.internal`, with or without a port.
pub fn chained_component(host: &str) -> Option<&str> {
    let (id, domain) = host.split(':').next()?.split_once('.')?;
    domain.eq_ignore_ascii_case("spin.internal").then_some(id)
}

/// Translates the deprecated `allowed_http_hosts` to entries of `allowed_outbound_hosts`.
pub(crate) fn from_http_hosts(hosts: &[String]) -> Result<Vec<String>> {
    let mut rules = Vec::new();
    for host in hosts {
        let authority = match host.as_str() {
            "insecure:allow-all" => "*:*".to_owned(),
            _ => http_authority(host).at(format_args!("allowed_http_hosts entry {host:?}"))?,
        };
        rules.extend(["http", "https"].map(|scheme| format!("{scheme}://{authority}")));
    }
    Ok(rules)
}

fn http_authority(host: &str) -> Result<String> {
    let scheme = if host.contains("://") { "" } else { "http://" };
    let url = Url::parse(&format!("{scheme}{host}")).at("invalid host")?;
    if !matches!(url.scheme(), "http" | "https") || url.path() != "/" {
        fail!("expected an HTTP host without a path");
    }
    Ok(url.authority().to_owned())
}

/// One entry of the list.
#[derive(Debug, Clone)]
pub(crate) struct Rule {
    /// `*` matches every scheme.
    scheme: String,
    hosts: Hosts,
    ports: Range<u32>,
}

impl Rule {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let Some((scheme, rest)) = text.trim().split_once("://") else {
            fail!("expected SCHEME://HOST[:PORT], such as \"https://example.com\" or \"*://*:*\"");
        };
        if scheme != "*" && (scheme.is_empty() || !scheme.bytes().all(|b| b.is_ascii_alphabetic()))
        {
            fail!("the scheme must be letters or \"*\"");
        }
        let scheme = scheme.to_ascii_lowercase();
        let rest = rest.trim_end_matches('/');
        let split = rest.rsplit_once(':').filter(|_| !rest.ends_with(']'));
        let (hosts, ports) = split.unwrap_or((rest, ""));
        Ok(Self {
            hosts: Hosts::parse(hosts.trim())?,
            ports: parse_ports(ports, &scheme)?,
            scheme,
        })
    }

    /// The host name, if the rule matches exactly one.
    pub(crate) fn domain(&self) -> Option<&str> {
        match &self.hosts {
            Hosts::Domain(name) => Some(name),
            _ => None,
        }
    }

    fn has_scheme(&self, scheme: &str) -> bool {
        self.scheme == "*" || self.scheme.eq_ignore_ascii_case(scheme)
    }
}

/// The end of a range is exclusive, as in Spin.
fn parse_ports(text: &str, scheme: &str) -> Result<Range<u32>> {
    let number = |text: &str| {
        let port = text.parse::<u16>().map(u32::from);
        port.at("the port must be a number, START..END or \"*\", and no path may follow")
    };
    if let Some((start, end)) = text.split_once("..") {
        return Ok(number(start)?..number(end)?);
    }
    let port = match (text, scheme) {
        ("*", _) => return Ok(0..1 << 16),
        ("", "http") => 80,
        ("", "https") => 443,
        ("", "mqtt") => 1883,
        ("", "mysql") => 3306,
        ("", "postgres") => 5432,
        ("", "redis") => 6379,
        ("", _) => fail!("the scheme has no default port; append \":PORT\" or \":*\""),
        _ => number(text)?,
    };
    Ok(port..port + 1)
}

#[derive(Debug, Clone)]
enum Hosts {
    Any,
    /// The application itself.
    Own,
    Domain(String),
    /// Names with this suffix, which starts with a dot.
    Subdomains(String),
    Network(IpNet),
}

impl Hosts {
    fn parse(text: &str) -> Result<Self> {
        if text == "*" {
            return Ok(Self::Any);
        }
        if is_self_host(text) {
            return Ok(Self::Own);
        }
        if let Ok(network) = text.parse() {
            return Ok(Self::Network(network));
        }
        let parent = text.strip_prefix("*.");
        let name = parent.unwrap_or(text);
        if name.contains(['*', '/', '{', '@']) {
            fail!(
                "the host must be a name, \"*.DOMAIN\", an IP address, a CIDR block or \"*\", without credentials or a path"
            );
        }
        match (parent, Self::single(name)?) {
            (None, host) => Ok(host),
            (Some(_), Self::Domain(name)) => Ok(Self::Subdomains(format!(".{name}"))),
            (Some(_), _) => fail!("use a CIDR block for a range of IP addresses"),
        }
    }

    /// One name or address in canonical form.
    fn single(text: &str) -> Result<Self> {
        let address: IpAddr = match text.parse() {
            Ok(address) => address,
            Err(_) => match Host::parse(text).at("invalid host")? {
                Host::Domain(name) => return Ok(Self::Domain(name)),
                Host::Ipv4(address) => address.into(),
                Host::Ipv6(address) => address.into(),
            },
        };
        Ok(Self::Network(address.to_canonical().into()))
    }

    fn contains(&self, host: &Self) -> bool {
        match (self, host) {
            (Self::Any, _) => true,
            (Self::Domain(allowed), Self::Domain(name)) => allowed == name,
            (Self::Subdomains(suffix), Self::Domain(name)) => name.ends_with(suffix),
            (Self::Network(network), Self::Network(address)) => network.contains(address),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::*;
    use crate::testing::{app, assert_fails, seeded};

    fn allowed(rule: &str) -> AllowedHosts {
        AllowedHosts(vec![Rule::parse(rule).unwrap()])
    }

    #[test]
    fn scheme_host_and_port_must_all_match() {
        for (rule, scheme, host, port, expected) in [
            ("https://a.test/", "https", "A.test", 443, true),
            ("https://a.test", "http", "a.test", 443, false),
            ("https://a.test", "https", "a.test", 444, false),
            ("https://a.test", "https", "b.a.test", 443, false),
            ("http://*.a.test", "http", "c.b.a.test", 80, true),
            ("http://*.a.test", "http", "a.test", 80, false),
            ("http://*.a.test", "http", "ba.test", 80, false),
            ("postgres://my_db", "postgres", "my_db", 5432, true),
            ("*://*:*", "udp", "::1", 65535, true),
            ("tcp://*:10..20", "tcp", "10.0.0.1", 10, true),
            ("tcp://*:10..20", "tcp", "10.0.0.1", 20, false),
            ("http://[::1]", "http", "::1", 80, true),
            ("*://fd00::/8:*", "http", "[fd12::1]", 80, true),
            ("*://127.0.0.0/8:*", "http", "localhost", 80, false),
            ("http://self", "http", "self", 80, false),
        ] {
            assert_eq!(
                allowed(rule).allows(scheme, host, port),
                expected,
                "{rule} {scheme} {host} {port}"
            );
        }
        assert!(!AllowedHosts::default().allows("http", "a.test", 80));
    }

    #[test]
    fn requests_to_the_application_need_self_or_a_wildcard() {
        let rules = [
            "http://self",
            "*://self.alt:*",
            "https://*",
            "redis://*",
            "http://a",
        ];
        assert_eq!(
            rules.map(|rule| allowed(rule).allows_self()),
            [true, true, true, false, false]
        );
        assert_eq!(chained_component("cart.spin.internal:80"), Some("cart"));
        assert_eq!(chained_component("a.cart.spin.internal"), None);
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for (rule, message) in [
            ("a.test", "expected SCHEME"),
            ("insecure:allow-all", "*://*:*"),
            ("*://a.test", "no default port"),
            ("http://a.test/x", "path"),
            ("http://a.test:80/x", "path"),
            ("http://a.*.test", "the host must be"),
            ("http://a.test:65536", "the port must be"),
            ("{http}://a.test:1", "the scheme must be"),
            ("http://", "invalid host"),
        ] {
            assert_fails(Rule::parse(rule), message);
        }
    }

    #[test]
    fn templates_are_expanded_and_errors_hide_their_values() {
        let mut app = app();
        app.components[0].allowed_outbound_hosts = vec!["{{ token }}".into()];
        let with = |value: &str| {
            let variables = Variables::resolve(&app, |_| Some(value.into())).unwrap();
            AllowedHosts::new(&app.components[0], &variables)
        };
        assert!(with("redis://db").unwrap().allows("redis", "db", 6379));
        assert!(!with("").unwrap().allows("redis", "db", 6379));
        assert!(
            !with("redis://u:hidden@db")
                .unwrap_err()
                .0
                .contains("hidden")
        );
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn a_cidr_block_matches_by_prefix(network: u32, prefix in 0..=32u32, bit in 0..32u32) {
            let hosts = allowed(&format!("tcp://{}/{prefix}:*", Ipv4Addr::from(network)));
            let address = Ipv4Addr::from(network ^ (1 << (31 - bit)));
            prop_assert_eq!(hosts.allows("tcp", &address.to_string(), 1), bit >= prefix);
        }
    }
}
