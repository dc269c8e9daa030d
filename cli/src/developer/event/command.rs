//! `euston event`.

use std::io::Read;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand, value_parser};
use euston_api::names::dns1123_subdomain;
use euston_event_service::protocol::{LIST_MAX, TailLine};
use euston_events::config::{Kind, Name, SubscriptionKey};
use euston_events::{DELAY_ATTRIBUTE, EVENT_BYTES_MAX, Event, idempotency};
use euston_machine::text_file;
use http::StatusCode;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::backlog;
use super::client::{self, Refused, Tail};
use crate::common::destination::{self, Access, FirstEdition};
use crate::common::global::Global;
use crate::common::output::{Format, printable};
use crate::common::{output, parse};

/// How long `tail` tries to continue after its stream has ended.
const RECONNECT_MAX: Duration = Duration::from_secs(60);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// Of the data and the error in a table.
const CELL_CHARS_MAX: usize = 60;

#[derive(Args, Debug, Clone)]
pub(crate) struct EventArgs {
    /// The namespace [default: that of the kubeconfig's context; with edition 2 and for pause, resume and purge, first that of euston.toml]
    #[arg(short, long, global = true)]
    namespace: Option<String>,
    #[command(subcommand)]
    command: EventCommand,
}

#[derive(Subcommand, Debug, Clone)]
enum EventCommand {
    /// Publish a CloudEvent, and wait until it is stored
    Send(SendArgs),
    /// Print the events that a Broker accepts from now on, until Ctrl-C
    Tail {
        /// The Broker
        #[arg(long, default_value = "default", value_parser = object_name)]
        broker: String,
    },
    /// Stop deliveries. A Trigger still collects events, and a PingSource skips its times
    Pause(Target),
    /// Continue deliveries after a pause
    Resume(Target),
    /// Permanently delete the events that are not delivered yet, including delayed ones
    Purge(Target),
    /// List, replay and delete the events that could not be delivered
    #[command(subcommand)]
    DeadLetters(DeadLetterCommand),
}

#[derive(Args, Debug, Clone)]
struct Target {
    /// A Trigger, or pingsource/NAME
    #[arg(value_name = "TRIGGER", value_parser = subscription)]
    of: (Kind, String),
}

#[derive(Args, Debug, Clone)]
struct SendArgs {
    /// The event's type, as in shop.order
    #[arg(long = "type", value_name = "TYPE")]
    type_: String,
    /// Text, @FILE, or - for standard input
    #[arg(long, allow_negative_numbers = true)]
    data: Option<String>,
    /// The Broker
    #[arg(long, default_value = "default", value_parser = object_name)]
    broker: String,
    /// The event's source
    #[arg(long, default_value = "euston-cli")]
    source: String,
    /// The event's ID [default: a random UUID]
    #[arg(long)]
    id: Option<String>,
    /// The event's subject
    #[arg(long)]
    subject: Option<String>,
    /// An extension attribute; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    extension: Vec<String>,
    /// The data's media type [default: JSON, text or binary, as detected]
    #[arg(long, value_name = "TYPE", requires = "data")]
    content_type: Option<String>,
    /// Deliver it after this time, as in 30s or 2d; at most the Broker's retention time
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    delay: Option<Duration>,
    /// Store nothing if the Broker has accepted this key from the same source within 10 minutes
    #[arg(long, value_name = "KEY", value_parser = idempotency::parse)]
    idempotency_key: Option<String>,
}

#[derive(Subcommand, Debug, Clone)]
enum DeadLetterCommand {
    /// List dead letters, oldest first
    List {
        /// A Trigger, or pingsource/NAME
        #[arg(value_name = "TRIGGER", value_parser = subscription)]
        of: (Kind, String),
        /// The most to list, up to 1000
        #[arg(long, value_name = "N", default_value = "100", value_parser = value_parser!(u64).range(1..=LIST_MAX))]
        limit: u64,
    },
    /// Move dead letters back to the backlog
    Replay(Selection),
    /// Delete dead letters
    Delete(Selection),
}

#[derive(Args, Debug, Clone)]
struct Selection {
    /// A Trigger, or pingsource/NAME
    #[arg(value_name = "TRIGGER", value_parser = subscription)]
    of: (Kind, String),
    /// Only the oldest N [default: all]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    limit: Option<u64>,
}

