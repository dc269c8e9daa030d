//! One PostgreSQL session: connecting, running statements, and resetting.

use super::address::{Address, Server};
use super::decode::{Raw, data_type, decode};
use super::describe;
use super::encode::encode;
use super::meter::{Meter, Metered, ROUND_TRIPS_MAX};
use super::tls::Connector;
use crate::network::{Dialer, Endpoint};
use crate::pool::{self, CONNECT_TIMEOUT, bounded};
use crate::value::row_size;
use crate::{Charge, Column, Error, Limits, Rows, ServerError, Value};
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use tokio_postgres::config::{SslMode, TargetSessionAttrs};
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{Client, Config, Row, SimpleQueryMessage};

/// `DISCARD ALL` would also drop the library's own prepared statements, so this counts the caller's
/// instead. `BEGIN` avoids a warning in the server's log when no transaction is open.
const RESET: &str = "BEGIN; ROLLBACK; CLOSE ALL; SET SESSION AUTHORIZATION DEFAULT; RESET ROLE; RESET ALL; \
    UNLISTEN *; DISCARD TEMP; DISCARD SEQUENCES; \
    SELECT count(*), pg_advisory_unlock_all() FROM pg_prepared_statements WHERE from_sql";
/// The library's buffers never shrink. Beyond this size they stay charged, and the session is not reused.
const BUFFER_BYTES_MAX: usize = 256 << 10;

pub(crate) struct Session {
    client: Client,
    driver: Driver,
    tls: Connector,
    endpoint: Endpoint,
    large_buffers: Option<Charge>,
    /// Since the type cache was cleared. Bounds its size and the nesting of its entries.
    type_lookups: usize,
    reusable: bool,
}

/// The I/O half of the client, polled only during a call.
struct Driver {
    io: BoxFuture<'static, Result<(), tokio_postgres::Error>>,
    meter: Arc<Mutex<Meter>>,
}

impl Driver {
    async fn run<T>(
        &mut self,
        buffered: Charge,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.meter.lock().restart(buffered);
        tokio::select! {
            biased;
            result = call => result,
            ended = &mut self.io => Err(self.meter.lock().exceeded.take().unwrap_or_else(|| {
                Error::Connection(ended.err().as_ref().map_or("the connection is closed".into(), describe))
            })),
        }
    }
}

impl Session {
    pub(crate) async fn connect(dialer: &Dialer, address: &Address) -> Result<Self, Error> {
        let limit = *address
            .config
            .get_connect_timeout()
            .unwrap_or(&CONNECT_TIMEOUT);
        let mut failures = Vec::new();
        for server in &address.servers {
            match bounded(
                limit,
                Box::pin(Self::connect_to(dialer, &address.config, server)),
            )
            .await
            {
                Ok(session) => return Ok(session),
                Err(error) => failures.push(error.to_string()),
            }
        }
        Err(Error::Connection(failures.join("; ")))
    }

    async fn connect_to(dialer: &Dialer, config: &Config, server: &Server) -> Result<Self, Error> {
        let transport = Metered::new(
            dialer.connect(&server.endpoint).await?,
            config.get_ssl_mode() != SslMode::Disable,
        );
        let meter = transport.meter.clone();
        let tls = Connector {
            dialer: dialer.clone(),
            name: server.name.clone(),
        };
        let (client, io) = config.connect_raw(transport, tls.clone()).await?;
        let mut session = Self {
            client,
            driver: Driver {
                io: Box::pin(io),
                meter,
            },
            tls,
            endpoint: server.endpoint.clone(),
            large_buffers: None,
            type_lookups: 0,
            reusable: true,
        };
        let read_only = match config.get_target_session_attrs() {
            TargetSessionAttrs::ReadWrite => "off",
            TargetSessionAttrs::ReadOnly => "on",
            _ => return Ok(session),
        };
        if !session
            .returns("SHOW transaction_read_only", read_only)
            .await?
        {
            return Err(Error::Connection(format!(
                "{} does not match target_session_attrs",
                server.endpoint
            )));
        }
        Ok(session)
    }

    /// Whether `sql` returns a row that begins with `expected`.
    async fn returns(&mut self, sql: &str, expected: &str) -> Result<bool, Error> {
        let call = async { Ok(self.client.simple_query(sql).await?) };
        let messages = self.driver.run(Charge::for_control(), call).await?;
        Ok(messages.iter().any(|message| match message {
            SimpleQueryMessage::Row(row) => row.try_get(0).ok().flatten() == Some(expected),
            _ => false,
        }))
    }

