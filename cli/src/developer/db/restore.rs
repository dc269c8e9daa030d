//! `euston db restore`.

use anyhow::{Context, ensure};
use clap::Args;
use euston_data::Name;
use euston_database_service::history::protocol::Restored;
use http::Method;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp, civil};
use serde_json::json;

use super::history::{self, OLD_SERVER};
use super::session::{Session, target_flags};
use crate::common::output::{self, Format};

/// Clocks that differ by less count as equal.
const SKEW_MAX: SignedDuration = SignedDuration::from_secs(5);

#[derive(Args, Debug, Clone)]
pub(super) struct RestoreArgs {
    /// The database, or APP for APP.default
    name: String,
    /// A time such as 2027-01-05T14:30:00Z, local if it has no offset; Unix seconds; or a duration ago, such as 10m or 1d12h
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    to: Time,
    /// Create this database with that content, and change no other
    #[arg(long = "as", value_name = "NEW")]
    target: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(super) yes: bool,
    /// Restore even if a wrong clock makes the time uncertain
    #[arg(long)]
    allow_uncertain: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Time {
    At(Timestamp),
    /// By the cluster's clock.
    Ago(SignedDuration),
}

fn parse_time(text: &str) -> Result<Time, String> {
    time_in(text.trim(), TimeZone::system()).ok_or_else(|| {
        "expected a time such as 2027-01-05T14:30:00Z, or a duration such as 10m".to_owned()
    })
}

fn time_in(text: &str, zone: TimeZone) -> Option<Time> {
    let in_utc = text.strip_suffix(" UTC").map(|rest| format!("{rest}Z"));
    if let Ok(time) = in_utc.as_deref().unwrap_or(text).parse() {
        return Some(Time::At(time));
    }
    let seconds = text.trim_start_matches('@');
    if seconds.chars().all(|c| c.is_ascii_digit() || c == '.') {
        let since: SignedDuration = format!("{seconds}s").parse().ok()?;
        // A smaller number is a duration without its unit.
        return Timestamp::from_duration(since)
            .ok()
            .filter(|_| since.as_secs() >= 1_000_000_000)
            .map(Time::At);
    }
    if let Ok(local) = text.parse::<civil::DateTime>() {
        return zone
            .to_ambiguous_timestamp(local)
            .unambiguous()
            .ok()
            .map(Time::At);
    }
    // As a span, a time of day would mean hours ago.
    let span = text
        .parse::<Span>()
        .ok()
        .filter(|_| !text.contains(':'))?
        .abs();
    span.to_duration(SpanRelativeTo::days_are_24_hours())
        .ok()
        .map(Time::Ago)
}

fn warn_if_coarser(found: &Restored) {
    if found.requested.duration_since(found.time).as_micros() > 0 {
        let next = found
            .next
            .map(|next| format!(", and the next is {next}"))
            .unwrap_or_default();
        output::warnings(&[format!(
            "the history has no point for {}; the last one before it is {}{next}",
            found.requested, found.time
        )]);
    }
}

/// Describes a difference between this machine's clock around a request, and the servers' clocks during it.
fn skew((sent, received): (Timestamp, Timestamp), servers: Timestamp) -> Option<String> {
    let ahead = servers.duration_since(servers.max(sent).min(received));
    let direction = if ahead.is_positive() {
        "ahead of"
    } else {
        "behind"
    };
    let span = SignedDuration::from_secs(ahead.as_secs_f64().abs().round() as i64);
    (span > SKEW_MAX).then(|| format!("the servers' clocks are {span:#} {direction} this machine's, so that time is uncertain by as much"))
}

fn confirm(name: &Name, time: Timestamp) -> anyhow::Result<()> {
    let is_confirmed = output::confirm(&format!("Take back all changes to {name} after {time}?"))?;
    let is_confirmed = is_confirmed.with_context(|| {
        format!("this would take back all changes after {time}; confirm with --yes, or use --as for a copy")
    })?;
    ensure!(is_confirmed, "nothing was changed");
    Ok(())
}

impl RestoreArgs {
    pub(super) async fn run(self, session: &Session) -> anyhow::Result<()> {
        let name = session.resolve(&self.name).await?;
        self.restore(session, &name)
            .await
            .with_context(|| format!("cannot restore the database {name}"))
    }

    async fn restore(&self, session: &Session, name: &Name) -> anyhow::Result<()> {
        let send = |query: String| async move {
            let done = history::change(
                &session.client,
                Method::POST,
                name,
                &format!("restore?{query}"),
            )
            .await?;
            let done: Restored = done.context(OLD_SERVER)?;
            anyhow::Ok(done)
        };
        let (mut target, mut query) = (
            name.clone(),
            match self.to {
                Time::At(time) => format!("to={time}"),
                Time::Ago(duration) => format!("ago={duration}"),
            },
        );
        if let Some(text) = &self.target {
            target = session.resolve(text).await?;
            query = format!("{query}&as={}", target.name());
        }
        let sent = Timestamp::now();
        let found = send(format!("{query}&dryRun=true")).await?;
        warn_if_coarser(&found);
        let skew = found
            .now
            .and_then(|now| skew((sent, Timestamp::now()), now));
        let doubts = Vec::from_iter(skew.into_iter().chain(found.uncertainty.clone()));
        ensure!(
            doubts.is_empty() || self.allow_uncertain || self.target.is_some(),
            "{}. Nothing was changed; check a copy with --as, or add --allow-uncertain",
            doubts.join("; ")
        );
        output::warnings(&doubts);
        if self.target.is_none() {
            if !self.yes {
                confirm(name, found.time)?;
            }
            // The server refuses a much earlier point unless it is named.
            query = format!(
                "to={}",
                if self.yes {
                    found.requested
                } else {
                    found.time
                }
            );
            if found.uncertainty.is_some() {
                query += "&allowUncertain=true";
            }
        }
        let (done, namespace, name) = (send(query).await?, name.namespace(), name.name());
        if done.time < found.time {
            warn_if_coarser(&done);
        }
        if session.format == Format::Json {
            return output::json(&json!({
                "namespace": namespace, "name": target.name(), "source": name, "requested": found.requested,
                "time": done.time, "bytes": done.bytes, "undo": done.undo,
            }));
        }
        let copy = self
            .target
            .as_ref()
            .map(|_| format!(" as {}", target.name()))
            .unwrap_or_default();
        let flags = target_flags(namespace, session.context.as_deref());
        let undo = done.undo.map(|time| {
            format!(
                "To undo: euston db restore {flags} {} --to {time}\n",
                target.name()
            )
        });
        output::text(&format!(
            "Restored {name} to {}{copy}: {}\n{}",
            done.time,
            output::size(done.bytes),
            undo.unwrap_or_default()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_users_write_them() {
        let parse = |text| time_in(text, TimeZone::fixed(jiff::tz::offset(2)));
        let at = Time::At(Timestamp::from_millisecond(1_800_000_000_250).unwrap());
        for text in [
            "2027-01-15T08:00:00.25Z",
            "2027-01-15 09:00:00,250+01:00",
            "2027-01-15 10:00:00.25",
            "2027-01-15 08:00:00.25 UTC",
            "@1800000000.25",
        ] {
            assert_eq!(parse(text), Some(at), "{text}");
        }
        for text in ["36h", "1d12h", "-2160m", "36 hours ago"] {
            assert_eq!(
                parse(text),
                Some(Time::Ago(SignedDuration::from_hours(36))),
                "{text}"
            );
        }
        for text in [
            "",
            "10",
            "14:30:00",
            "soon",
            "2027-02-30T00:00:00Z",
            "99999999999999999999",
            "1 month",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