fn object_name(text: &str) -> Result<String, &'static str> {
    match dns1123_subdomain(text).is_empty() {
        true => Ok(text.to_owned()),
        false => Err("a name has lowercase letters, digits, '-' and '.'"),
    }
}

fn subscription(text: &str) -> Result<(Kind, String), &'static str> {
    let (kind, name) = text.split_once('/').unwrap_or(("trigger", text));
    // `kubectl get -o name` adds the group.
    let kind = match kind.split('.').next() {
        Some("trigger" | "triggers") => Kind::Trigger,
        Some("pingsource" | "pingsources") => Kind::PingSource,
        _ => return Err("NAME, trigger/NAME or pingsource/NAME is expected"),
    };
    Ok((kind, object_name(name)?))
}

/// Runs an event command.
///
/// # Errors
/// When the event is invalid, or the cluster refuses the request.
pub(crate) async fn run(args: EventArgs, global: &Global) -> anyhow::Result<()> {
    let (first_edition, is_destructive) = match args.command {
        EventCommand::Pause(_) | EventCommand::Resume(_) => (FirstEdition::Project, false),
        EventCommand::Purge(_) => (FirstEdition::Project, true),
        EventCommand::Send(_)
        | EventCommand::Tail { .. }
        | EventCommand::DeadLetters(DeadLetterCommand::List { .. }) => {
            (FirstEdition::Kubeconfig, false)
        }
        EventCommand::DeadLetters(_) => (FirstEdition::Kubeconfig, true),
    };
    let access = Access::namespaced(args.namespace.as_deref(), first_edition);
    let (client, _) = destination::connect(global, access.destructive(is_destructive)).await?;
    let namespace = client.default_namespace().to_owned();
    let key = |Target { of: (kind, name) }| SubscriptionKey {
        kind,
        name: Name::new(&namespace, &name),
    };
    match args.command {
        EventCommand::Pause(of) => {
            backlog::set_paused(&client, &key(of), true, global.output).await
        }
        EventCommand::Resume(of) => {
            backlog::set_paused(&client, &key(of), false, global.output).await
        }
        EventCommand::Purge(of) => backlog::purge(&client, &key(of), global.output).await,
        EventCommand::Send(args) => {
            let data = args.data.as_deref().map(read_data).transpose()?;
            let (broker, event) = (Name::new(&namespace, &args.broker), event(&args, data)?);
            let sent =
                client::send(&client, &broker, &event, args.idempotency_key.as_deref()).await;
            let is_duplicate =
                sent.with_context(|| format!("cannot send the event to the Broker {broker}"))?;
            let id = event.get("id").unwrap_or_default();
            match global.output {
                Format::Json if is_duplicate => {
                    output::json(&json!({"id": id, "source": args.source, "duplicate": true}))
                }
                Format::Json => output::json(&json!({"id": id, "source": args.source})),
                Format::Text if is_duplicate => output::text(&format!(
                    "Discarded the event {} as a duplicate: the Broker has accepted another one with this key and source.\n",
                    printable(id)
                )),
                Format::Text => output::text(&format!("Sent the event {}.\n", printable(id))),
            }
        }
        EventCommand::Tail { broker } => {
            let broker = Name::new(&namespace, &broker);
            let followed = tail(&client, &broker, global.output).await;
            followed.with_context(|| format!("cannot follow the Broker {broker}"))
        }
        EventCommand::DeadLetters(command) => {
            dead_letters(&client, &namespace, command, global.output).await
        }
    }
}

fn read_data(argument: &str) -> anyhow::Result<Vec<u8>> {
    let read = |from: &mut dyn Read| {
        let mut data = Vec::new();
        let mut limited = from.take(EVENT_BYTES_MAX as u64 + 1);
        limited.read_to_end(&mut data)?;
        let limit = output::size(EVENT_BYTES_MAX as u64);
        ensure!(data.len() <= EVENT_BYTES_MAX, "it exceeds {limit}");
        Ok(data)
    };
    match argument.strip_prefix('@') {
        Some(path) => (std::fs::File::open(path).map_err(anyhow::Error::from))
            .and_then(|mut file| read(&mut file))
            .with_context(|| format!("cannot read {path}")),
        None if argument == "-" => {
            read(&mut std::io::stdin()).context("cannot read standard input")
        }
        None => Ok(argument.into()),
    }
}

