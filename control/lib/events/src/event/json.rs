//! The JSON format: <https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/formats/json-format.md>.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde_json::value::{RawValue, Value};

use super::{
    DATA_CONTENT_TYPE, Event, InvalidEvent, OPTIONAL, REQUIRED, TRACE_CONTEXT, media_type,
};

const DATA: &str = "data";
const DATA_BASE64: &str = "data_base64";

impl Event {
    /// The event in structured mode. Data that is neither JSON nor text, or has no content type, is in `data_base64`.
    pub fn to_json(&self) -> Value {
        let attributes = self.attributes.iter();
        let mut object: serde_json::Map<_, _> = attributes
            .map(|(name, value)| (name.clone(), value.as_str().into()))
            .collect();
        if !self.data.is_empty() {
            let data = match self.get(DATA_CONTENT_TYPE) {
                Some(type_) if is_json(type_) => serde_json::from_slice(&self.data).ok(),
                Some(type_) if media_type(type_).starts_with("text/") => {
                    str::from_utf8(&self.data).ok().map(Value::from)
                }
                _ => None,
            };
            match data {
                Some(data) => object.insert(DATA.into(), data),
                None => object.insert(
                    DATA_BASE64.into(),
                    BASE64_STANDARD.encode(&self.data).into(),
                ),
            };
        }
        object.into()
    }

    /// A wrapper for which [`Self::to_http`] gives this event in structured mode. JSON data keeps its bytes, so that no
    /// number is rounded.
    #[must_use]
    pub fn to_structured(&self) -> Self {
        let member = |(name, value): (&String, &String)| {
            format!("{}:{}", Value::from(&**name), Value::from(&**value))
        };
        let mut members = Vec::from_iter(self.attributes.iter().map(member));
        if !self.data.is_empty() {
            members.push(match self.data_as_json() {
                Some(json) => format!(r#""{DATA}":{json}"#),
                None => format!(
                    r#""{DATA_BASE64}":"{}""#,
                    BASE64_STANDARD.encode(&self.data)
                ),
            });
        }
        let context = TRACE_CONTEXT.iter();
        let context =
            context.filter_map(|&name| Some((name.to_owned(), self.get(name)?.to_owned())));
        let mut wrapper = Self {
            attributes: context.collect(),
            data: format!("{{{}}}", members.join(",")).into(),
        };
        wrapper.set(
            DATA_CONTENT_TYPE,
            "application/cloudevents+json; charset=utf-8",
        );
        wrapper
    }

    /// Adds the members of a JSON object, without validating the result. `null` stands for no object, and for no member.
    pub(crate) fn add_attributes(&mut self, json: &str) -> Result<(), InvalidEvent> {
        let members: Option<BTreeMap<String, &RawValue>> =
            serde_json::from_str(json).map_err(|_| invalid!("attributes must be a JSON object"))?;
        for (name, value) in members
            .into_iter()
            .flatten()
            .filter(|(_, value)| !is_null(value))
        {
            if self.get(&name).is_some() {
                return Err(invalid!("attributes must not contain {name}"));
            }
            self.set(&name, attribute(&name, value)?);
        }
        Ok(())
    }

    fn data_as_json(&self) -> Option<String> {
        let (type_, text) = (
            self.get(DATA_CONTENT_TYPE)?,
            str::from_utf8(&self.data).ok()?,
        );
        if is_json(type_) {
            return serde_json::from_str::<&RawValue>(text)
                .ok()
                .map(RawValue::to_string);
        }
        let json = media_type(type_)
            .starts_with("text/")
            .then(|| Value::from(text).to_string());
        // Escapes can make text six times as long, and a message has room only for Base64.
        json.filter(|json| json.len() <= super::EVENT_BYTES_MAX / 3 * 4)
    }
}

/// Reads an event without validating it. JSON data keeps its bytes.
pub(super) fn read(body: &Bytes) -> Result<Event, InvalidEvent> {
    let mut members: BTreeMap<String, &RawValue> =
        serde_json::from_slice(body).map_err(|error| match error.is_data() {
            true => invalid!("the body is not a JSON object"),
            false => invalid!("the body is not valid JSON: {error}"),
        })?;
    let data = members.remove(DATA);
    let base64 = members.remove(DATA_BASE64).filter(|value| !is_null(value));
    let mut event = Event::default();
    for (name, value) in members.into_iter().filter(|(_, value)| !is_null(value)) {
        let value = attribute(&name, value)?;
        event.attributes.insert(name, value);
    }
    match (data, base64) {
        (Some(data), Some(_)) if !is_null(data) => {
            return Err(invalid!("data and data_base64 exclude each other"));
        }
        (_, Some(base64)) => {
            let data = string(base64).and_then(|text| BASE64_STANDARD.decode(text).ok());
            event.data = data
                .ok_or_else(|| invalid!("data_base64 is not a Base64 string"))?
                .into();
        }
        (Some(data), None) => {
            let type_ = event.attributes.entry(DATA_CONTENT_TYPE.into());
            let is_json = is_json(type_.or_insert_with(|| "application/json".into()));
            if !is_json && data.get().starts_with('"') {
                event.data = string(data)
                    .ok_or_else(|| invalid!("data is not valid Unicode"))?
                    .into();
            } else if is_json || !is_null(data) {
                event.data = body.slice_ref(data.get().as_bytes());
            }
        }
        (None, None) => {}
    }
    Ok(event)
}

/// The canonical string of an attribute.
fn attribute(name: &str, value: &RawValue) -> Result<String, InvalidEvent> {
    if let Some(text) = string(value) {
        return Ok(text);
    }
    if REQUIRED.contains(&name) || OPTIONAL.contains(&name) {
        return Err(invalid!("the attribute {name} must be a string"));
    }
    match value.get() {
        text @ ("true" | "false") => Ok(text.to_owned()),
        text => text
            .parse::<i32>()
            .map(|number| number.to_string())
            .map_err(|_| {
                invalid!("the attribute {name:.64} must be a string, a boolean or a 32-bit integer")
            }),
    }
}

fn string(value: &RawValue) -> Option<String> {
    serde_json::from_str(value.get()).ok()
}

fn is_null(value: &RawValue) -> bool {
    value.get() == "null"
}

fn is_json(content_type: &str) -> bool {
    let media_type = media_type(content_type);
    media_type.ends_with("/json") || media_type.ends_with("+json")
}
