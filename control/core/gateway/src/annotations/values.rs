//! Parsers of annotations' values. Each error says what is expected.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use euston_api::names;
use euston_api::quantity::Quantity;
use http::{HeaderName, StatusCode, Uri};
use ipnet::IpNet;

use crate::model::is_framing_header;
use crate::policy::Rate;

pub(super) const REALM: &str = "Authentication required";
/// What a URL may contain after a `$`.
pub const VARIABLES: [&str; 6] = [
    "escaped_request_uri",
    "request_uri",
    "best_http_host",
    "http_host",
    "host",
    "scheme",
];
/// Bounds the work for each request.
const LIST_MAX: usize = 1024;

type Parsed<T> = Result<T, String>;

/// As Go's `strconv.ParseBool`.
pub(super) fn boolean(text: &str) -> Parsed<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        _ => Err("must be true or false".into()),
    }
}

pub(super) fn number(text: &str, range: RangeInclusive<u32>) -> Parsed<u32> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("must be a number from {} to {}", range.start(), range.end()))
}

pub(super) fn rate(text: &str) -> Parsed<Rate> {
    let invalid = || "must be N/s, N/m or N/h, with N from 1 to 1000000".to_owned();
    let (count, seconds) = match text.split_once('/') {
        Some((count, "s")) => (count, 1),
        Some((count, "m")) => (count, 60),
        Some((count, "h")) => (count, 3600),
        _ => return Err(invalid()),
    };
    let burst = number(count, 1..=1_000_000).map_err(|_| invalid())?;
    Ok(Rate {
        interval: Duration::from_secs(seconds) / burst,
        burst,
        status: StatusCode::TOO_MANY_REQUESTS,
    })
}

pub(super) fn quantity(text: &str) -> Parsed<u64> {
    let whole = Quantity::parse(text).ok().filter(|one| one.is_whole());
    let bytes = whole.and_then(|one| u64::try_from(one.value()).ok());
    // `10m` is a hundredth of a byte here, and 10 MiB in nginx.
    let bytes = bytes.filter(|bytes| *bytes > 0 && !text.ends_with('m'));
    bytes.ok_or_else(|| "must be a size, such as 10Mi".into())
}

pub(super) fn secret_name(text: &str) -> Parsed<Arc<str>> {
    match names::dns1123_subdomain(text).is_empty() {
        true => Ok(text.into()),
        false => Err("must be the name of a Secret in the same namespace".into()),
    }
}

pub(super) fn list<T>(text: &str, parse: impl Fn(&str) -> Parsed<T>) -> Parsed<Vec<T>> {
    let items = text.split([',', '\n']).map(str::trim);
    let items = Vec::from_iter(items.filter(|item| !item.is_empty()));
    match items.len() <= LIST_MAX {
        true => items.into_iter().map(parse).collect(),
        false => Err(format!("may have at most {LIST_MAX} entries")),
    }
}

pub(crate) fn ranges(text: &str) -> Parsed<Vec<IpNet>> {
    let all = list(text, |one| {
        let range = one
            .parse()
            .or_else(|_| one.parse::<IpAddr>().map(IpNet::from));
        range.map_err(|_| format!("{one:?} is not an IP address or a CIDR"))
    })?;
    match all.is_empty() && !text.is_empty() {
        true => Err("must list IP addresses or CIDRs".into()),
        false => Ok(all),
    }
}

pub(super) fn header_name(text: &str) -> Parsed<HeaderName> {
    let name = HeaderName::try_from(text).ok();
    let name = name.filter(|name| !is_framing_header(name) && name != http::header::HOST);
    name.ok_or_else(|| format!("{text:?} cannot be used as a header"))
}

pub(super) fn header_names(text: &str) -> Parsed<Vec<HeaderName>> {
    list(text, header_name)
}

/// Returns the URL with a sample for each variable.
pub(crate) fn url(text: &str) -> Parsed<Uri> {
    let mut parts = text.split('$');
    let mut sample = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let Some(name) = VARIABLES.into_iter().find(|name| part.starts_with(name)) else {
            return Err(format!("may only use ${}", VARIABLES.join(", $")));
        };
        sample += match name {
            "scheme" => "http",
            "request_uri" => "/",
            "escaped_request_uri" => "%2F",
            _ => "host",
        };
        sample += &part[name.len()..];
    }
    let uri = sample.parse::<Uri>().ok();
    let uri = uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    uri.ok_or_else(|| "must be an http or https URL".into())
}

/// A client must not be able to choose the service that authenticates it.
pub(super) fn auth_url(text: &str) -> Parsed<String> {
    url(text)?;
    let rest = text.split_once("://").map_or("", |(_, rest)| rest);
    let host = rest.split(['/', '?']).next().unwrap_or_default();
    let is_own = matches!(host, "$host" | "$http_host" | "$best_http_host");
    match host.contains('@') || (host.contains('$') && !is_own) {
        true => Err("its host must be a name, an address or $host".into()),
        false => Ok(text.to_owned()),
    }
}
