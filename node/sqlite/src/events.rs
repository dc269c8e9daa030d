//! Makes events of the rows that a caller inserts into `euston_events`.

use euston_data::Name;
use euston_data::log::Reply;
use euston_databases::Error;
use euston_databases::sqlite::Value;
use euston_databases::sqlite::replica::{EventRow, Publisher};
use euston_events::outbox::{DEFAULT_BROKER, Row};
use prost::Message;
use std::sync::Arc;

/// The Brokers of the database's namespace to which a caller may publish. The caller's node decides this for all of them,
/// because only the owner learns which one a statement names.
#[derive(Clone, PartialEq, Message)]
pub struct BrokerAccess {
    /// For the Brokers that are not in `exceptions`.
    #[prost(bool, tag = "1")]
    pub is_allowed: bool,
    /// The Brokers with the opposite decision.
    #[prost(string, repeated, tag = "2")]
    pub exceptions: Vec<String>,
    /// The reason for a denial.
    #[prost(string, tag = "3")]
    pub why: String,
}

impl BrokerAccess {
    /// To no Broker.
    pub fn denied(why: impl Into<String>) -> Self {
        Self {
            why: why.into(),
            ..Self::default()
        }
    }
}

/// Returns what a caller may do now. It must not block.
pub type CurrentAccess = Arc<dyn Fn() -> BrokerAccess + Send + Sync>;

/// A caller of one database.
pub(crate) struct Producer {
    pub(crate) database: Name,
    pub(crate) access: CurrentAccess,
}

impl Publisher for Producer {
    fn encode(&self, row: EventRow) -> Result<Vec<u8>, Error> {
        let [id, type_, data, source, broker, attributes] = row;
        let (access, broker) = ((self.access)(), text("broker", broker)?);
        let broker = broker.as_deref().unwrap_or(DEFAULT_BROKER);
        if access.is_allowed == access.exceptions.iter().any(|name| name == broker) {
            return Err(Error::Query(format!(
                "publishing to the Broker {broker:.253} is not allowed: {}",
                access.why
            )));
        }
        let attributes = text("attributes", attributes)?;
        let row = Row {
            id: &text("id", id)?.unwrap_or_else(|| uuid::Uuid::new_v4().to_string()),
            source: &text("source", source)?
                .unwrap_or_else(|| format!("/databases/{}", self.database)),
            type_: &text("type", type_)?.unwrap_or_default(),
            broker,
            attributes: attributes.as_deref(),
            data: match &data {
                Value::Text(text) => text.as_bytes(),
                Value::Blob(bytes) => bytes,
                _ => &[],
            },
            is_binary: matches!(data, Value::Blob(_)),
        };
        row.encode(jiff::Timestamp::now())
            .map_err(|error| Error::Query(error.0))
    }
}

/// ORMs send NULL or an empty text for a field that is not set.
fn text(column: &str, value: Value) -> Result<Option<String>, Error> {
    match value {
        Value::Null => Ok(None),
        Value::Text(text) => Ok(Some(text).filter(|text| !text.is_empty())),
        _ => Err(Error::Query(format!("{column} must be text"))),
    }
}

/// See [`euston_events::outbox`].
pub(crate) fn room(reply: &Reply) -> Option<u64> {
    reply.info.as_ref().map(|info| info.size)
}
