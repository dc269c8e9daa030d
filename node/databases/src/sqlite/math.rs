//! SQLite's [mathematical functions](https://sqlite.org/lang_mathfunc.html), for a build whose SQLite lacks them.
//!
//! `.cargo/config.toml` enables SQLite's own, but `cargo install --git` and other workspaces do not read that file. A schema
//! that uses one must open on every node.

use std::f64::consts::PI;

use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};

type Unary = (&'static str, fn(f64) -> f64);
type Binary = (&'static str, fn(f64, f64) -> f64);

/// These return an integer unchanged.
const ROUNDING: [Unary; 4] = [
    ("ceil", f64::ceil),
    ("ceiling", f64::ceil),
    ("floor", f64::floor),
    ("trunc", f64::trunc),
];

/// SQLite stores NaN as NULL.
const UNARY: [Unary; 20] = [
    ("acos", f64::acos),
    ("acosh", f64::acosh),
    ("asin", f64::asin),
    ("asinh", f64::asinh),
    ("atan", f64::atan),
    ("atanh", f64::atanh),
    ("cos", f64::cos),
    ("cosh", f64::cosh),
    ("degrees", f64::to_degrees),
    ("exp", f64::exp),
    ("ln", |x| positive(x).ln()),
    ("log", |x| positive(x).log10()),
    ("log10", |x| positive(x).log10()),
    ("log2", |x| positive(x).log2()),
    ("radians", f64::to_radians),
    ("sin", f64::sin),
    ("sinh", f64::sinh),
    ("sqrt", f64::sqrt),
    ("tan", f64::tan),
    ("tanh", f64::tanh),
];

const BINARY: [Binary; 5] = [
    ("atan2", f64::atan2),
    ("log", |base, x| match base == 1.0 {
        true => f64::NAN,
        false => positive(x).log(positive(base)),
    }),
    ("mod", |x, y| x % y),
    ("pow", f64::powf),
    ("power", f64::powf),
];

fn positive(x: f64) -> f64 {
    if x > 0.0 { x } else { f64::NAN }
}

/// Defines the functions on a new connection, unless SQLite has them.
///
/// # Errors
/// If SQLite has no memory for them.
pub fn provide_math(connection: &Connection) -> rusqlite::Result<()> {
    match option_env!("LIBSQLITE3_FLAGS") {
        Some(flags) if flags.contains("SQLITE_ENABLE_MATH_FUNCTIONS") => Ok(()),
        _ => define(connection),
    }
}

fn define(connection: &Connection) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8
        | FunctionFlags::SQLITE_DETERMINISTIC
        | FunctionFlags::SQLITE_INNOCUOUS;
    for (name, round) in ROUNDING {
        connection.create_scalar_function(name, 1, flags, move |call| {
            Ok(match number(call.get_raw(0)) {
                Value::Real(x) => Value::Real(round(x)),
                other => other,
            })
        })?;
    }
    for (name, apply) in UNARY {
        let function = move |call: &mut Context<'_>| Ok(real(call, 0).map(apply));
        connection.create_scalar_function(name, 1, flags, function)?;
    }
    for (name, apply) in BINARY {
        connection.create_scalar_function(name, 2, flags, move |call| {
            Ok(real(call, 0).zip(real(call, 1)).map(|(x, y)| apply(x, y)))
        })?;
    }
    connection.create_scalar_function("pi", 0, flags, |_| Ok(PI))
}

fn real(call: &Context<'_>, index: usize) -> Option<f64> {
    match number(call.get_raw(index)) {
        Value::Integer(x) => Some(x as f64),
        Value::Real(x) => Some(x),
        _ => None,
    }
}

/// The argument with numeric affinity, or NULL.
fn number(argument: ValueRef<'_>) -> Value {
    match argument {
        ValueRef::Integer(x) => Value::Integer(x),
        ValueRef::Real(x) => Value::Real(x),
        ValueRef::Text(text) => {
            let text = str::from_utf8(text.trim_ascii()).unwrap_or_default();
            // Rust also reads "inf" and "nan".
            let has_digit = text.contains(|c: char| c.is_ascii_digit());
            match (text.parse(), text.parse()) {
                (Ok(whole), _) => Value::Integer(whole),
                (_, Ok(real)) if has_digit => Value::Real(real),
                _ => Value::Null,
            }
        }
        ValueRef::Null | ValueRef::Blob(_) => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARGUMENTS: [&str; 16] = [
        "0", "1", "-1", "2", "0.5", "-2.5", "100", "1e300", "9e999", "NULL", "' 7 '", "'-1.5'",
        "'1e2'", "'inf'", "'2x'", "x'31'",
    ];

    #[test]
    fn the_results_are_those_of_sqlites_own_functions() {
        let [own, ours] = [(); 2].map(|()| Connection::open_in_memory().unwrap());
        define(&ours).unwrap();
        let mut calls = vec!["pi()".to_owned()];
        for x in ARGUMENTS {
            let unary = ROUNDING.iter().chain(&UNARY);
            calls.extend(unary.map(|(name, _)| format!("{name}({x})")));
            for y in ARGUMENTS {
                calls.extend(BINARY.map(|(name, _)| format!("{name}({x}, {y})")));
            }
        }
        for call in calls {
            let sql = format!("SELECT {call}");
            let result = |db: &Connection| db.query_row(&sql, [], |row| row.get(0)).unwrap();
            match (result(&own), result(&ours)) {
                (Value::Real(a), Value::Real(b)) if (a - b).abs() < a.abs() * 1e-14 => {}
                (a, b) => assert_eq!(a, b, "{call}"),
            }
        }
    }
}
