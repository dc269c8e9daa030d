//! Folds repeated warnings and errors: the first is logged at once, and the repeats as one line with a count.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// How often counts are logged.
const INTERVAL: Duration = Duration::from_secs(30);
/// The distinct messages that are remembered per log statement. Further ones are counted together, so a message with
/// a varying field cannot flood the log either.
const MESSAGES_MAX: usize = 20;
/// Messages are compared and repeated up to this length.
const MESSAGE_BYTES_MAX: usize = 2048;
const TARGET: &str = module_path!();

static TABLE: Mutex<Table> = Mutex::new(Table(BTreeMap::new()));

/// A log statement. The name has its file and line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Site {
    name: &'static str,
    target: &'static str,
    level: Level,
}

#[derive(Default)]
struct Counts {
    /// The repeats of each logged message since the last summary.
    repeats: BTreeMap<String, u64>,
    /// The last message beyond [`MESSAGES_MAX`], and the number of those.
    overflow: Option<(String, u64)>,
}

#[derive(Debug, PartialEq)]
struct Summary {
    site: Site,
    message: String,
    count: u64,
    /// Whether all counted messages equal `message`.
    identical: bool,
}

/// Bounded by the number of log statements in the program, times the limits above.
#[derive(Default)]
struct Table(BTreeMap<Site, Counts>);

impl Table {
    /// Whether to log the message now. Otherwise it is counted.
    fn admit(&mut self, site: Site, message: String) -> bool {
        let counts = self.0.entry(site).or_default();
        if let Some(repeats) = counts.repeats.get_mut(&message) {
            *repeats += 1;
            return false;
        }
        if counts.repeats.len() < MESSAGES_MAX {
            counts.repeats.insert(message, 0);
            return true;
        }
        let before = counts.overflow.as_ref().map_or(0, |(_, count)| *count);
        counts.overflow = Some((message, before + 1));
        false
    }

    /// Takes the counts, and forgets the messages that were not repeated.
    fn summarize(&mut self) -> Vec<Summary> {
        let mut summaries = Vec::new();
        self.0.retain(|&site, counts| {
            counts.repeats.retain(|_, repeats| *repeats > 0);
            let repeats = counts.repeats.iter_mut();
            let repeats =
                repeats.map(|(message, count)| (message.clone(), std::mem::take(count), true));
            let overflow = counts
                .overflow
                .take()
                .map(|(message, count)| (message, count, false));
            summaries.extend(
                repeats
                    .chain(overflow)
                    .map(|(message, count, identical)| Summary {
                        site,
                        message,
                        count,
                        identical,
                    }),
            );
            !counts.repeats.is_empty()
        });
        summaries
    }
}

fn table() -> MutexGuard<'static, Table> {
    TABLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Logs the counts of the messages that were suppressed since the last call.
pub(super) fn flush() {
    let summaries = table().summarize();
    for Summary {
        site,
        message,
        count,
        identical,
    } in summaries
    {
        let (repeated, similar) = (identical.then_some(count), (!identical).then_some(count));
        let source = site.target;
        if site.level == Level::ERROR {
            tracing::error!(source, repeated, similar, "{message}");
        } else {
            tracing::warn!(source, repeated, similar, "{message}");
        }
    }
}

/// Starts the thread that logs the counts, at the first warning. Without it nothing is suppressed.
fn is_flushed_periodically() -> bool {
    static STARTED: OnceLock<bool> = OnceLock::new();
    *STARTED.get_or_init(|| {
        let thread = std::thread::Builder::new().name("log-fold".to_owned());
        let thread = thread.spawn(|| {
            loop {
                std::thread::sleep(INTERVAL);
                flush();
            }
        });
        thread.is_ok()
    })
}

/// An event's message and fields as one line.
#[derive(Default)]
struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a String does not fail.
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

/// The layer that suppresses repeats.
pub(super) struct Fold;

impl<S: Subscriber> Layer<S> for Fold {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        let (name, target, level) = (metadata.name(), metadata.target(), *metadata.level());
        if level > Level::WARN || target == TARGET || !is_flushed_periodically() {
            return true;
        }
        let mut text = Text::default();
        event.record(&mut text);
        let text = text.0.trim_start();
        let end = (0..=MESSAGE_BYTES_MAX).rfind(|&end| text.is_char_boundary(end));
        let message = text[..end.unwrap_or_default()].to_owned();
        table().admit(
            Site {
                name,
                target,
                level,
            },
            message,
        )
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek};

    use serde_json::{Value, json};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    const SITE: Site = Site {
        name: "a.rs:1",
        target: "a",
        level: Level::WARN,
    };

    fn counts(table: &mut Table) -> Vec<(String, u64, bool)> {
        let summaries = table.summarize().into_iter();
        summaries
            .map(|s| (s.message, s.count, s.identical))
            .collect()
    }

    #[test]
    fn a_message_is_folded_until_an_interval_passes_without_it() {
        let mut table = Table::default();
        let logged = ["a", "a", "b", "a"].map(|message| table.admit(SITE, message.into()));
        assert_eq!(logged, [true, false, true, false]);
        assert_eq!(counts(&mut table), [("a".into(), 2, true)]);
        assert!(!table.admit(SITE, "a".into()));
        assert_eq!(counts(&mut table), [("a".into(), 1, true)]);
        assert_eq!(counts(&mut table), []);
        assert!(table.0.is_empty());
        assert!(table.admit(SITE, "a".into()));
    }

    #[test]
    fn a_flood_of_distinct_messages_is_counted_and_hides_no_other_statement() {
        let mut table = Table::default();
        let logged = (0..1000).filter(|n| table.admit(SITE, n.to_string()));
        assert_eq!(logged.count(), MESSAGES_MAX);
        assert_eq!(table.0[&SITE].repeats.len(), MESSAGES_MAX);
        assert!(table.admit(
            Site {
                name: "a.rs:2",
                ..SITE
            },
            "0".into()
        ));
        assert_eq!(counts(&mut table), [("999".into(), 980, false)]);
    }

    #[test]
    fn repeated_warnings_are_logged_once_and_then_with_a_count() {
        let mut file = tempfile::tempfile().unwrap();
        let logger = tracing_subscriber::fmt()
            .json()
            .with_writer(file.try_clone().unwrap());
        tracing::subscriber::with_default(logger.finish().with(Fold), || {
            for _ in 0..3 {
                tracing::warn!(node = "n1", "unreachable");
                tracing::info!("elected");
            }
            flush();
            tracing::error!("a{}", "é".repeat(MESSAGE_BYTES_MAX));
        });
        let mut text = String::new();
        file.rewind().unwrap();
        file.read_to_string(&mut text).unwrap();
        let lines = text
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        let fields: Vec<Value> = lines.map(|mut line| line["fields"].take()).collect();
        assert_eq!(fields.len(), 6, "{text}");
        assert_eq!(fields[0], json!({ "message": "unreachable", "node": "n1" }));
        let summary = json!({ "message": "unreachable node=\"n1\"", "repeated": 2, "source": module_path!() });
        assert_eq!(fields[4], summary);
    }
}
