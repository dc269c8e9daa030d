//! The messages on a link, and their conversions.

use crate::events::BrokerAccess;
use bytes::Bytes;
use euston_databases::sqlite::replica::{self, Failure, Response, Work};
use euston_databases::sqlite::{self, Counters, Rows};
use euston_databases::{Charge, Error, Limits};
use prost::{Message, Oneof};
use std::sync::Arc;
use std::time::Duration;

/// From the caller to the owner.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Request {
    /// Not 0. Also identifies the session that the call leaves open.
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// `None` interrupts the call or closes its session, and has no reply.
    #[prost(message, optional, tag = "2")]
    pub(crate) call: Option<Call>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Call {
    /// The connection's previous call if that left a session open, else 0. The next three fields are needed only without one.
    #[prost(uint64, tag = "1")]
    pub(crate) session: u64,
    #[prost(string, tag = "2")]
    pub(crate) namespace: String,
    #[prost(string, tag = "3")]
    pub(crate) name: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) caller_token: Bytes,
    #[prost(message, required, tag = "5")]
    state: State,
    /// `None` for scripts.
    #[prost(string, optional, tag = "6")]
    sql: Option<String>,
    #[prost(message, required, tag = "7")]
    parameters: Row,
    #[prost(string, repeated, tag = "8")]
    scripts: Vec<String>,
    /// `None` from an earlier release.
    #[prost(message, optional, tag = "20")]
    pub(crate) access: Option<BrokerAccess>,
}

/// From the owner to the caller.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Reply {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    /// The node does not own the database under this token. The call did not start.
    #[prost(bool, tag = "2")]
    pub(crate) is_misdirected: bool,
    /// `None` for a [`Failure`], which is [`Failure::Repeat`] if there is no error.
    #[prost(message, optional, tag = "3")]
    state: Option<State>,
    #[prost(message, optional, tag = "4")]
    error: Option<Problem>,
    #[prost(string, repeated, tag = "5")]
    columns: Vec<String>,
    #[prost(message, repeated, tag = "6")]
    rows: Vec<Row>,
    #[prost(bool, tag = "7")]
    pub(crate) has_session: bool,
    #[prost(uint64, tag = "8")]
    pub(crate) cpu_micros: u64,
}

#[derive(Clone, PartialEq, Message)]
struct State {
    #[prost(sint64, tag = "1")]
    last_insert_rowid: i64,
    #[prost(uint64, tag = "2")]
    changes: u64,
    #[prost(uint64, tag = "3")]
    total_changes: u64,
    #[prost(uint64, tag = "4")]
    lock_timeout_millis: u64,
    #[prost(message, repeated, tag = "5")]
    settings: Vec<Setting>,
    #[prost(bool, tag = "6")]
    in_transaction: bool,
    #[prost(bool, tag = "7")]
    has_temporary: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Setting {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct Problem {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(string, tag = "2")]
    message: String,
}

#[derive(Clone, PartialEq, Message)]
struct Row {
    #[prost(message, repeated, tag = "1")]
    values: Vec<Nullable>,
}

#[derive(Clone, PartialEq, Message)]
struct Nullable {
    #[prost(oneof = "Value", tags = "1, 2, 3, 4")]
    value: Option<Value>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Value {
    #[prost(sint64, tag = "1")]
    Integer(i64),
    #[prost(double, tag = "2")]
    Real(f64),
    #[prost(string, tag = "3")]
    Text(String),
    #[prost(bytes = "vec", tag = "4")]
    Blob(Vec<u8>),
}

impl Call {
    /// Without a destination.
    pub(crate) fn new(work: &Work, state: &replica::State) -> Self {
        let mut call = Self {
            state: state.clone().into(),
            ..Self::default()
        };
        match work.clone() {
            Work::Sql(sql, values) => (call.sql, call.parameters) = (Some(sql), values.into()),
            Work::Scripts(scripts) => call.scripts = scripts,
        }
        call
    }

    pub(crate) fn into_parts(self) -> (Work, replica::State) {
        let work = match self.sql {
            Some(sql) => Work::Sql(sql, self.parameters.into()),
            None => Work::Scripts(self.scripts),
        };
        (work, self.state.into())
    }
}

impl Reply {
    pub(crate) fn misdirected() -> Self {
        Self {
            is_misdirected: true,
            ..Self::default()
        }
    }