/// Decodes text with a byte order mark. Data of a given type keeps its bytes, except for JSON, which must be plain UTF-8.
fn decode_marked(data: &[u8], content_type: Option<&str>) -> Option<String> {
    let is_json = |type_: &str| {
        let media_type = type_.split(';').next().unwrap_or_default();
        media_type.trim().to_ascii_lowercase().ends_with("json")
    };
    let is_marked = matches!(
        data,
        [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..]
    );
    (is_marked && content_type.is_none_or(is_json)).then(|| text_file::decode(data).ok())?
}

fn event(args: &SendArgs, data: Option<Vec<u8>>) -> anyhow::Result<Event> {
    let id = (args.id.clone()).unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
    let mut event = Event::new(&id, &args.source, &args.type_);
    if let Some(subject) = &args.subject {
        event.set("subject", subject);
    }
    if let Some(delay) = args.delay {
        event.set(DELAY_ATTRIBUTE, delay.as_secs().to_string());
    }
    if let Some(data) = data {
        let data =
            decode_marked(&data, args.content_type.as_deref()).map_or(data, String::into_bytes);
        let detected = match std::str::from_utf8(&data) {
            Ok(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => "application/json",
            Ok(_) => "text/plain; charset=utf-8",
            Err(_) => "application/octet-stream",
        };
        let content_type = args.content_type.as_deref().unwrap_or(detected);
        event.set("datacontenttype", content_type);
        event.data = data.into();
    }
    for extension in &args.extension {
        let Some((name, value)) = extension.split_once('=') else {
            bail!("--extension {extension:?}: NAME=VALUE is expected");
        };
        let is_new = event.get(name).is_none();
        ensure!(is_new, "the attribute {name:?} is set twice");
        event.set(name, value);
    }
    if event.get("time").is_none() {
        event.set("time", jiff::Timestamp::now().to_string());
    }
    event.validate().context("the event is invalid")?;
    Ok(event)
}

async fn tail(client: &kube::Client, broker: &Name, format: Format) -> anyhow::Result<()> {
    let mut stream = Tail::open(client, broker).await?;
    eprintln!("Following the Broker {broker}.");
    loop {
        while let Some(line) = stream.next().await {
            match (line, format) {
                (TailLine::Skipped(count), _) => {
                    eprintln!("warning: skipped {count} events, which arrived too fast");
                }
                (TailLine::Event(event), Format::Json) => output::text(&format!("{event}\n"))?,
                (TailLine::Event(event), Format::Text) => output::text(&tail_line(&event))?,
            }
        }
        stream = reopen(client, broker).await?;
        eprintln!("warning: reconnected; events that were accepted meanwhile are not shown");
    }
}

async fn reopen(client: &kube::Client, broker: &Name) -> anyhow::Result<Tail> {
    let deadline = Instant::now() + RECONNECT_MAX;
    let is_final = |refused: &Refused| {
        refused.status.is_client_error() && refused.status != StatusCode::TOO_MANY_REQUESTS
    };
    loop {
        tokio::time::sleep(RECONNECT_PAUSE).await;
        match Tail::open(client, broker).await {
            Err(error)
                if Instant::now() < deadline && !error.downcast_ref().is_some_and(is_final) => {}
            outcome => return outcome,
        }
    }
}

async fn dead_letters(
    client: &kube::Client,
    namespace: &str,
    command: DeadLetterCommand,
    format: Format,
) -> anyhow::Result<()> {
    let (verb, (kind, name), limit) = match &command {
        DeadLetterCommand::List { of, limit } => ("list", of, Some(*limit)),
        DeadLetterCommand::Replay(selection) => ("replay", &selection.of, selection.limit),
        DeadLetterCommand::Delete(selection) => ("delete", &selection.of, selection.limit),
    };
    let (kind, name) = (*kind, Name::new(namespace, name));
    let failed = format!(
        "cannot {verb} the dead letters of the {} {name}",
        kind.as_str()
    );
    let key = SubscriptionKey { kind, name };
    if let DeadLetterCommand::List { limit, .. } = command {
        let events = client::list(client, &key, limit).await.context(failed)?;
        return match format {
            Format::Json => output::json(&events),
            Format::Text if events.is_empty() => output::text("There are no dead letters.\n"),
            Format::Text => output::text(&dead_letter_table(&events)),
        };
    }
    let is_replay = matches!(command, DeadLetterCommand::Replay(_));
    let count = client::remove(client, &key, limit, is_replay).await;
    let count = count.context(failed)?;
    let done = if is_replay { "Replayed" } else { "Deleted" };
    let plural = if count == 1 { "" } else { "s" };
    match format {
        Format::Json => output::json(&json!({"count": count})),
        Format::Text => output::text(&format!("{done} {count} dead letter{plural}.\n")),
    }
}

/// A member of an event in JSON, safe for a terminal.
fn member(event: &Value, name: &str) -> String {
    match &event[name] {
        Value::Null => String::new(),
        Value::String(text) => printable(text),
        other => printable(&other.to_string()),
    }
}

fn data(event: &Value) -> String {
    match member(event, "data_base64") {
        encoded if encoded.is_empty() => member(event, "data"),
        encoded => format!("base64:{encoded}"),
    }
}

fn tail_line(event: &Value) -> String {
    let attributes = ["knativearrivaltime", "type", "source", "id"].map(|name| member(event, name));
    format!("{} {}\n", attributes.join(" "), data(event))
}

fn dead_letter_table(events: &[Value]) -> String {
    let short = |text: String| match text.char_indices().nth(CELL_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    };
    let row = |event: &Value| {
        let detail = STANDARD.decode(member(event, "knativeerrordata"));
        let detail = printable(String::from_utf8_lossy(&detail.unwrap_or_default()).trim());
        let error = format!("{} {detail}", member(event, "knativeerrorcode"));
        let attributes = ["knativearrivaltime", "type", "id"].map(|name| member(event, name));
        let texts = [error.trim().to_owned(), data(event)].map(short);
        Vec::from_iter(attributes.into_iter().chain(texts))
    };
    let header = ["ACCEPTED", "TYPE", "ID", "ERROR", "DATA"];
    output::table(&header, &Vec::from_iter(events.iter().map(row)))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Send {
        #[command(flatten)]
        args: SendArgs,
    }

    fn build(flags: &str, data: &[u8]) -> Result<Event, String> {
        let line = format!("send --type t --data - {flags}");
        let send = Send::try_parse_from(line.split_whitespace()).map_err(|e| e.to_string())?;
        event(&send.args, Some(data.to_vec())).map_err(|error| output::sentence(&error))
    }

    #[test]
    fn the_content_type_is_detected_unless_it_is_given() {
        for (flags, data, expected) in [
            ("", &b"{\"a\": 1}"[..], "application/json"),
            ("", b"{a", "text/plain; charset=utf-8"),
            ("", b"\xff", "application/octet-stream"),
            ("--content-type text/csv", b"1", "text/csv"),
        ] {
            let event = build(flags, data).unwrap();
            assert_eq!(event.get("datacontenttype"), Some(expected));
            assert_eq!(event.data, data);
        }
    }

    #[test]
    fn text_with_a_byte_order_mark_is_decoded_unless_it_has_another_type() {
        for data in [&b"\xef\xbb\xbf{}"[..], b"\xff\xfe{\0}\0", b"\xfe\xff\0{\0}"] {
            for flags in ["", "--content-type application/json"] {
                let event = build(flags, data).unwrap();
                assert_eq!(event.get("datacontenttype"), Some("application/json"));
                assert_eq!(event.data, "{}");
            }
            assert_eq!(build("--content-type text/csv", data).unwrap().data, data);
        }
    }

    #[test]
    fn invalid_flags_are_named() {
        for (flags, expected) in [
            ("--extension a", "NAME=VALUE"),
            ("--extension type=other", "\"type\" is set twice"),
            ("--extension Not-Valid=1", "the event is invalid"),
            ("--broker a/b", "lowercase letters"),
        ] {
            let error = build(flags, b"").unwrap_err();
            assert!(error.contains(expected), "{flags}: {error}");
        }
        assert!(subscription("pod/a").is_err() && subscription("trigger/a?b").is_err());
        let ping = subscription("pingsource.sources.knative.dev/a");
        assert_eq!(ping, Ok((Kind::PingSource, "a".to_owned())));
    }

    #[test]
    fn events_cannot_control_the_terminal() {
        let text = "\u{1b}[2J\u{9b}\n".repeat(20);
        for data in [json!(text), json!({"a": text})] {
            let event =
                json!({"id": text, "data": data, "knativeerrordata": STANDARD.encode(&text)});
            for (printed, lines) in [(tail_line(&event), 1), (dead_letter_table(&[event]), 2)] {
                assert_eq!(printed.matches(char::is_control).count(), lines);
            }
        }
    }
}
