//! One Redis session, with one command in flight at a time.

use super::Reply;
use crate::network::Dialer;
use crate::url::ServerUrl;
use crate::wire::Wire;
use crate::{Charge, Error, pool};
use redis::{Value, ValueCodec};
use tokio_util::codec::Decoder;

/// What a command does to the state of its connection.
#[derive(Clone, Copy)]
pub(super) enum Effect {
    None,
    BeginsTransaction,
    EndsTransaction,
    Permanent,
}

impl Effect {
    pub(super) fn of(command: &[u8]) -> Self {
        match &command.to_ascii_uppercase()[..] {
            b"MULTI" | b"WATCH" => Self::BeginsTransaction,
            b"EXEC" | b"DISCARD" => Self::EndsTransaction,
            b"ASKING" | b"AUTH" | b"CLIENT" | b"HELLO" | b"MONITOR" | b"PSYNC" | b"QUIT"
            | b"READONLY" | b"REPLCONF" | b"RESET" | b"SCRIPT" | b"SELECT" | b"SYNC" => {
                Self::Permanent
            }
            name if name.ends_with(b"SUBSCRIBE") => Self::Permanent,
            _ => Self::None,
        }
    }
}

pub(crate) struct Session {
    pub(super) wire: Wire,
    codec: ValueCodec,
    in_transaction: bool,
    modified: bool,
}

impl Session {
    pub(crate) async fn connect(dialer: &Dialer, url: &ServerUrl) -> Result<Self, Error> {
        let mut transport = dialer.connect(&url.endpoint).await?;
        if url.scheme == "rediss" {
            transport = Box::new(dialer.start_tls(&url.endpoint.host, transport).await?);
        }
        let mut session = Self {
            wire: Wire::new(transport),
            codec: ValueCodec::default(),
            in_transaction: false,
            modified: false,
        };
        let auth = match (url.user.as_bytes(), url.password.as_bytes()) {
            (b"" | b"default", b"") => None,
            (b"" | b"default", password) => Some(pack(&[b"AUTH", password])),
            (user, password) => Some(pack(&[b"AUTH", user, password])),
        };
        let select = (!matches!(&*url.database, "" | "0"))
            .then(|| pack(&[b"SELECT", url.database.as_bytes()]));
        for request in [auth, select].into_iter().flatten() {
            let reply = session
                .call(request, Effect::None, Charge::for_control())
                .await;
            reply.map_err(|error| Error::Connection(error.to_string()))?;
        }
        Ok(session)
    }

    pub(super) async fn call(
        &mut self,
        request: Vec<u8>,
        effect: Effect,
        mut charge: Charge,
    ) -> Result<Reply, Error> {
        self.wire.send(&request).await?;
        let reply = self.receive(&mut charge).await;
        match effect {
            Effect::None => {}
            Effect::BeginsTransaction => self.in_transaction = true,
            Effect::EndsTransaction => self.in_transaction &= reply.is_err(),
            Effect::Permanent => self.modified = true,
        }
        reply
    }

    /// Reads one reply. Cancel-safe.
    pub(super) async fn receive(&mut self, charge: &mut Charge) -> Result<Reply, Error> {
        loop {
            if let Some(value) = self
                .codec
                .decode(&mut self.wire.buffer)
                .map_err(Error::protocol)?
            {
                self.wire.shrink();
                return convert(value);
            }
            // Each line may become a value that is many times its size.
            let bytes = self.wire.fill().await?;
            let lines = bytes.iter().filter(|byte| **byte == b'\r').count();
            charge.grow(bytes.len() + lines * size_of::<Value>())?;
        }
    }
}

impl pool::Session for Session {
    fn is_open(&mut self) -> bool {
        self.wire.is_quiet()
    }

    async fn reset(&mut self) -> bool {
        !self.in_transaction && !self.modified
    }
}

pub(super) fn pack(words: &[&[u8]]) -> Vec<u8> {
    let mut command = redis::Cmd::new();
    for word in words {
        command.arg(*word);
    }
    command.get_packed_command()
}

/// The codec bounds the depth of this recursion.
fn convert(value: Value) -> Result<Reply, Error> {
    Ok(match value {
        Value::Nil => Reply::Nil,
        Value::Okay => Reply::Status("OK".into()),
        Value::SimpleString(text) => Reply::Status(text),
        Value::Int(number) => Reply::Int(number),
        Value::Boolean(value) => Reply::Int(value.into()),
        Value::BulkString(bytes) | Value::BigNumber(bytes) => Reply::Bytes(bytes),
        Value::VerbatimString { text, .. } => Reply::Bytes(text.into()),
        Value::Double(number) => Reply::Bytes(number.to_string().into()),
        Value::Array(items) | Value::Set(items) => {
            let mut replies = Vec::with_capacity(items.len());
            for item in items {
                replies.push(convert(item)?);
            }
            Reply::Array(replies)
        }
        Value::Map(pairs) => convert(Value::Array(
            pairs.into_iter().flat_map(<[Value; 2]>::from).collect(),
        ))?,
        Value::ServerError(error) => {
            return Err(Error::Query(format!(
                "{} {}",
                error.code(),
                error.details().unwrap_or_default()
            )));
        }
        _ => {
            return Err(Error::Conversion(
                "push messages and attributes are not supported".into(),
            ));
        }
    })
}
