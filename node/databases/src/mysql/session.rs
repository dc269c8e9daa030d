//! The command phase of the MySQL protocol: statements, result sets and resetting.

use super::Address;
use super::login::{CAPABILITIES, login};
use super::packets::{EOF, OK, Packets, parse, serialize};
use super::values::{self, RowFormat};
use crate::network::Dialer;
use crate::value::row_size;
use crate::{Charge, Error, Rows, Value, pool};
use mysql_common::constants::{Command, StatusFlags};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{
    Column, ComStmtExecuteRequestBuilder, CommonOkPacket, OkPacketDeserializer, OldEofPacket,
    StmtPacket,
};
use std::sync::Arc;

/// The session state that `COM_RESET_CONNECTION` keeps. MySQL 8 runs the first comment, MariaDB the second.
const IDENTITY: &str = "SELECT DATABASE() /*!80000 , CURRENT_ROLE() */ /*M! , CURRENT_ROLE() */";
/// `ER_UNSUPPORTED_PS`: MySQL cannot prepare some statements, such as `BEGIN`.
const NOT_PREPARABLE: &str = "ERROR 1295 ";
/// Host memory of a column besides its names.
const COLUMN_BYTES: usize = 256;

pub(crate) struct Session {
    packets: Packets,
    /// The result of [`IDENTITY`] after login; `None` if the server rejects the query.
    identity: Option<Vec<Vec<Value>>>,
}

impl Session {
    pub(crate) async fn connect(dialer: &Dialer, address: &Address) -> Result<Self, Error> {
        let packets = Box::pin(login(dialer, address))
            .await
            .map_err(|error| Error::Connection(error.to_string()))?;
        let mut session = Self {
            packets,
            identity: None,
        };
        match session.query_text(IDENTITY, Charge::for_control()).await {
            Err(Error::Query(_)) => {}
            result => session.identity = Some(result?.rows),
        }
        Ok(session)
    }

    pub(crate) async fn query(
        &mut self,
        sql: String,
        parameters: Vec<Value>,
        mut charge: Charge,
    ) -> Result<Rows, Error> {
        self.packets
            .command(Command::COM_STMT_PREPARE, sql.as_bytes())
            .await?;
        let statement: StmtPacket = match self.packets.read(&mut charge).await {
            Err(Error::Query(message))
                if message.starts_with(NOT_PREPARABLE) && parameters.is_empty() =>
            {
                return self.query_text(&sql, charge).await;
            }
            packet => parse(&packet?, ())?,
        };
        for count in [statement.num_params(), statement.num_columns()] {
            self.read_columns(count.into(), &mut charge).await?;
        }
        let result = self.execute(&statement, parameters, charge).await;
        if !matches!(result, Err(Error::Connection(_) | Error::Memory(_))) {
            // The statement has run. A broken connection fails the next call, not this one.
            let _ = self
                .packets
                .command(
                    Command::COM_STMT_CLOSE,
                    &statement.statement_id().to_le_bytes(),
                )
                .await;
        }
        result
    }

    async fn execute(
        &mut self,
        statement: &StmtPacket,
        parameters: Vec<Value>,
        charge: Charge,
    ) -> Result<Rows, Error> {
        Error::check_parameter_count(statement.num_params().into(), parameters.len())?;
        let parameters = parameters
            .into_iter()
            .map(values::encode)
            .collect::<Result<Vec<_>, _>>()?;
        let (request, too_long) =
            ComStmtExecuteRequestBuilder::new(statement.statement_id()).build(&parameters);
        if too_long {
            return Err(Error::Parameter("the parameters exceed 16 MiB".into()));
        }
        self.packets.begin(&serialize(&request)).await?;
        self.read_results(RowFormat::Binary, charge).await
    }

    async fn query_text(&mut self, sql: &str, charge: Charge) -> Result<Rows, Error> {
        self.packets
            .command(Command::COM_QUERY, sql.as_bytes())
            .await?;
        self.read_results(RowFormat::Text, charge).await
    }

    /// Reads all result sets and keeps the first. A stored procedure may return several.
    async fn read_results(&mut self, format: RowFormat, charge: Charge) -> Result<Rows, Error> {
        let mut result = Rows::new(charge);
        loop {
            let header = self.packets.read(&mut result.charge).await?;
            let status = if header.first() == Some(&OK) {
                parse::<OkPacketDeserializer<'_, CommonOkPacket>>(&header, CAPABILITIES)?
                    .into_inner()
                    .status_flags()
            } else {
                // A request for a local file is not a valid count either.
                let count = ParseBuf(&header)
                    .checked_eat_lenenc_int()
                    .filter(|count| *count > 0);
                let count = count.ok_or_else(|| Error::protocol("expected a result set"))?;
                self.read_result_set(count, format, &mut result).await?
            };
            if !status.contains(StatusFlags::SERVER_MORE_RESULTS_EXISTS) {
                return Ok(result);
            }
        }
    }

    async fn read_result_set(
        &mut self,
        column_count: u64,
        format: RowFormat,
        result: &mut Rows,
    ) -> Result<StatusFlags, Error> {
        let columns = self.read_columns(column_count, &mut result.charge).await?;
        let is_first = result.columns.is_empty();
        if is_first {
            result.columns = columns
                .iter()
                .map(values::column)
                .collect::<Result<_, _>>()?;
        }
        loop {
            let packet = self.packets.read(&mut result.charge).await?;
            // A row that begins with the same byte has at least nine.
            if packet.first() == Some(&EOF) && packet.len() < 9 {
                return Ok(
                    parse::<OkPacketDeserializer<'_, OldEofPacket>>(&packet, CAPABILITIES)?
                        .into_inner()
                        .status_flags(),
                );
            }
            if is_first {
                let row = values::decode_row(&packet, format, &columns, &result.columns)?;
                result.charge.grow(row_size(&row))?;
                result.rows.push(row);
            }
        }
    }

    async fn read_columns(
        &mut self,
        count: u64,
        charge: &mut Charge,
    ) -> Result<Arc<[Column]>, Error> {
        let mut columns = Vec::new();
        for _ in 0..count {
            let packet = self.packets.read(charge).await?;
            charge.grow(COLUMN_BYTES + packet.len())?;
            columns.push(parse(&packet, ())?);
        }
        if count > 0 && self.packets.read(charge).await?.first() != Some(&EOF) {
            return Err(Error::protocol("expected the end of the columns"));
        }
        Ok(columns.into())
    }
}

impl pool::Session for Session {
    fn is_open(&mut self) -> bool {
        self.packets.wire.is_quiet()
    }

    async fn reset(&mut self) -> bool {
        let identity = async {
            self.packets
                .command(Command::COM_RESET_CONNECTION, &[])
                .await?;
            self.packets.read(&mut Charge::for_control()).await?;
            // MySQL resets to the server's character set, not to that of the login.
            self.query_text(
                "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci",
                Charge::for_control(),
            )
            .await?;
            self.query_text(IDENTITY, Charge::for_control()).await
        };
        identity
            .await
            .is_ok_and(|result| Some(result.rows) == self.identity)
    }
}
