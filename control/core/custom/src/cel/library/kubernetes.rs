//! Kubernetes' CEL libraries: quantities, IP addresses, URLs, semantic versions and named formats.

use std::cmp::Ordering;
use std::net::IpAddr;
use std::sync::Arc;

use euston_api::names;
use euston_api::quantity::{Format, Quantity};
use ipnet::IpNet;

use super::{Error, Result, Value};
use crate::url::Url;

fn quantity(text: &str) -> Result<Quantity> {
    Quantity::parse(text).map_err(|error| Error::failed(error.to_string()))
}

/// Parses an IP address. Zones and IPv4-mapped IPv6 addresses are rejected.
fn ip(text: &str) -> Option<IpAddr> {
    let ip: IpAddr = text.parse().ok()?;
    match ip {
        IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some() => None,
        ip => Some(ip),
    }
}

fn cidr(text: &str) -> Option<IpNet> {
    let range = IpNet::from(names::parse_cidr(text)?);
    let mapped = matches!(range, IpNet::V6(v6) if v6.addr().to_ipv4_mapped().is_some());
    let padded = text.contains("/0") && !text.ends_with("/0");
    (!mapped && !padded).then_some(range)
}

/// A version by <https://semver.org>. `normalize` also accepts a `v`, leading zeros and missing numbers: `v1.02`.
fn semver(text: &str, normalize: bool) -> Option<Value> {
    let text = text.strip_prefix('v').filter(|_| normalize).unwrap_or(text);
    let split = |text, at| match str::split_once(text, at) {
        Some((before, after)) => (before, Some(after)),
        None => (text, None),
    };
    let (text, build) = split(text, '+');
    let (core, pre) = split(text, '-');
    let is_number = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    let is_padded = |part: &str| part.len() > 1 && part.starts_with('0') && is_number(part);
    let is_name = |part: &str| {
        !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    let number = |part: &str| part.parse().ok().filter(|_| normalize || !is_padded(part));
    let mut numbers: Vec<u64> = core.split('.').map(number).collect::<Option<_>>()?;
    if normalize && pre.or(build).is_none() {
        numbers.resize(numbers.len().max(3), 0);
    }
    let valid = build.is_none_or(|build| build.split('.').all(is_name))
        && pre.is_none_or(|pre| pre.split('.').all(|part| is_name(part) && !is_padded(part)));
    let numbers: [u64; 3] = numbers.try_into().ok().filter(|_| valid)?;
    Some(Value::Semver(numbers, pre.unwrap_or_default().into()))
}

/// Calls a function of this module. `None` if there is no such function.
pub(super) fn function(name: &str, args: &[Value]) -> Option<Result<Value>> {
    use Value::String as Text;
    let is = |is: bool| Ok(Value::Bool(is));
    Some(match (name, args) {
        ("quantity", [Text(text)]) => quantity(text).map(Value::Quantity),
        ("sign", [Value::Quantity(quantity)]) => return quantity_method(*quantity, name, &[]),
        ("isQuantity", [Text(text)]) => is(Quantity::parse(text).is_ok()),
        ("ip", [Text(text)]) => ip(text).map(Value::Ip).ok_or_else(|| {
            Error::failed(format!(
                "IP Address {text:?} parse error during conversion from string"
            ))
        }),
        ("isIP", [Text(text)]) => is(ip(text).is_some()),
        ("cidr", [Text(text)]) => cidr(text).map(Value::Cidr).ok_or_else(|| {
            Error::failed(format!(
                "network address parse error during conversion from string: {text:?}"
            ))
        }),
        ("isCIDR", [Text(text)]) => is(cidr(text).is_some()),
        ("url", [Text(text)]) => Url::parse(text)
            .map(|url| Value::Url(Arc::new(url)))
            .ok_or_else(|| {
                Error::failed(format!(
                    "URL parse error during conversion from string: {text:?}"
                ))
            }),
        ("isURL", [Text(text)]) => is(Url::is_valid(text)),
        ("semver", [Text(text), rest @ ..]) => semver(text, matches!(rest, [Value::Bool(true)]))
            .ok_or_else(|| Error::failed(format!("invalid semantic version {text:?}"))),
        ("isSemver", [Text(text), rest @ ..]) => {
            is(semver(text, matches!(rest, [Value::Bool(true)])).is_some())
        }
        _ => return None,
    })
}

/// Calls a method of this module. `None` if there is no such method.
pub(super) fn method(name: &str, target: &Value, args: &[Value]) -> Option<Result<Value>> {
    let is = |is: bool| Ok(Value::Bool(is));
    Some(match (target, name, args) {
        (
            Value::Quantity(_) | Value::Semver(..),
            "isGreaterThan" | "isLessThan" | "compareTo",
            [other],
        ) => {
            let Some(order) = target.order(other) else {
                return Some(Err(Error::overload()));
            };
            match name {
                "isGreaterThan" => is(order == Ordering::Greater),
                "isLessThan" => is(order == Ordering::Less),
                _ => Ok(Value::Int(order as i64)),
            }
        }
        (Value::Quantity(quantity), ..) => return quantity_method(*quantity, name, args),
        (Value::Semver([major, minor, patch], _), name, []) => {
            let part = match name {
                "major" => *major,
                "minor" => *minor,
                "patch" => *patch,
                _ => return None,
            };
            Ok(Value::Int(i64::try_from(part).unwrap_or(i64::MAX)))
        }
        (Value::Ip(ip), name, []) => match name {
            "family" => Ok(Value::Int(if ip.is_ipv4() { 4 } else { 6 })),
            "isUnspecified" => is(ip.is_unspecified()),
            "isLoopback" => is(ip.is_loopback()),
            "isLinkLocalMulticast" => is(match ip {
                IpAddr::V4(v4) => v4.octets()[..3] == [224, 0, 0],
                IpAddr::V6(v6) => v6.segments()[0] & 0xff0f == 0xff02,
            }),
            "isLinkLocalUnicast" => is(match ip {
                IpAddr::V4(v4) => v4.is_link_local(),
                IpAddr::V6(v6) => v6.segments()[0] & 0xffc0 == 0xfe80,
            }),
            "isGlobalUnicast" => is(match ip {
                IpAddr::V4(v4) => {
                    !(v4.is_unspecified()
                        || v4.is_loopback()
                        || v4.is_multicast()
                        || v4.is_link_local()
                        || v4.is_broadcast())
                }
                IpAddr::V6(v6) => {
                    !(v6.is_unspecified()
                        || v6.is_loopback()
                        || v6.is_multicast()
                        || v6.segments()[0] & 0xffc0 == 0xfe80)
                }
            }),
            _ => return None,
        },
        (Value::Cidr(range), name, args) => match (name, args) {
            ("ip", []) => Ok(Value::Ip(range.addr())),
            ("masked", []) => Ok(Value::Cidr(range.trunc())),
            ("prefixLength", []) => Ok(Value::Int(range.prefix_len().into())),
            ("containsIP", [Value::Ip(ip)]) => is(range.contains(ip)),
            ("containsIP", [Value::String(text)]) => match ip(text) {
                Some(ip) => is(range.contains(&ip)),
                None => Err(Error::failed(format!("IP Address {text:?} parse error"))),
            },
            ("containsCIDR", [Value::Cidr(inner)]) => is(range.contains(inner)),
            ("containsCIDR", [Value::String(text)]) => match cidr(text) {
                Some(inner) => is(range.contains(&inner)),
                None => Err(Error::failed(format!(
                    "network address parse error: {text:?}"
                ))),
            },
            _ => return None,
        },
        (Value::Url(url), name, []) => match name {
            "getScheme" => Ok(Value::text(url.scheme.as_str())),
            "getHost" => Ok(Value::text(url.host.as_str())),
            "getHostname" => Ok(Value::text(url.host_and_port().0)),
            "getPort" => Ok(Value::text(url.host_and_port().1)),
            "getEscapedPath" => Ok(Value::text(url.escaped_path())),
            "getQuery" => Ok(query(url)),
            _ => return None,
        },
        (Value::Format(format), "validate", [Value::String(text)]) => {
            let problems: Vec<Value> = problems(format, text)
                .into_iter()
                .map(Value::text)
                .collect();
            let some = (!problems.is_empty()).then(|| Arc::new(Value::list(problems)));
            Ok(Value::Optional(some))
        }
        _ => return None,
    })
}

fn quantity_method(quantity: Quantity, name: &str, args: &[Value]) -> Option<Result<Value>> {
    let other = match args {
        [] => None,
        [Value::Quantity(other)] => Some(*other),
        [Value::Int(n)] => Some(Quantity::from_value(*n, Format::DecimalSi)),
        _ => return None,
    };
    // Larger quantities saturate at the limit.
    let is_integer =
        quantity.is_whole() && quantity.value().unsigned_abs() < i64::MAX.unsigned_abs();
    Some(Ok(match (name, other) {
        ("add", Some(other)) => Value::Quantity(quantity.plus(other)),
        ("sub", Some(other)) => Value::Quantity(quantity.minus(other)),
        ("sign", None) => Value::Int(match () {
            () if quantity.is_zero() => 0,
            () if quantity.is_negative() => -1,
            () => 1,
        }),
        ("isInteger", None) => Value::Bool(is_integer),
        ("asInteger", None) if is_integer => Value::Int(quantity.value()),
        ("asInteger", None) => return Some(Err(Error::failed("cannot convert value to integer"))),
        ("asApproximateFloat", None) => Value::Double(quantity.as_f64()),
        _ => return None,
    }))
}

fn query(url: &Url) -> Value {
    use super::Key;
    let mut map: std::collections::BTreeMap<Key, Vec<Value>> = std::collections::BTreeMap::new();
    for [key, value] in url.query_pairs() {
        map.entry(Key::String(key.into()))
            .or_default()
            .push(Value::text(value));
    }
    let map = map
        .into_iter()
        .map(|(key, values)| (key, Value::list(values)));
    Value::Map(Arc::new(map.collect()))
}

const FORMATS: &[&str] = &[
    "dns1123Label",
    "dns1123Subdomain",
    "dns1035Label",
    "dns1123LabelPrefix",
    "dns1123SubdomainPrefix",
    "dns1035LabelPrefix",
    "qualifiedName",
    "labelValue",
    "uri",
    "uuid",
    "byte",
    "date",
    "datetime",
];

fn problems(format: &str, text: &str) -> Vec<String> {
    let of = |schema_format: &str, words: &str| match crate::schema::is_of(schema_format, text) {
        true => Vec::new(),
        false => vec![words.to_owned()],
    };
    // A prefix may end with a hyphen.
    let longer = || match text.strip_suffix('-') {
        Some(start) if !start.is_empty() => format!("{start}a"),
        _ => text.to_owned(),
    };
    match format {
        "dns1123Label" => names::dns1123_label(text),
        "dns1123Subdomain" => names::dns1123_subdomain(text),
        "dns1035Label" => names::dns1035_label(text),
        "dns1123LabelPrefix" => names::dns1123_label(&longer()),
        "dns1123SubdomainPrefix" => names::dns1123_subdomain(&longer()),
        "dns1035LabelPrefix" => names::dns1035_label(&longer()),
        "qualifiedName" => names::qualified_name(text),
        "labelValue" => names::label_value(text),
        "uri" => of("uri", "invalid URI"),
        "uuid" => of("uuid", "does not match the UUID format"),
        "byte" => of("byte", "invalid base64"),
        "date" => of("date", "invalid date"),
        _ => of("date-time", "invalid datetime"),
    }
}

/// Functions of `format` and `ip`.
pub(super) fn in_module(module: &str, name: &str, args: &[Value]) -> Result<Value> {
    let named = |name: &str| FORMATS.iter().find(|f| **f == name).copied();
    match (module, name, args) {
        ("format", "named", [Value::String(name)]) => Ok(Value::Optional(
            named(name).map(|f| Arc::new(Value::Format(f))),
        )),
        ("format", name, []) => named(name).map(Value::Format).ok_or_else(Error::overload),
        ("ip", "isCanonical", [Value::String(text)]) => match ip(text) {
            Some(ip) => Ok(Value::Bool(ip.to_string() == text.as_ref())),
            None => Err(Error::failed(format!(
                "IP Address {text:?} parse error during conversion from string"
            ))),
        },
        _ => Err(Error::overload()),
    }
}
