//! Strings, regular expressions and base64.

use std::sync::Arc;

use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::{Error, Evaluation, Result, Value, format, index};

/// The longest text that one function makes, in bytes.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// A value as text, as `string()` and `format` show it.
pub(in crate::cel) fn show(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(is) => is.to_string(),
        Value::Int(n) => n.to_string(),
        Value::Uint(n) => n.to_string(),
        Value::Double(n) => show_double(*n),
        Value::Pattern(literal) => literal.source.to_string(),
        Value::String(text) => text.to_string(),
        Value::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::List(items) => {
            let items: Vec<String> = items.iter().map(show).collect();
            format!("[{}]", items.join(", "))
        }
        Value::Map(map) | Value::Object(map) => {
            let entries = map
                .iter()
                .map(|(k, v)| format!("{}: {}", show(&k.value()), show(v)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
        }
        Value::Timestamp(time) => time.to_string(),
        Value::Duration(duration) => format!("{}s", duration.as_secs_f64()),
        Value::Type(name) => name.to_string(),
        Value::Asking(_) => "authorizer".to_owned(),
        Value::Decision(allowed, _) => allowed.to_string(),
        Value::Optional(Some(of)) => format!("optional({})", show(of)),
        Value::Optional(None) => "optional.none()".to_owned(),
        Value::Quantity(quantity) => quantity.to_string(),
        Value::Ip(ip) => ip.to_string(),
        Value::Cidr(range) => range.to_string(),
        Value::Url(url) => url.text.clone(),
        Value::Semver([major, minor, patch], pre) if pre.is_empty() => {
            format!("{major}.{minor}.{patch}")
        }
        Value::Semver([major, minor, patch], pre) => format!("{major}.{minor}.{patch}-{pre}"),
        Value::Format(name) => (*name).to_owned(),
    }
}

/// Go's `%g`.
fn show_double(n: f64) -> String {
    let scientific = format!("{n:e}");
    let parts = scientific.split_once('e');
    match parts.and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((digits, exponent)) if !(-4..6).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        None if n.is_infinite() => if n > 0.0 { "+Inf" } else { "-Inf" }.to_owned(),
        _ => n.to_string(),
    }
}

/// Calls a function of this module. `None` if there is no such function.
pub(super) fn function(name: &str, args: &[Value]) -> Option<Result<Value>> {
    Some(match (name, args) {
        ("string", [Value::Bytes(bytes)]) => match std::str::from_utf8(bytes) {
            Ok(text) => Ok(Value::text(text)),
            Err(_) => Err(Error::failed(
                "invalid UTF-8 in bytes, cannot convert to string",
            )),
        },
        ("string", [Value::List(_) | Value::Map(_) | Value::Object(_) | Value::Null]) => {
            Err(Error::overload())
        }
        ("string", [value]) => Ok(Value::text(show(value))),
        ("bytes", [Value::String(text)]) => Ok(Value::Bytes(text.as_bytes().into())),
        ("bytes", [bytes @ Value::Bytes(_)]) => Ok(bytes.clone()),
        _ => return None,
    })
}

/// Calls a method of this module. `None` if there is no such method.
pub(super) fn method(
    evaluation: &mut Evaluation,
    name: &str,
    target: &Value,
    args: &[Value],
) -> Option<Result<Value>> {
    use Value::{Int, String as Text};
    if let (Value::List(items), "join") = (target, name) {
        let separator = match args {
            [] => "",
            [Text(separator)] => separator,
            _ => return Some(Err(Error::overload())),
        };
        let mut texts = Vec::new();
        for item in items.iter() {
            let Text(text) = item else {
                return Some(Err(Error::overload()));
            };
            texts.push(text.as_ref());
        }
        let size = texts.iter().map(|t| t.len() + separator.len()).sum();
        return Some(sized(size).map(|()| Value::text(texts.join(separator))));
    }
    let Text(text) = target else {
        return None;
    };
    let chars = || text.chars().collect::<Vec<char>>();
    let of = |chars: &[char]| Value::text(chars.iter().collect::<String>());
    Some(match (name, args) {
        ("contains", [Text(part)]) => {
            let cost = (text.len() / 10 + 1).saturating_mul(part.len() / 10 + 1);
            if let Err(error) = evaluation.spend(cost as u64) {
                return Some(Err(error));
            }
            Ok(Value::Bool(text.contains(part.as_ref())))
        }
        ("startsWith", [Text(part)]) => Ok(Value::Bool(text.starts_with(part.as_ref()))),
        ("endsWith", [Text(part)]) => Ok(Value::Bool(text.ends_with(part.as_ref()))),
        ("matches" | "find" | "findAll", [pattern, rest @ ..]) => {
            matching(evaluation, name, text, pattern, rest)
        }
        ("charAt", [Int(at)]) => index(*at, text.chars().count())
            .map(|at| Value::text(text.chars().nth(at).map(String::from).unwrap_or_default())),
        ("indexOf" | "lastIndexOf", [Text(part), from @ ..]) => place_of(name, text, part, from),
        ("lowerAscii", []) => Ok(Value::text(text.to_ascii_lowercase())),
        ("upperAscii", []) => Ok(Value::text(text.to_ascii_uppercase())),
        ("trim", []) => Ok(Value::text(text.trim())),
        ("reverse", []) => Ok(Value::text(text.chars().rev().collect::<String>())),
        ("replace", [Text(from), Text(to)]) => replace(text, from, to, usize::MAX),
        ("replace", [Text(from), Text(to), Int(times)]) => replace(
            text,
            from,
            to,
            usize::try_from(*times).unwrap_or(usize::MAX),
        ),
        // Charge by length, because each part is allocated separately.
        ("split", _) if evaluation.spend(text.len() as u64).is_err() => Err(Error::TooMuch),
        ("split", [Text(by)]) => Ok(split(text, by, None)),
        ("split", [Text(by), Int(parts)]) => Ok(split(text, by, usize::try_from(*parts).ok())),
        ("substring", [Int(from)]) => {
            let chars = chars();
            index(*from, chars.len()).map(|from| of(&chars[from..]))
        }
        ("substring", [Int(from), Int(to)]) => {
            let chars = chars();
            let bounds = index(*from, chars.len()).and_then(|f| Ok((f, index(*to, chars.len())?)));
            bounds.and_then(|(from, to)| match chars.get(from..to) {
                Some(part) => Ok(of(part)),
                None => Err(Error::failed(format!(
                    "invalid substring range. start: {from}, end: {to}"
                ))),
            })
        }
        ("format", [Value::List(args)]) => format::format(text, args),
        _ => return None,
    })
}

