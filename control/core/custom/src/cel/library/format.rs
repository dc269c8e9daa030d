//! `"%s is %d".format([a, b])` and `strings.quote`, as in version 2 of cel-go's string extension.

use super::super::types::Type;
use super::texts::{show, sized};
use super::{Error, Result, Value};

/// Larger precisions are replaced by the default, so that a clause cannot produce a huge string.
const PRECISION_MAX: usize = 100;

/// A part of a format string.
enum Part<'a> {
    Text(&'a str),
    Clause { verb: char, precision: usize },
}

fn parse(mut rest: &str) -> std::result::Result<Vec<Part<'_>>, String> {
    let mut parts = Vec::new();
    while let Some((text, clause)) = rest.split_once('%') {
        parts.push(Part::Text(text));
        let (digits, clause) = match clause.strip_prefix('.') {
            Some(clause) => clause.split_at(clause.bytes().take_while(u8::is_ascii_digit).count()),
            None => ("", clause),
        };
        let precision = digits.parse().ok().filter(|p| *p <= PRECISION_MAX);
        let precision = precision.unwrap_or(6);
        parts.push(match clause.chars().next() {
            Some('%') => Part::Text("%"),
            Some(verb) if "sdfeboxX".contains(verb) => Part::Clause { verb, precision },
            Some(verb) => return Err(format!("unrecognized formatting clause \"{verb}\"")),
            None => return Err("unexpected end of string".to_owned()),
        });
        rest = &clause[1..];
    }
    parts.push(Part::Text(rest));
    Ok(parts)
}

/// Checks a literal format string against the types of its arguments.
pub(in crate::cel) fn check(text: &str, arguments: &[Type]) -> std::result::Result<(), String> {
    let verb = |part| match part {
        Part::Clause { verb, .. } => Some(verb),
        Part::Text(_) => None,
    };
    let verbs: Vec<char> = parse(text)?.into_iter().filter_map(verb).collect();
    if verbs.len() != arguments.len() {
        return Err(format!(
            "the format string has {} clauses, but {} arguments",
            verbs.len(),
            arguments.len()
        ));
    }
    for (verb, argument) in verbs.into_iter().zip(arguments) {
        let verbs = match argument {
            Type::Dyn | Type::Free => continue,
            Type::Object(..) => "",
            Type::Named("int" | "uint") => "sdboxX",
            Type::Named("double") => "sfe",
            Type::Named("string") => "sfexX",
            Type::Named("bytes") => "sxX",
            Type::Named("bool") => "sb",
            _ => "s",
        };
        if !verbs.contains(verb) {
            return Err(format!("%{verb} cannot format the type '{argument}'"));
        }
    }
    Ok(())
}

pub(super) fn format(text: &str, arguments: &[Value]) -> Result<Value> {
    let bad = |why: &str| Error::failed(format!("could not parse formatting clause: {why}"));
    let mut out = String::new();
    let mut arguments = arguments.iter();
    for part in parse(text).map_err(|why| bad(&why))? {
        match part {
            Part::Text(text) => out.push_str(text),
            Part::Clause { verb, precision } => {
                let argument = arguments.next().ok_or_else(|| bad("index out of range"))?;
                if verb == 's' && matches!(argument, Value::List(_) | Value::Map(_)) {
                    write_literal(argument, &mut out)?;
                } else {
                    let mismatch = || bad(&format!("%{verb} of a {}", argument.type_name()));
                    out.push_str(&clause(verb, precision, argument).ok_or_else(mismatch)?);
                }
            }
        }
        sized(out.len())?;
    }
    Ok(Value::text(out))
}

fn clause(verb: char, precision: usize, argument: &Value) -> Option<String> {
    let (whole, number) = match argument {
        Value::Int(n) => (Some(i128::from(*n)), Some(*n as f64)),
        Value::Uint(n) => (Some(i128::from(*n)), Some(*n as f64)),
        Value::Double(n) => (None, Some(*n)),
        Value::Bool(is) => (Some(i128::from(*is)), None),
        _ => (None, None),
    };
    let sign = if whole.is_some_and(|n| n < 0) {
        "-"
    } else {
        ""
    };
    Some(match (verb, argument) {
        ('s', _) => show(argument),
        ('d', _) => whole?.to_string(),
        ('f', _) => group_thousands(&format!("{:.precision$}", number?)),
        ('e', _) => format!("{:.precision$e}", number?),
        ('b', _) => format!("{sign}{:b}", whole?.abs()),
        ('o', _) => format!("{sign}{:o}", whole?.abs()),
        ('X', _) => clause('x', precision, argument)?.to_ascii_uppercase(),
        (_, Value::String(text)) => hex::encode(text.as_bytes()),
        (_, Value::Bytes(bytes)) => hex::encode(bytes),
        _ => format!("{sign}{:x}", whole?.abs()),
    })
}

/// `1234.5` as `1,234.5`.
fn group_thousands(number: &str) -> String {
    let mut out = number.to_owned();
    let mut at = number.find('.').unwrap_or(number.len());
    while at > 3 && number.as_bytes()[at - 4].is_ascii_digit() {
        at -= 3;
        out.insert(at, ',');
    }
    out
}

/// Lists, maps and what they contain are written as CEL literals.
fn write_literal(value: &Value, out: &mut String) -> Result<()> {
    match value {
        Value::List(items) => {
            out.push('[');
            for (i, item) in items.iter().enumerate() {
                out.push_str(if i > 0 { ", " } else { "" });
                write_literal(item, out)?;
            }
            out.push(']');
        }
        Value::Map(entries) | Value::Object(entries) => {
            out.push('{');
            for (i, (key, value)) in entries.iter().enumerate() {
                out.push_str(if i > 0 { ", " } else { "" });
                write_literal(&key.value(), out)?;
                out.push(':');
                write_literal(value, out)?;
            }
            out.push('}');
        }
        Value::String(text) => out.push_str(&quote(text)),
        Value::Double(n) => out.push_str(&format!("{n:.6}")),
        Value::Bytes(_) => out.push_str(&format!("b{}", quote(&show(value)))),
        Value::Duration(_) => out.push_str(&format!("duration(\"{}\")", show(value))),
        Value::Timestamp(_) => out.push_str(&format!("timestamp(\"{}\")", show(value))),
        _ => out.push_str(&show(value)),
    }
    sized(out.len())
}

/// A string in double quotes, with the escapes that have a letter.
pub(super) fn quote(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match "\x07\x08\t\n\x0b\x0c\r\"\\".find(c) {
            Some(at) => out.extend(['\\', char::from(b"abtnvfr\"\\"[at])]),
            None => out.push(c),
        }
    }
    out + "\""
}
