//! What a PingSource sends, and when.

use base64::prelude::{BASE64_STANDARD, Engine};
use euston_api::cron::is_time_zone;
use serde::de::IgnoredAny;

use super::broker::DEFAULT_EVENT_BYTES;
use super::fields::Field;
use super::schedule::Schedule;
use crate::Report;

const EXTENSIONS_MAX: usize = 16;
/// Leaves room for the attributes within a Broker's default limit.
const DATA_BYTES_MAX: usize = DEFAULT_EVENT_BYTES / 2;
/// Names that CloudEvents defines.
const RESERVED: [&str; 9] = [
    "data",
    "datacontenttype",
    "dataschema",
    "id",
    "source",
    "specversion",
    "subject",
    "time",
    "type",
];

/// A PingSource's spec without its sink.
#[derive(Clone, Debug)]
pub struct Ping {
    /// When it fires.
    pub schedule: Schedule,
    /// Changes when the schedule or its time zone does.
    pub schedule_text: String,
    /// `datacontenttype` and extensions.
    pub attributes: Vec<(String, String)>,
    /// The data of each event.
    pub data: Vec<u8>,
}

impl Ping {
    pub(super) fn read(spec: &Field, report: &mut Report) -> Option<Self> {
        let mut attributes = extensions(&spec.child("ceOverrides").child("extensions"), report);
        let field = spec.child("contentType");
        let content_type = field.text(report);
        if let Some(text) = content_type {
            if !text.contains('/') || text.bytes().any(|byte| !(b' '..=b'~').contains(&byte)) {
                field.reject("must be a media type, such as application/json", report);
            }
            attributes.push(("datacontenttype".to_owned(), text.to_owned()));
        }
        let data = data(spec, content_type == Some("application/json"), report);
        let field = spec.child("timezone");
        let mut zone = field.text(report);
        if zone.take_if(|zone| !is_time_zone(zone)).is_some() {
            field.reject("must be an IANA time zone, such as Europe/Berlin", report);
        }
        let field = spec.child("schedule");
        let text = field.text(report).unwrap_or("* * * * *");
        let schedule = Schedule::parse(text, zone).map_err(|why| field.reject(why, report));
        let schedule = schedule.ok()?;
        let warnings = schedule.clock_changes().into_iter();
        report.warnings.extend(
            warnings.map(|what| format!("{}: {what}; choose another time, or UTC", field.path)),
        );
        Some(Self {
            schedule,
            schedule_text: Vec::from_iter(zone.into_iter().chain([text])).join(" "),
            attributes,
            data,
        })
    }
}

fn data(spec: &Field, is_json: bool, report: &mut Report) -> Vec<u8> {
    let (plain, encoded) = (spec.child("data"), spec.child("dataBase64"));
    let texts = [&plain, &encoded].map(|field| field.long_text(DATA_BYTES_MAX, report));
    let (path, data) = match texts {
        [None, None] => return Vec::new(),
        [Some(text), None] => (plain.path, Ok(text.into())),
        [None, Some(text)] => {
            let data = BASE64_STANDARD.decode(text.replace(['\r', '\n'], ""));
            (encoded.path, data.map_err(|_| "must be base64"))
        }
        [Some(_), Some(_)] => (encoded.path, Err("must not be set together with data")),
    };
    let is_invalid = |data: &[u8]| is_json && serde_json::from_slice::<IgnoredAny>(data).is_err();
    let detail = match data {
        Ok(data) if is_invalid(&data) => "must be JSON, as contentType declares",
        Ok(data) => return data,
        Err(detail) => detail,
    };
    report.errors.broken(path, detail);
    Vec::new()
}

fn extensions(field: &Field, report: &mut Report) -> Vec<(String, String)> {
    let entries = field.entries(report);
    if entries.len() > EXTENSIONS_MAX {
        (report.errors).too_many(field.path.clone(), entries.len(), EXTENSIONS_MAX);
    }
    let mut all = Vec::new();
    for (name, value) in entries.into_iter().take(EXTENSIONS_MAX) {
        let (name, text) = (name.to_ascii_lowercase(), value.text(report));
        let text = text.unwrap_or_default();
        let is_valid =
            (1..=63).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_alphanumeric());
        if !is_valid || RESERVED.contains(&name.as_str()) {
            let detail = "a name must have 1 to 63 letters and digits, and not be a core attribute";
            report.errors.invalid(value.path, name, detail);
        } else if text.contains(char::is_control) {
            value.reject("must not have control characters", report);
        } else {
            all.push((name, text.to_owned()));
        }
    }
    all
}
