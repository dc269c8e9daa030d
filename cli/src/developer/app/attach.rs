//! Connects this process's standard streams to a container, with the WebSocket protocol `v5.channel.k8s.io`.

use std::io::{self, IsTerminal};
use std::time::Duration;

use anyhow::{Context, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::{Sink, SinkExt, Stream, StreamExt};
use http::{StatusCode, header};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{self, Message};

use crate::common::streaming;
use crate::developer::deploy::Target;
use crate::developer::deploy::cluster::json::text;

/// The first byte of a message.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const CLOSE: u8 = 255;
const CHUNK_BYTES: usize = 32 << 10;
/// A node sends a ping every 15 s.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// As a shell reports SIGPIPE.
const BROKEN_PIPE: u8 = 141;

/// A terminal merges both output streams, so a redirection of any stream rules it out.
pub(super) fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal()
}

pub(super) struct Attachment(WebSocketStream<TokioIo<Upgraded>>);

impl Attachment {
    /// The caller sets the time limit.
    pub(super) async fn open(target: &Target, pod: &str, container: &str) -> anyhow::Result<Self> {
        let last = if has_terminal() { "tty" } else { "stderr" };
        let path = format!(
            "/api/v1/namespaces/{}/pods/{pod}/attach?container={container}&stdin=true&stdout=true&{last}=true",
            target.namespace
        );
        let request = http::Request::get(path)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(
                header::SEC_WEBSOCKET_KEY,
                BASE64_STANDARD.encode(uuid::Uuid::new_v4()),
            )
            .header(header::SEC_WEBSOCKET_PROTOCOL, "v5.channel.k8s.io")
            .body(kube::client::Body::empty())?;
        let response = target.client.send(request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            bail!(streaming::error_message(response.status(), response.into_body()).await);
        }
        let stream = TokioIo::new(hyper::upgrade::on(response).await?);
        Ok(Self(
            WebSocketStream::from_raw_socket(stream, Role::Client, None).await,
        ))
    }

    /// Copies the streams until the command ends, and returns its exit code.
    pub(super) async fn relay(self) -> anyhow::Result<u8> {
        let _raw = has_terminal().then(RawMode::enter).transpose()?;
        let (input, output) = self.0.split();
        tokio::select! {
            code = receive(output) => code,
            Err(error) = send(input) => Err(error).context("cannot read standard input"),
        }
    }
}

async fn send(mut input: impl Sink<Message> + Unpin) -> io::Result<()> {
    let (mut stdin, mut buffer) = (tokio::io::stdin(), vec![STDIN; 1 + CHUNK_BYTES]);
    loop {
        let length = stdin.read(&mut buffer[1..]).await?;
        let message = match length {
            0 => vec![CLOSE, STDIN],
            _ => buffer[..=length].to_vec(),
        };
        // A command need not read all its input. `receive` reports a lost connection.
        if input.send(Message::binary(message)).await.is_err() || length == 0 {
            return Ok(());
        }
    }
}

async fn receive(
    mut output: impl Stream<Item = tungstenite::Result<Message>> + Unpin,
) -> anyhow::Result<u8> {
    let (mut stdout, mut stderr) = (tokio::io::stdout(), tokio::io::stderr());
    while let Ok(Some(Ok(message))) = tokio::time::timeout(SILENCE_MAX, output.next()).await {
        let Message::Binary(message) = message else {
            continue;
        };
        let written = match &message[..] {
            [STDOUT, bytes @ ..] => write(&mut stdout, bytes).await,
            [STDERR, bytes @ ..] => write(&mut stderr, bytes).await,
            [STATUS, json @ ..] if !json.is_empty() => {
                return exit_code(&serde_json::from_slice(json)?);
            }
            _ => Ok(()),
        };
        match written {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(BROKEN_PIPE),
            other => other.context("cannot write the command's output")?,
        }
    }
    bail!("the connection to the command was lost, so its result is unknown")
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

fn exit_code(status: &Value) -> anyhow::Result<u8> {
    match text(&status["details"]["causes"][0]["message"]).parse() {
        _ if status["status"] == "Success" => Ok(0),
        Ok(code) if status["reason"] == "NonZeroExitCode" => Ok(code),
        _ => bail!("the command was aborted: {}", text(&status["message"])),
    }
}

/// Leaves echo, line editing and Ctrl-C to the node, until it is dropped.
struct RawMode(Termios);

impl RawMode {
    fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
