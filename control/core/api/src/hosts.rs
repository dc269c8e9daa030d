//! External host names that a NetworkPolicy allows. Kubernetes' policies support only addresses,
//! and those of internet services change frequently.

use crate::names;

/// Annotation on a NetworkPolicy: external hosts that the selected pods may reach in addition to
/// what its rules allow, such as `api.example.com, *.example.org:443`. It makes the policy an
/// egress policy.
pub const EGRESS_HOSTS: &str = "euston.dev/egress-hosts";

/// The maximum number of hosts per policy. More is likely a mistake, and would slow every new
/// connection check.
const HOSTS_MAX: usize = 1_000;

/// One allowed host name or wildcard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostRule {
    /// In lower case; for `*.example.org` it is `.example.org`.
    name: Box<str>,
    /// Any, if `None`.
    port: Option<u16>,
}

/// Why the annotation is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadHost {
    /// An entry is not a valid host.
    #[error("{0:?} is not a host: expected api.example.com, *.example.com or api.example.com:443")]
    Host(String),
    /// There are too many hosts.
    #[error("it has {0} hosts; at most {HOSTS_MAX} are possible")]
    TooMany(usize),
}

/// Parses the annotation: hosts separated by commas or white space.
///
/// # Errors
/// The first invalid entry, or too many entries.
pub fn read_hosts(text: &str) -> Result<Vec<HostRule>, BadHost> {
    let parts = text.split(|c: char| c == ',' || c.is_whitespace());
    let hosts = parts
        .filter(|part| !part.is_empty())
        .map(|part| HostRule::read(part).ok_or_else(|| BadHost::Host(part.to_owned())))
        .collect::<Result<Vec<_>, _>>()?;
    match hosts.len() {
        many if many > HOSTS_MAX => Err(BadHost::TooMany(many)),
        _ => Ok(hosts),
    }
}

impl HostRule {
    fn read(text: &str) -> Option<Self> {
        let (name, port) = match text.rsplit_once(':') {
            Some((name, port)) => (name, Some(port.parse().ok().filter(|port| *port > 0)?)),
            None => (text, None),
        };
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let (below, labels) = match name.strip_prefix("*.") {
            Some(rest) => (".", rest),
            None => ("", name.as_str()),
        };
        // Reject IP addresses, which belong in `ipBlock` and would have no effect here.
        let is_name = names::dns1123_subdomain(labels).is_empty() && labels.contains('.');
        let is_address = labels.parse::<std::net::IpAddr>().is_ok();
        (is_name && !is_address).then(|| Self {
            name: format!("{below}{labels}").into(),
            port,
        })
    }

    /// Whether it allows this host, written in lower case and without a final dot.
    pub fn allows(&self, host: &str) -> bool {
        if self.name.starts_with('.') {
            host.len() > self.name.len() && host.ends_with(&*self.name)
        } else {
            *self.name == *host
        }
    }

    /// The ports that it allows: the first and the last.
    pub fn ports(&self) -> (u16, u16) {
        self.port.map_or((1, u16::MAX), |port| (port, port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_and_matched() {
        for (rule, host, expect) in [
            ("api.example.com", "api.example.com", true),
            ("API.example.com.", "api.example.com", true),
            ("api.example.com", "x.api.example.com", false),
            ("*.example.com", "api.example.com", true),
            ("*.example.com", "a.b.example.com", true),
            ("*.example.com", "example.com", false),
            ("*.example.com", "badexample.com", false),
            ("*.example.com:443", "api.example.com", true),
        ] {
            let rules = read_hosts(rule).unwrap();
            assert_eq!(rules[0].allows(host), expect, "{rule} {host}");
        }
        let rules = read_hosts(" a.example:80,b.example\n*.c.example, ").unwrap();
        let ports: Vec<_> = rules.iter().map(|rule| rule.ports().0).collect();
        assert_eq!(ports, [80, 1, 1]);
    }

    #[test]
    fn what_is_no_host_is_named() {
        for bad in [
            "localhost",
            "a..b",
            "*",
            "*.com.*",
            "a.b:0",
            "a.b:x",
            "a.b:70000",
            "https://a.b",
            "10.0.0.1",
            "[::1]:80",
            "a_b.c",
        ] {
            let error = read_hosts(&format!("ok.example,{bad}")).unwrap_err();
            assert_eq!(error, BadHost::Host(bad.to_owned()));
        }
        let many = "a.b ".repeat(HOSTS_MAX + 1);
        assert_eq!(read_hosts(&many), Err(BadHost::TooMany(HOSTS_MAX + 1)));
    }
}
