//! The types of scalars, as `go.yaml.in/yaml/v2` resolves them: YAML 1.1 without sexagesimal numbers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Number, Value};

/// A resolved scalar.
pub(super) enum Scalar {
    Null,
    Bool(bool),
    Integer(Number),
    Float(f64),
    Text(String),
}

impl Scalar {
    /// Resolves a scalar that has neither quotes nor a tag.
    pub(super) fn plain(text: &str) -> Self {
        match text {
            "" | "~" | "null" | "Null" | "NULL" => Self::Null,
            "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
                Self::Bool(true)
            }
            "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False"
            | "FALSE" => Self::Bool(false),
            ".nan" | ".NaN" | ".NAN" => Self::Float(f64::NAN),
            ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Self::Float(f64::INFINITY),
            "-.inf" | "-.Inf" | "-.INF" => Self::Float(f64::NEG_INFINITY),
            _ => number(text).unwrap_or_else(|| Self::Text(text.to_owned())),
        }
    }

    /// Resolves a scalar with the tag `!!name`. Other tags than those of scalar types leave it a string.
    pub(super) fn tagged(name: &str, text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not a valid !!{name}");
        match (name, Self::plain(text)) {
            ("null", scalar @ Self::Null)
            | ("bool", scalar @ Self::Bool(_))
            | ("int" | "float", scalar @ Self::Integer(_))
            | ("float", scalar @ Self::Float(_)) => Ok(scalar),
            ("null" | "bool" | "int" | "float", _) => Err(invalid()),
            ("binary", _) => {
                let bytes = STANDARD.decode(text.replace(['\r', '\n'], ""));
                let bytes = bytes.map_err(|_| invalid())?;
                Ok(Self::Text(String::from_utf8_lossy(&bytes).into_owned()))
            }
            _ => Ok(Self::Text(text.to_owned())),
        }
    }

    pub(super) fn into_value(self) -> Result<Value, String> {
        Ok(match self {
            Self::Null => Value::Null,
            Self::Bool(value) => value.into(),
            Self::Integer(number) => number.into(),
            Self::Float(float) => json_number(float)
                .ok_or_else(|| format!("JSON cannot represent {float}; quote it"))?
                .into(),
            Self::Text(text) => text.into(),
        })
    }

    /// As the key of a JSON object.
    pub(super) fn into_key(self) -> Result<String, String> {
        match self {
            Self::Null => Err("a key cannot be null; quote it".to_owned()),
            Self::Float(float) if float.is_finite() => Ok(float_key(float as f32)),
            Self::Text(text) => Ok(text),
            other => Ok(other.into_value()?.to_string()),
        }
    }
}

/// A finite number, without a fraction if it is whole: `replicas: 2.0` is valid.
pub(crate) fn json_number(float: f64) -> Option<Number> {
    const WHOLE_MAX: f64 = 9e18;
    if float.fract() == 0.0 && float.abs() < WHOLE_MAX {
        return Some((float as i64).into());
    }
    Number::from_f64(float)
}

fn number(text: &str) -> Option<Scalar> {
    if !matches!(
        text.as_bytes(),
        [b'0'..=b'9' | b'+' | b'-', ..] | [b'.', b'0'..=b'9', ..]
    ) {
        return None;
    }
    let text = text.replace('_', "");
    // A commit hash such as 123e4567 overflows, and stays a string.
    let float = || text.parse().ok().filter(|float: &f64| float.is_finite());
    integer(&text)
        .map(Scalar::Integer)
        .or_else(|| float().map(Scalar::Float))
}

/// Go's integer literals, in which a leading zero means octal.
fn integer(text: &str) -> Option<Number> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => (16, digits),
        Some(("0o" | "0O", digits)) => (8, digits),
        Some(("0b" | "0B", digits)) => (2, digits),
        _ if unsigned.starts_with('0') => (8, unsigned),
        _ => (10, unsigned),
    };
    if digits.starts_with('+') {
        return None;
    }
    let magnitude = u64::from_str_radix(digits, radix).ok()?;
    if text.starts_with('-') {
        return 0i64.checked_sub_unsigned(magnitude).map(Number::from);
    }
    Some(magnitude.into())
}

/// Go's `%g` with the fewest digits.
fn float_key(float: f32) -> String {
    let scientific = format!("{float:e}");
    let parts = scientific.split_once('e');
    match parts.and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((digits, exponent)) if !(-4..6).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ => float.to_string(),
    }
}
