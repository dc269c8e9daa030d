//! The keys of `[events]`.

use std::collections::BTreeSet;
use std::time::Duration;

use euston_knative::eventing::{self, RETRIES_MAX, TIMEOUT_MAX};

use crate::reader::{Invalid, Reader};
use crate::values;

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
    pub(crate) fn read(keys: &mut Reader) -> Result<Option<Self>, Invalid> {
        let broker = keys.string("events.broker", values::name)?;
        let mut names = BTreeSet::new();
        let subscriptions = keys.tables("events.subscriptions", |keys| {
            let name = unique_name(keys, &mut names)?;
            let subscription = Subscription {
                name: name.clone().unwrap_or_default(),
                type_: keys.string("type", values::nonempty)?,
                source: keys.string("source", values::nonempty)?,
                path: keys.string("path", path)?,
                retries: keys.number("retries", 0..=RETRIES_MAX.into())?,
                timeout: keys.string("timeout", timeout)?,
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
        .ok_or("expected a duration from 1ms to 1h".into())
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