/// Checks the size of a string before it is built.
pub(super) fn sized(bytes: usize) -> Result<()> {
    if bytes > TEXT_BYTES_MAX {
        return Err(Error::TooMuch);
    }
    Ok(())
}

fn replace(text: &str, from: &str, to: &str, times: usize) -> Result<Value> {
    let found = text.matches(from).take(times).count();
    sized(text.len().saturating_add(found.saturating_mul(to.len())))?;
    Ok(Value::text(text.replacen(from, to, times)))
}

fn matching(
    evaluation: &mut Evaluation,
    name: &str,
    text: &str,
    pattern: &Value,
    rest: &[Value],
) -> Result<Value> {
    let (source, regex) = match pattern {
        Value::Pattern(literal) => (&literal.source, literal.compiled().map_err(Error::Failed)?),
        Value::String(source) => (source, evaluation.pattern(source)?),
        _ => return Err(Error::overload()),
    };
    let cost = (text.len() / 10 + 1).saturating_mul(source.len() / 4 + 1);
    evaluation.spend(cost as u64)?;
    match (name, rest) {
        ("matches", []) => Ok(Value::Bool(regex.is_match(text))),
        ("find", []) => Ok(Value::text(regex.find_all(text, 1).concat())),
        ("findAll", _) => {
            let limit = match rest {
                [] => usize::MAX,
                [Value::Int(limit)] => usize::try_from(*limit).unwrap_or(usize::MAX),
                _ => return Err(Error::overload()),
            };
            evaluation.spend(text.len() as u64)?;
            let found = regex.find_all(text, limit).into_iter();
            Ok(Value::list(found.map(Value::text).collect()))
        }
        _ => Err(Error::overload()),
    }
}

/// The character index of `part` in `text`, or -1 if it is not found.
fn place_of(name: &str, text: &str, part: &str, from: &[Value]) -> Result<Value> {
    let chars: Vec<char> = text.chars().collect();
    let wanted: Vec<char> = part.chars().collect();
    let last = chars.len().checked_sub(wanted.len());
    let is_at = |at: &usize| chars[*at..].starts_with(&wanted);
    let given = match from {
        [] => None,
        [Value::Int(from)] if part.is_empty() => return Ok(Value::Int(*from)),
        [Value::Int(from)] if *from >= chars.len() as i64 => return Ok(Value::Int(-1)),
        [Value::Int(from)] => Some(index(*from, chars.len())?),
        _ => return Err(Error::overload()),
    };
    let Some(last) = last else {
        return Ok(Value::Int(-1));
    };
    let found = match name {
        "indexOf" => (given.unwrap_or(0)..=last).find(is_at),
        _ => (0..=given.unwrap_or(last).min(last)).rev().find(is_at),
    };
    Ok(Value::Int(
        found.and_then(|at| i64::try_from(at).ok()).unwrap_or(-1),
    ))
}

fn split(text: &str, by: &str, parts: Option<usize>) -> Value {
    let texts: Vec<Value> = match (by, parts) {
        (_, Some(0)) => Vec::new(),
        ("", limit) => {
            let chars: Vec<char> = text.chars().collect();
            let single = limit.map_or(chars.len(), |l| chars.len().min(l - 1));
            let mut texts: Vec<Value> = chars[..single]
                .iter()
                .map(|c| Value::text(c.to_string()))
                .collect();
            if single < chars.len() {
                texts.push(Value::text(chars[single..].iter().collect::<String>()));
            }
            texts
        }
        (by, Some(limit)) => text.splitn(limit, by).map(Value::text).collect(),
        (by, None) => text.split(by).map(Value::text).collect(),
    };
    Value::list(texts)
}

/// Functions of `strings` and `base64`.
pub(super) fn in_module(name: &str, args: &[Value]) -> Result<Value> {
    match (name, args) {
        ("quote", [Value::String(text)]) => Ok(Value::text(format::quote(text))),
        // A key as a step of a JSON pointer (RFC 6901).
        ("escapeKey", [Value::String(key)]) => {
            Ok(Value::text(key.replace('~', "~0").replace('/', "~1")))
        }
        ("encode", [Value::Bytes(bytes)]) => Ok(Value::text(encode_base64(bytes))),
        ("decode", [Value::String(text)]) => decode_base64(text)
            .map(|bytes| Value::Bytes(Arc::from(bytes)))
            .ok_or_else(|| Error::failed("illegal base64 data")),
        _ => Err(Error::overload()),
    }
}

/// Like CEL's `base64` extension: encodes with padding, and decodes with or without it.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

pub(in crate::cel) fn encode_base64(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

pub(in crate::cel) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok()
}