    /// Returns the rows, if they are to be kept, and the number of affected rows.
    pub(super) async fn run(
        &mut self,
        sql: String,
        parameters: Vec<Value>,
        keep_rows: bool,
        limits: Arc<dyn Limits>,
    ) -> Result<(Rows, u64), Error> {
        if sql.contains('\0') {
            return Err(Error::Query(
                "the statement contains a NUL character".into(),
            ));
        }
        let (client, meter) = (&self.client, self.driver.meter.clone());
        let mut largest_message = sql.len() + row_size(&parameters);
        let call = async {
            let statement = client.prepare(&sql).await?;
            Error::check_parameter_count(statement.params().len(), parameters.len())?;
            let encoded = parameters
                .into_iter()
                .zip(statement.params())
                .map(|(value, to)| encode(value, to));
            let encoded = encoded.collect::<Result<Vec<_>, _>>()?;
            let mut result = Rows::new(Charge::for_result(&limits));
            result
                .columns
                .extend(statement.columns().iter().map(|column| Column {
                    name: column.name().to_owned(),
                    data_type: data_type(column.type_()),
                }));
            let mut stream = pin!(client.query_raw(&statement, encoded).await?);
            let mut converted = Ok(());
            while let Some(row) = stream.try_next().await? {
                largest_message = largest_message.max(row.raw_size_bytes());
                meter.lock().buffered.shrink(row.raw_size_bytes());
                // The rest is read after a conversion error, which keeps the session usable.
                if keep_rows && converted.is_ok() {
                    match append(&mut result, &row) {
                        Err(error @ Error::Conversion(_)) => converted = Err(error),
                        other => other?,
                    }
                }
            }
            converted.map(|()| (result, stream.rows_affected().unwrap_or(0)))
        };
        let result = self
            .driver
            .run(Charge::for_result(&limits), Box::pin(call))
            .await;
        // The caller may have deallocated the library's prepared statements.
        self.reusable &= !matches!(&result, Err(Error::Server(error)) if error.code == SqlState::INVALID_SQL_STATEMENT_NAME.code());
        self.bound_retained_memory(largest_message, &limits)?;
        result
    }

    /// Accounts for what the library keeps after a call.
    fn bound_retained_memory(
        &mut self,
        largest_message: usize,
        limits: &Arc<dyn Limits>,
    ) -> Result<(), Error> {
        let mut meter = self.driver.meter.lock();
        let used = meter.restart(Charge::for_control());
        if used.round_trips > 2 {
            self.type_lookups += used.round_trips - 2;
            meter.retained += used.buffered.bytes();
        }
        if self.type_lookups > ROUND_TRIPS_MAX {
            self.client.clear_type_cache();
            self.type_lookups = 0;
        }
        let bytes = meter.retained + largest_message.max(used.buffered.bytes());
        drop(used);
        if bytes > BUFFER_BYTES_MAX {
            self.reusable = false;
            let charge = self
                .large_buffers
                .get_or_insert_with(|| Charge::for_result(limits));
            charge.grow(bytes.saturating_sub(charge.bytes()))?;
        }
        Ok(())
    }
}

fn append(result: &mut Rows, row: &Row) -> Result<(), Error> {
    result.charge.grow(size_of::<Vec<Value>>())?;
    let mut values = Vec::with_capacity(result.columns.len());
    for (at, column) in result.columns.iter().enumerate() {
        let raw: Option<Raw<'_>> = row.try_get(at)?;
        values.push(decode(column, raw.map(|raw| raw.0), &mut result.charge)?);
    }
    result.rows.push(values);
    Ok(())
}

impl pool::Session for Session {
    fn is_open(&mut self) -> bool {
        tokio::task::unconstrained(&mut self.driver.io)
            .now_or_never()
            .is_none()
    }

    async fn reset(&mut self) -> bool {
        self.reusable
            && self.returns(RESET, "0").await == Ok(true)
            && self.driver.meter.lock().retained <= BUFFER_BYTES_MAX
    }

    /// PostgreSQL does not notice a closed connection while a statement runs.
    async fn abort(self) {
        drop((self.driver, self.large_buffers));
        if let Ok(transport) = self.tls.dialer.connect(&self.endpoint).await {
            // Best effort: the protocol has no response to a cancel request.
            let _ = self
                .client
                .cancel_token()
                .cancel_query_raw(Metered::new(transport, true), self.tls)
                .await;
        }
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        match error.as_db_error() {
            Some(error) => Self::Server(Box::new(server_error(error))),
            None => Self::Connection(describe(&error)),
        }
    }
}

fn server_error(error: &DbError) -> ServerError {
    let line = error.line().map(|line| line.to_string());
    // Spin's names for these fields.
    let extras = [
        ("column", error.column()),
        ("constraint", error.constraint()),
        ("datatype", error.datatype()),
        ("file", error.file()),
        ("hint", error.hint()),
        ("line", line.as_deref()),
        ("routine", error.routine()),
        ("schema", error.schema()),
        ("table", error.table()),
        ("where_", error.where_()),
    ];
    let code = error.code().code();
    ServerError {
        text: format!("{error} (SQLSTATE {code})"),
        severity: error.severity().to_owned(),
        code: code.to_owned(),
        message: error.message().to_owned(),
        detail: error.detail().map(str::to_owned),
        extras: extras
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())))
            .collect(),
    }
}
