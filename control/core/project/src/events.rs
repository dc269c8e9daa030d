//! The keys of `[events]`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use euston_knative::eventing::{
    self, CONCURRENCY, DELIVERY_FORMAT, DELIVERY_RETRIES, DELIVERY_TIMEOUT, OVERLAP, RATE_LIMIT,
    RETRIES_MAX,
};

use crate::reader::{Invalid, Reader};
use crate::settings::Annotations;
use crate::values;

const TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

/// The application's Broker, and what is sent to the application.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)] // docs/reference/euston-toml.md describes each key
pub struct Events {
    pub broker: String,
    pub subscriptions: Vec<Subscription>,
    pub schedules: Vec<Schedule>,
}

/// Becomes a Trigger.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)]
pub struct Subscription {
    pub name: String,
    pub type_: Option<String>,
    pub source: Option<String>,
    pub path: Option<String>,
    pub retries: Option<u32>,
    pub timeout: Option<Duration>,
}

/// Becomes a PingSource.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)]
pub struct Schedule {
    pub name: String,
    pub schedule: String,
    pub timezone: Option<String>,
    pub path: Option<String>,
    pub data: Option<String>,
}

impl Events {
    pub(crate) fn read(
        keys: &mut Reader,
        of_subscriptions: &mut Annotations,
        of_schedules: &mut Annotations,
    ) -> Result<Option<Self>, Invalid> {
        let broker = keys.string("events.broker", values::name)?;
        let mut names = BTreeSet::new();
        let subscriptions = keys.tables("events.subscriptions", |keys| {
            let name = unique_name(keys, &mut names)?;
            let delivery = Delivery::read(keys)?;
            let concurrency = keys.number::<u32>("concurrency", 1..=1000)?;
            let annotations = delivery.annotations(vec![
                (CONCURRENCY, concurrency.map(|count| count.to_string())),
                (RATE_LIMIT, keys.string("rate-limit", rate)?),
            ]);
            of_subscriptions.insert(name.clone().unwrap_or_default(), annotations);
            let subscription = Subscription {
                name: name.clone().unwrap_or_default(),
                type_: keys.string("type", values::nonempty)?,
                source: keys.string("source", values::nonempty)?,
                path: keys.string("path", path)?,
                retries: delivery.retries,
                timeout: delivery.timeout,
            };
            Ok(name.ok_or("name").map(|_| subscription))
        })?;
        names.clear();
        let schedules = keys.tables("events.schedules", |keys| {
            let name = unique_name(keys, &mut names)?;
            let schedule = keys.string("schedule", schedule)?;
            let timezone = keys.string("timezone", timezone)?;
            let path = keys.string("path", path)?;
            let data = keys.string("data", values::nonempty)?;
            let overlap = (OVERLAP, keys.string("overlap", overlap)?);
            let annotations = Delivery::read(keys)?.annotations(vec![overlap]);
            of_schedules.insert(name.clone().unwrap_or_default(), annotations);
            Ok(name.ok_or("name").and_then(|name| {
                Ok(Schedule {
                    name,
                    schedule: schedule.ok_or("schedule")?,
                    timezone,
                    path,
                    data,
                })
            }))
        })?;
        Ok(keys.has_table("events").then(|| Self {
            broker: broker.unwrap_or_else(|| "default".to_owned()),
            subscriptions,
            schedules,
        }))
    }
}

/// The keys that subscriptions and schedules share.
struct Delivery {
    retries: Option<u32>,
    timeout: Option<Duration>,
    format: Option<String>,
}

impl Delivery {
    fn read(keys: &mut Reader) -> Result<Self, Invalid> {
        Ok(Self {
            retries: keys.number("retries", 0..=RETRIES_MAX.into())?,
            timeout: keys.string("timeout", timeout)?,
            format: keys.string("format", format)?,
        })
    }

    /// Unlike `spec.delivery`, these leave the Broker's other options in force.
    fn annotations(&self, mut all: Vec<(&str, Option<String>)>) -> BTreeMap<String, String> {
        all.extend([
            (
                DELIVERY_RETRIES,
                self.retries.map(|count| count.to_string()),
            ),
            (
                DELIVERY_TIMEOUT,
                self.timeout
                    .map(|limit| format!("{}s", limit.as_secs_f64())),
            ),
            (DELIVERY_FORMAT, self.format.clone()),
        ]);
        let set = all
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value?)));
        set.collect()
    }
}

fn rate(text: &str) -> Result<String, String> {
    match text
        .split_once('/')
        .map(|(count, unit)| (count.parse::<u32>(), unit))
    {
        Some((Ok(1..), "s" | "m" | "h")) => Ok(text.to_owned()),
        _ => Err("expected a rate such as 2/s, 30/m or 100/h".to_owned()),
    }
}

fn format(text: &str) -> Result<String, String> {
    match text {
        "binary" | "json" => Ok(text.to_owned()),
        _ => Err("expected binary or json".to_owned()),
    }
}

fn overlap(text: &str) -> Result<String, String> {
    match text {
        "allow" | "skip" | "wait" => Ok(text.to_owned()),
        _ => Err("expected allow, skip or wait".to_owned()),
    }
}

fn unique_name(keys: &mut Reader, used: &mut BTreeSet<String>) -> Result<Option<String>, Invalid> {
    let name = keys.string("name", values::name)?;
    if name.clone().is_some_and(|name| !used.insert(name)) {
        keys.require("name", false, "is used twice")?;
    }
    Ok(name)
}

fn path(text: &str) -> Result<String, String> {
    let is_plain = text
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    match is_plain && text.starts_with('/') && !text.starts_with("//") {
        true => Ok(text.to_owned()),
        false => Err("expected a path such as /events".to_owned()),
    }
}

fn timeout(text: &str) -> Result<Duration, String> {
    let limit = values::duration(text).ok();
    limit
        .filter(|limit| (Duration::from_millis(1)..=TIMEOUT_MAX).contains(limit))
        .ok_or("expected a duration from 1ms to 24h".into())
}

fn schedule(text: &str) -> Result<String, String> {
    eventing::Schedule::parse(text, None).map(|_| text.to_owned())
}

fn timezone(text: &str) -> Result<String, String> {
    match euston_api::cron::is_time_zone(text) {
        true => Ok(text.to_owned()),
        false => Err("expected an IANA time zone, such as Europe/Berlin".to_owned()),
    }
}
