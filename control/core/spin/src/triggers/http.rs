//! The HTTP trigger.

use std::collections::BTreeMap;

use bytes::Bytes;
use euston_interfaces::Export;
use euston_interfaces::policy::Capabilities;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Format, Trigger, TriggerType};
use crate::cgi::Cgi;
use crate::error::{Context, Error, Result, fail};

/// Requests to the pod's ports.
pub const HTTP: TriggerType = TriggerType {
    name: "http",
    description: "an HTTP trigger",
    export: Export::HTTP,
    capabilities: Capabilities::NONE,
    needs_pod: false,
};

pub(super) const FORMAT: Format = Format {
    kind: HTTP,
    settings: &["base"],
    configure: |app, settings| app.base = settings.get("base").map_or("/", |b| b).to_owned(),
    add: |app, id, config, _| {
        let config = HttpConfig::deserialize(config).map_err(Error::from_display)?;
        app.http.push(config.convert(id)?);
        Ok(())
    },
    list: |app| super::erase(&app.http),
    retain: |app, keep| app.http.retain(|trigger| keep(trigger)),
};

/// Maps a route to a handler.
#[derive(Debug, Clone, PartialEq)]
pub struct HttpTrigger {
    /// The trigger's ID.
    pub id: String,
    /// The route pattern, or `None` for a private endpoint, which is reachable only as `ID.spin.internal`.
    pub route: Option<String>,
    /// What produces the response.
    pub handler: Handler,
    /// Set if its component is a command that runs for each request.
    pub cgi: Option<Cgi>,
}

/// The target of a route.
#[derive(Debug, Clone, PartialEq)]
pub enum Handler {
    /// The component with this ID.
    Component(String),
    /// A response that the host sends itself.
    Static(StaticResponse),
}

impl Handler {
    /// The component's ID, unless the response is static.
    pub fn component(&self) -> Option<&str> {
        match self {
            Self::Component(id) => Some(id),
            Self::Static(_) => None,
        }
    }
}

/// A fixed HTTP response.
#[derive(Debug, Clone, PartialEq)]
pub struct StaticResponse {
    /// The status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Trigger for HttpTrigger {
    fn kind(&self) -> TriggerType {
        HTTP
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn component(&self) -> Option<&str> {
        self.handler.component()
    }

    fn export(&self) -> Export {
        self.cgi.as_ref().map_or(HTTP.export, |_| Export::COMMAND)
    }

    fn config(&self) -> Value {
        let text = |bytes| json!(String::from_utf8_lossy(bytes));
        let mut config = match &self.handler {
            Handler::Component(id) => json!({"component": id}),
            Handler::Static(response) => {
                let headers = (response.headers.iter())
                    .map(|(name, value)| (name.as_str(), text(value.as_bytes())));
                json!({"static_response": {
                    "status_code": response.status.as_u16(),
                    "headers": headers.collect::<Value>(),
                    "body": text(&response.body),
                }})
            }
        };
        if let Some(cgi) = &self.cgi {
            config["executor"] = cgi.executor();
        }
        config["route"] = (self.route.as_deref()).map_or(json!({"private": true}), Value::from);
        config
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HttpConfig {
    route: Value,
    component: Option<String>,
    static_response: Option<StaticConfig>,
    executor: Option<Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StaticConfig {
    status_code: Option<u16>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    body: Option<String>,
}

impl HttpConfig {
    fn convert(self, id: String) -> Result<HttpTrigger> {
        let cgi = match &self.executor {
            None => None,
            Some(executor) => match executor["type"].as_str() {
                Some("http" | "spin" | "wasi" | "wasip3-unstable") => None,
                Some("wagi") => Some(Cgi::parse(executor).at("executor")?),
                _ => fail!(
                    "executor {} is unknown; use \"http\" or \"wagi\"",
                    executor["type"]
                ),
            },
        };
        let route = match self.route {
            Value::String(route) => Some(route),
            private if private == json!({"private": true}) => None,
            _ => fail!("route must be a string or {{ private = true }}"),
        };
        let handler = match (self.component, self.static_response) {
            (Some(id), None) => Handler::Component(id),
            (None, Some(response)) => Handler::Static(response.convert().at("static_response")?),
            _ => fail!("exactly one of component and static_response is required"),
        };
        Ok(HttpTrigger {
            id,
            route,
            handler,
            cgi,
        })
    }
}

impl StaticConfig {
    fn convert(self) -> Result<StaticResponse> {
        let mut headers = HeaderMap::new();
        for (name, value) in self.headers {
            let place = format!("header {name:?}");
            let value = HeaderValue::try_from(value).at(&place)?;
            headers
                .try_insert(HeaderName::try_from(name).at(&place)?, value)
                .at(&place)?;
        }
        Ok(StaticResponse {
            status: StatusCode::from_u16(self.status_code.unwrap_or(200)).at("status_code")?,
            headers,
            body: self.body.unwrap_or_default().into(),
        })
    }
}
