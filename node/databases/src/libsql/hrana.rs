//! The JSON messages of Hrana 3 over HTTP: <https://github.com/tursodatabase/libsql/blob/main/docs/HRANA_3_SPEC.md>.

use crate::Error;
use crate::sqlite::Value;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, Engine};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

/// A pipeline that runs a statement, and then asks whether a transaction is open.
pub(super) fn execute(
    baton: Option<&str>,
    sql: &str,
    parameters: &[Value],
) -> Result<String, Error> {
    let args = parameters.iter().map(|value| {
        Ok(match value {
            Value::Null => json!({"type": "null"}),
            Value::Integer(number) => json!({"type": "integer", "value": number.to_string()}),
            Value::Real(number) if number.is_finite() => json!({"type": "float", "value": number}),
            Value::Real(number) => {
                return Err(Error::Parameter(format!(
                    "libSQL's protocol cannot carry {number}"
                )));
            }
            Value::Text(text) => json!({"type": "text", "value": text}),
            Value::Blob(bytes) => json!({"type": "blob", "base64": BASE64_STANDARD.encode(bytes)}),
        })
    });
    let statement = json!({"sql": sql, "args": args.collect::<Result<Vec<_>, _>>()?});
    let requests = json!([{"type": "execute", "stmt": statement}, {"type": "get_autocommit"}]);
    Ok(json!({"baton": baton, "requests": requests}).to_string())
}

pub(super) fn close(baton: &str) -> String {
    json!({"baton": baton, "requests": [{"type": "close"}]}).to_string()
}

/// The response to [`execute`].
pub(crate) struct Executed {
    /// `None` if the server has closed the stream.
    pub(crate) baton: Option<String>,
    pub(crate) base_url: Option<String>,
    pub(crate) is_autocommit: bool,
    pub(crate) result: Result<Statement, Error>,
}

pub(crate) struct Statement {
    pub(crate) columns: Vec<String>,
    pub(crate) rows: Vec<Vec<Value>>,
    pub(crate) changes: u64,
    pub(crate) last_insert_rowid: Option<i64>,
}

/// An error of a request, or the body of an HTTP error.
#[derive(Deserialize)]
pub(super) struct Failure {
    message: String,
    pub(super) code: Option<String>,
}

#[derive(Deserialize)]
struct Pipeline<'a> {
    baton: Option<String>,
    base_url: Option<String>,
    #[serde(borrow)]
    results: (Outcome<'a>, Outcome<'a>),
}

#[derive(Deserialize)]
struct Outcome<'a> {
    #[serde(borrow)]
    response: Option<Response<'a>>,
    error: Option<Failure>,
}

#[derive(Deserialize)]
struct Response<'a> {
    #[serde(borrow)]
    result: Option<StatementResult<'a>>,
    is_autocommit: Option<bool>,
}

#[derive(Deserialize)]
struct StatementResult<'a> {
    cols: Vec<Column>,
    #[serde(borrow)]
    rows: Vec<Vec<Cell<'a>>>,
    affected_row_count: u64,
    last_insert_rowid: Option<String>,
}

#[derive(Deserialize)]
struct Column {
    name: Option<String>,
}

#[derive(Deserialize)]
struct Cell<'a> {
    r#type: &'a str,
    #[serde(borrow, alias = "base64")]
    value: Option<&'a RawValue>,
}

impl Cell<'_> {
    fn decode(&self) -> Option<Value> {
        let raw = self.value.map_or("", RawValue::get);
        let text = || serde_json::from_str::<String>(raw).ok();
        Some(match self.r#type {
            "null" => Value::Null,
            "integer" => Value::Integer(text()?.parse().ok()?),
            // serde_json may round the last digit.
            "float" => Value::Real(raw.parse().ok()?),
            "text" => Value::Text(text()?),
            "blob" => Value::Blob(
                BASE64_STANDARD_NO_PAD
                    .decode(text()?.trim_end_matches('='))
                    .ok()?,
            ),
            _ => return None,
        })
    }
}

impl StatementResult<'_> {
    fn decode(self) -> Option<Statement> {
        let rows = self
            .rows
            .into_iter()
            .map(|row| match row.len() == self.cols.len() {
                true => row.iter().map(Cell::decode).collect(),
                false => None,
            });
        Some(Statement {
            rows: rows.collect::<Option<_>>()?,
            columns: (self.cols.into_iter())
                .map(|column| column.name.unwrap_or_default())
                .collect(),
            changes: self.affected_row_count,
            last_insert_rowid: self.last_insert_rowid.and_then(|id| id.parse().ok()),
        })
    }
}

pub(crate) fn decode(body: &[u8]) -> Result<Executed, Error> {
    let pipeline: Pipeline = serde_json::from_slice(body).map_err(Error::protocol)?;
    let (statement, state) = pipeline.results;
    let result = match (
        statement.error,
        statement.response.and_then(|one| one.result),
    ) {
        (Some(error), _) if error.code.as_deref() == Some("SQLITE_FULL") => Err(Error::Full),
        (Some(error), _) => Err(Error::Query(error.message)),
        (None, Some(result)) => result.decode().ok_or_else(|| {
            Error::Conversion("the result has a row that cannot be represented".to_owned())
        }),
        (None, None) => return Err(Error::protocol("it has no result")),
    };
    let is_autocommit = state.response.and_then(|one| one.is_autocommit);
    Ok(Executed {
        baton: pipeline.baton,
        base_url: pipeline.base_url,
        is_autocommit: is_autocommit.ok_or_else(|| Error::protocol("it has no is_autocommit"))?,
        result,
    })
}
