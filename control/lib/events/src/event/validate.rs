//! The rules for attributes: <https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/spec.md#context-attributes>.

use super::http::encode;
use super::{
    ATTRIBUTE_BYTES_MAX, DATA_CONTENT_TYPE, Event, InvalidEvent, MEDIA_TYPE_PREFIX, OPTIONAL,
    REQUIRED, TRACE_CONTEXT, media_type,
};

/// With those in [`ADDED`] and HTTP's own fields, a delivery stays below the 100 fields that servers commonly accept.
const ATTRIBUTES_MAX: usize = 48;
/// Added on the way, like the trace context. They have their own limit, so that a delivered event can be published again.
const ADDED: [&str; 5] = [
    "knativearrivaltime",
    "knativebrokerttl",
    "knativeerrorcode",
    "knativeerrordata",
    "knativeerrordest",
];

impl Event {
    /// Checks that it is a CloudEvent 1.0 that can be sent in binary mode.
    ///
    /// # Errors
    /// The first rule that it breaks.
    pub fn validate(&self) -> Result<(), InvalidEvent> {
        if let Some(version) = self.get("specversion").filter(|version| *version != "1.0") {
            return Err(invalid!(
                "specversion {version:.16} is not supported; use 1.0"
            ));
        }
        if let Some(name) = REQUIRED.iter().find(|name| self.get(name).is_none()) {
            return Err(invalid!("the required attribute {name} is missing"));
        }
        let (mut count, mut bytes, mut added_bytes) = (0, 0, 0);
        for (name, value) in &self.attributes {
            check(name, value).map_err(|rule| invalid!("the attribute {name:.64} {rule}"))?;
            let size = name.len() + encode(value).len();
            if ADDED.contains(&name.as_str()) || TRACE_CONTEXT.contains(&name.as_str()) {
                added_bytes += size;
            } else {
                (count, bytes) = (count + 1, bytes + size);
            }
        }
        if count > ATTRIBUTES_MAX {
            return Err(invalid!(
                "the event has {count} attributes; the limit is {ATTRIBUTES_MAX}"
            ));
        }
        match bytes.max(added_bytes) {
            ..=ATTRIBUTE_BYTES_MAX => Ok(()),
            bytes => Err(invalid!(
                "the attributes have {bytes} bytes as HTTP headers; the limit is {ATTRIBUTE_BYTES_MAX}"
            )),
        }
    }
}

/// `source` is not checked as a URI reference, because the official SDKs send any string.
fn check(name: &str, value: &str) -> Result<(), &'static str> {
    let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    if name.is_empty() || !name.bytes().all(is_name) {
        return Err("must have a name of only lowercase letters and digits");
    }
    if value
        .chars()
        .any(|one| one.is_control() || is_noncharacter(one))
    {
        return Err("must not contain control characters or noncharacters");
    }
    if value.is_empty() && (REQUIRED.contains(&name) || OPTIONAL.contains(&name)) {
        return Err("must not be empty");
    }
    match name {
        "data" => Err("has a reserved name"),
        "time" if !is_timestamp(value) => {
            Err("must be an RFC 3339 timestamp, such as 2026-01-31T12:00:00Z")
        }
        DATA_CONTENT_TYPE if !value.is_ascii() || !value.contains('/') || value.trim() != value => {
            Err("must be a media type, such as application/json")
        }
        // A subscriber would take the data for the event.
        DATA_CONTENT_TYPE if media_type(value).starts_with(MEDIA_TYPE_PREFIX) => {
            Err("must not be an event format")
        }
        _ => Ok(()),
    }
}

fn is_noncharacter(one: char) -> bool {
    matches!(one, '\u{fdd0}'..='\u{fdef}') || u32::from(one) & 0xfffe == 0xfffe
}

/// RFC 3339, section 5.6. `jiff` checks the calendar, but accepts more forms.
fn is_timestamp(text: &str) -> bool {
    let has_shape = |text: &str, shape: &str| {
        let is_match = |(byte, expected): (u8, u8)| match expected {
            b'0' => byte.is_ascii_digit(),
            _ => byte.eq_ignore_ascii_case(&expected),
        };
        text.len() == shape.len() && text.bytes().zip(shape.bytes()).all(is_match)
    };
    let Some((seconds, rest)) = text.split_at_checked(19) else {
        return false;
    };
    let offset = match rest.strip_prefix('.') {
        Some(fraction) if fraction.starts_with(|one: char| one.is_ascii_digit()) => {
            fraction.trim_start_matches(|one: char| one.is_ascii_digit())
        }
        _ => rest,
    };
    let is_numeric =
        |offset: &str| has_shape(offset, "00:00") && offset[..2] < *"24" && offset[3..] < *"60";
    has_shape(seconds, "0000-00-00T00:00:00")
        && seconds.parse::<jiff::civil::DateTime>().is_ok()
        && (has_shape(offset, "Z") || offset.strip_prefix(['+', '-']).is_some_and(is_numeric))
}
