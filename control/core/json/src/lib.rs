//! JSON decoders and encoders of the built-in kinds, compiled once for all crates. No I/O.
//!
//! The decoders of Kubernetes' types are large. With `serde_json`, each crate that is optimised for speed compiles its own
//! copy, and another one for each input type (`&str`, `&[u8]`, `Value`, and the buffer of `#[serde(flatten)]`).
//!
//! The functions here accept any type, and reduce every input to [`from_str`] and every output to [`to_vec`]. Those two are
//! `#[inline(never)]`, so rustc links a caller to an instance in an upstream crate instead of compiling another.
//! `instances.rs` lists the instances in this crate. Other types are compiled where they are used.

mod instances;

#[doc(hidden)]
pub use instances::instantiate;

use std::io;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::ser::{CompactFormatter, Formatter};
use serde_json::{Error, Result, Serializer, Value};

/// Decodes JSON text.
///
/// # Errors
/// If `json` is not a `T`.
#[inline(never)]
pub fn from_str<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json)
}

/// Decodes JSON bytes.
///
/// # Errors
/// If `json` is not UTF-8, or not a `T`.
pub fn from_slice<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    from_str(str::from_utf8(json).map_err(Error::custom)?)
}

/// Decodes a [`Value`] by way of its text, which is slower than [`serde_json::from_value`].
///
/// # Errors
/// If `value` is not a `T`.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T> {
    from_str(&value.to_string()).map_err(without_position)
}

/// Decodes part of another type with [`from_value`]. For `#[serde(deserialize_with)]`.
///
/// # Errors
/// If the input is not a `T`.
pub fn embedded<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<T, D::Error> {
    from_value(&Value::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// Removes the line and column, which refer to text that the caller never saw.
fn without_position(error: Error) -> Error {
    let position = format!(" at line {} column {}", error.line(), error.column());
    let message = error.to_string();
    Error::custom(message.strip_suffix(&position).unwrap_or(&message))
}

/// Encodes a value. Whole numbers have no fraction (10, not 10.0), as in Kubernetes, so that equal objects have equal text.
///
/// # Errors
/// If the value has no JSON form.
#[inline(never)]
pub fn to_vec<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    let mut json = Vec::with_capacity(1 << 10);
    value.serialize(&mut Serializer::with_formatter(&mut json, WholeNumbers))?;
    Ok(json)
}

/// Encodes a value as a [`Value`] by way of its text, which is slower than [`serde_json::to_value`].
///
/// # Errors
/// If the value has no JSON form.
pub fn to_value<T: Serialize>(value: &T) -> Result<Value> {
    from_slice(&to_vec(value)?)
}

struct WholeNumbers;

impl Formatter for WholeNumbers {
    fn write_f64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        // Below `i64::MAX`.
        const WHOLE_MAX: f64 = 9e18;
        match value.fract() == 0.0 && value.abs() < WHOLE_MAX {
            true => self.write_i64(writer, value as i64),
            false => CompactFormatter.write_f64(writer, value),
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::PodSpec;
    use serde_json::json;

    use super::*;

    #[test]
    fn whole_numbers_have_no_fraction() {
        let json = to_vec(&[0.0, 10.0, -3.0, 0.5]).unwrap();
        assert_eq!(json, b"[0,10,-3,0.5]");
        let large = [1e18, 1e300, 1e-7];
        let json = to_vec(&large).unwrap();
        assert_eq!(from_slice::<[f64; 3]>(&json).unwrap(), large);
    }

    #[test]
    fn invalid_utf8_is_an_error() {
        let error = from_slice::<PodSpec>(b"{\"nodeName\":\"\xff\"}").unwrap_err();
        assert!(error.to_string().contains("utf-8"), "{error}");
    }

    #[test]
    fn values_decode_with_the_results_and_messages_of_serde_json() {
        #[derive(Debug, Deserialize)]
        struct Outer {
            timeout: u32,
            #[serde(flatten, deserialize_with = "embedded")]
            spec: PodSpec,
        }
        for mut value in [
            json!({"containers": [{"name": "a", "ports": [{"containerPort": 80}]}], "unknown": 1}),
            json!({"containers": null}),
            json!({"containers": {}}),
            json!({"priority": "high at line 1 column 2"}),
            json!({"priority": 1_u64 << 40}),
        ] {
            let message = |error: Error| error.to_string();
            let expect = PodSpec::deserialize(&value).map_err(message);
            assert_eq!(from_value(&value).map_err(message), expect);
            if let Ok(spec) = &expect {
                assert_eq!(to_value(spec).unwrap(), json!(spec));
            }
            value["timeout"] = 5.into();
            let outer = Outer::deserialize(&value).map_err(message);
            let outer = outer.map(|outer| (outer.timeout, outer.spec));
            assert_eq!(outer, expect.map(|spec| (5, spec)));
        }
    }
}