    pub(crate) fn of_failure(failure: Failure) -> Self {
        let error = match failure {
            Failure::Repeat => None,
            Failure::Failed(error) => Some(error.into()),
        };
        Self {
            error,
            ..Self::default()
        }
    }

    /// Also returns the charge for the rows.
    pub(crate) fn of_result(
        result: Result<Rows, Error>,
        state: replica::State,
    ) -> (Self, Option<Charge>) {
        let mut reply = Self {
            state: Some(state.into()),
            ..Self::default()
        };
        match result {
            Ok(result) => {
                reply.columns = result.columns;
                reply.rows = result.rows.into_iter().map(Row::from).collect();
                (reply, Some(result.charge))
            }
            Err(error) => {
                reply.error = Some(error.into());
                (reply, None)
            }
        }
    }

    /// Charges the rows and the owner's CPU time to `limits`.
    pub(crate) fn into_response<P>(
        self,
        session: Option<P>,
        limits: &Arc<dyn Limits>,
    ) -> Result<Response<P>, Failure> {
        limits.charge_cpu(Duration::from_micros(self.cpu_micros));
        let error = self.error.map(Error::from);
        let Some(state) = self.state else {
            return Err(error.map_or(Failure::Repeat, Failure::Failed));
        };
        let result = match error {
            Some(error) => Err(error),
            None => {
                let rows = self.rows.into_iter().map(Vec::from).collect();
                Rows::charged(self.columns, rows, limits)
            }
        };
        Ok(Response {
            result,
            state: state.into(),
            session,
        })
    }
}

impl From<replica::State> for State {
    fn from(state: replica::State) -> Self {
        let settings = state.settings.into_iter();
        Self {
            last_insert_rowid: state.counters.last_insert_rowid,
            changes: state.counters.changes,
            total_changes: state.total_changes,
            lock_timeout_millis: state.lock_timeout.as_millis() as u64,
            settings: settings
                .map(|(name, value)| Setting { name, value })
                .collect(),
            in_transaction: state.in_transaction,
            has_temporary: state.has_temporary,
        }
    }
}

impl From<State> for replica::State {
    fn from(state: State) -> Self {
        let settings = state.settings.into_iter();
        Self {
            counters: Counters {
                last_insert_rowid: state.last_insert_rowid,
                changes: state.changes,
            },
            total_changes: state.total_changes,
            lock_timeout: Duration::from_millis(state.lock_timeout_millis),
            settings: settings.map(|one| (one.name, one.value)).collect(),
            in_transaction: state.in_transaction,
            has_temporary: state.has_temporary,
        }
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let kind = match error {
            Error::Query(_) => 1,
            Error::Full => 2,
            Error::Memory(_) => 3,
            Error::Conversion(_) => 4,
            _ => 0,
        };
        let message = error.to_string();
        Self { kind, message }
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        match problem.kind {
            1 => Self::Query(problem.message),
            2 => Self::Full,
            3 => Self::Memory(problem.message),
            4 => Self::Conversion(problem.message),
            _ => Self::Connection(problem.message),
        }
    }
}

impl From<Vec<sqlite::Value>> for Row {
    fn from(values: Vec<sqlite::Value>) -> Self {
        let convert = |value| Nullable {
            value: match value {
                sqlite::Value::Null => None,
                sqlite::Value::Integer(number) => Some(Value::Integer(number)),
                sqlite::Value::Real(number) => Some(Value::Real(number)),
                sqlite::Value::Text(text) => Some(Value::Text(text)),
                sqlite::Value::Blob(bytes) => Some(Value::Blob(bytes)),
            },
        };
        let values = values.into_iter().map(convert).collect();
        Self { values }
    }
}

impl From<Row> for Vec<sqlite::Value> {
    fn from(row: Row) -> Self {
        let convert = |nullable: Nullable| match nullable.value {
            None => sqlite::Value::Null,
            Some(Value::Integer(number)) => sqlite::Value::Integer(number),
            Some(Value::Real(number)) => sqlite::Value::Real(number),
            Some(Value::Text(text)) => sqlite::Value::Text(text),
            Some(Value::Blob(bytes)) => sqlite::Value::Blob(bytes),
        };
        row.values.into_iter().map(convert).collect()
    }
}
